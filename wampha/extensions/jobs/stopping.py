"""Hand a stopping node's jobs over to the other nodes, beside the drain of its clients (protocol rule 326)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Final

from twisted.internet import defer

from wampha.extensions.jobs.adopted_jobs import AdoptedJobs
from wampha.extensions.jobs.dispatcher import Dispatcher
from wampha.extensions.jobs.job import Job, QueueId
from wampha.extensions.jobs.outcomes import NO_MEMORY
from wampha.extensions.jobs.queue import JobParts
from wampha.extensions.jobs.queue_locks import QueueLocks

_POLL_S: Final = 0.02
_LOG_S: Final = 1.0  # the locks wait this long for the notes, and the last outcomes this long for a lease
_UNFINISHED: Final = "the stop has ended first; raise node.drain.deadline_s, unless the node had lost its quorum"


class Stopping:
    """The stop of this node. It starts no more jobs.

    It writes the notes of paused jobs in slices. Until a queue has them all, this node holds that queue's lock, because
    a successor would start each job without a note. The other queues continue at the successor meanwhile.
    """

    def __init__(
        self, parts: JobParts, adopted_jobs: AdoptedJobs, locks: QueueLocks, *, give_up_main: Callable[[], None]
    ) -> None:
        # The queues with more notes than the first slice took. Small ones come first, in case the time runs out.
        self._writing: Final[dict[QueueId, Dispatcher]] = {}
        self._host: Final = parts.host
        self._outcomes: Final = parts.outcomes
        self._adopted_jobs: Final = adopted_jobs
        self._locks: Final = locks
        self._give_up_main: Final = give_up_main
        self.has_handed_over = False
        self._has_locks = True
        self._is_over = False

    def hand_over(self, dispatchers: Iterable[Dispatcher]) -> None:
        """Write the jobs' attempts and pauses, let each worker's node follow its jobs, and then release the locks."""
        self.has_handed_over = True
        note_bytes = 0
        for dispatcher in sorted(dispatchers, key=attrgetter("missing_notes")):
            self._adopted_jobs.take(dispatcher.hand_over(self._outcomes.room_for_notes()))
            if not dispatcher.missing_notes:
                continue
            note_bytes += dispatcher.backlog.paused.note_bytes
            if self._outcomes.has_memory_for(note_bytes):
                self._writing[dispatcher.queue.id] = dispatcher
            else:
                self._outcomes.report_skipped(dispatcher.missing_notes, NO_MEMORY)
        until = self._host.clock.now() + _LOG_S
        self._adopted_jobs.pass_on(lambda: self._release_when_written(until))

    def written(self, queue: QueueId, jobs: list[Job]) -> None:
        """Write the next slice of notes. Called when the log has the outcomes or notes of these jobs."""
        if queue in self._writing:
            self._writing[queue].written(jobs)
        self._write_notes()

    def _write_notes(self) -> None:
        room = self._outcomes.room_for_notes()
        complete = []
        for queue, dispatcher in self._writing.items():
            if not room:
                break
            if count := min(room, dispatcher.missing_notes):
                dispatcher.write_notes(count)
                room -= count
            elif queue not in self._outcomes:
                complete.append(queue)
        for queue in complete:
            del self._writing[queue]

    def _release_when_written(self, until: float) -> None:
        """Release each lock as soon as possible. After `until`, the successor skips jobs whose notes are under way."""
        self._write_notes()  # a slice of deleted jobs writes nothing, so no call of `written` follows it
        is_late = self._host.clock.now() >= until
        if not self._writing and (self._outcomes.is_written or is_late):
            self.release()
            return
        if self._locks.take_all(reversed(self._writing)) and is_late:
            self._give_up_main()
            for queue in self._locks.wanted():
                if queue not in self._writing:
                    self._locks.give_up(queue)
        self._host.clock.call_later(_POLL_S, self._release_when_written, until)

    def release(self) -> None:
        """Release all locks. Notes are left only if the stop has no time left, or the node has no lease."""
        if missing := sum(dispatcher.missing_notes for dispatcher in self._writing.values()):
            self._outcomes.report_skipped(missing + self._outcomes.notes, _UNFINISHED)
        self._writing.clear()
        self.has_handed_over = True
        self._has_locks = False
        self._give_up_main()
        self._locks.give_up_all()

    def end(self) -> None:
        """Give up the remaining work. Called when the node has left the cluster."""
        self._is_over = True
        self.release()

    def finish(self) -> defer.Deferred[None]:
        """Complete the handover, and write the last outcomes. Called when the clients have left or their time is up."""
        written = defer.Deferred[None]()
        self._await_log(written, self._host.clock.now())
        return written

    def _await_log(self, written: defer.Deferred[None], served_at: float) -> None:
        now = self._host.clock.now()
        if self.has_handed_over:
            self._adopted_jobs.close()
        is_complete = self._outcomes.is_written and not self._has_locks
        if is_complete or now >= served_at + _LOG_S or self._is_over:
            written.callback(None)
        else:
            served_at = now if self._host.ledger.serving() else served_at
            self._host.clock.call_later(_POLL_S, self._await_log, written, served_at)
