"""Hand a stopping node's jobs over to the other nodes, beside the drain of its clients (protocol rule 326)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from twisted.internet import defer

from wampha.jobs.dispatcher import Dispatcher
from wampha.jobs.keeper import Keeper
from wampha.jobs.queue import JobParts

_POLL_S: Final = 0.02
_LOG_S: Final = 1.0  # the locks wait this long for the notes, and the last outcomes this long for a lease


class Stopping:
    """The stop of this node. It starts no more jobs."""

    def __init__(self, parts: JobParts, keeper: Keeper, *, give_up: Callable[[], None]) -> None:
        """`give_up` releases the locks."""
        self._host: Final = parts.host
        self._outcomes: Final = parts.outcomes
        self._keeper: Final = keeper
        self._give_up: Final = give_up
        self.has_handed_over = False
        self._has_locks = True
        self.is_over = False

    def hand_over(self, dispatchers: Iterable[Dispatcher]) -> None:
        """Write the jobs' attempts and pauses, let each worker's node follow its jobs, and then release the locks."""
        self.has_handed_over = True
        for dispatcher in dispatchers:
            self._keeper.take(dispatcher.hand_over())
        until = self._host.clock.now() + _LOG_S
        self._keeper.pass_on(lambda: self._release_when_written(until))

    def _release_when_written(self, until: float) -> None:
        """Release the locks in time. The successor skips the jobs whose notes come later."""
        if self._outcomes.is_written or self._host.clock.now() >= until or self.is_over:
            self.release()
        else:
            self._host.clock.call_later(_POLL_S, self._release_when_written, until)

    def release(self) -> None:
        self.has_handed_over = True
        self._has_locks = False
        self._give_up()

    def finish(self) -> defer.Deferred[None]:
        """Complete the handover, and write the last outcomes. Called when the clients have left or their time is up."""
        written = defer.Deferred[None]()
        self._await_log(written, self._host.clock.now())
        return written

    def _await_log(self, written: defer.Deferred[None], served_at: float) -> None:
        now = self._host.clock.now()
        if self.has_handed_over:
            self._keeper.close()
        is_complete = self._outcomes.is_written and not self._has_locks
        if is_complete or now >= served_at + _LOG_S or self.is_over:
            written.callback(None)
        else:
            served_at = now if self._host.ledger.serving() else served_at
            self._host.clock.call_later(_POLL_S, self._await_log, written, served_at)
