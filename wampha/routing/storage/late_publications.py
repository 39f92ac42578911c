"""Store a realm's retained and history events, and keep each publisher's order meanwhile (protocol rules 81, 102)."""

from __future__ import annotations

from functools import partial
from typing import Final, Protocol

from wampha.errors import NodeBehind, Unavailable, WampError
from wampha.messages.model import NotRetained, Options, Publish
from wampha.routing import replies
from wampha.routing.order.kinds import STORE
from wampha.routing.order.parts import OrderParts
from wampha.routing.order.pipeline import Pipeline, Step
from wampha.routing.ports import Ports
from wampha.routing.sessions.receiver_filter import ReceiverFilter
from wampha.routing.sessions.session import Session
from wampha.routing.storage.gathering import may_wait
from wampha.routing.storage.parts import StoreParts
from wampha.routing.storage.pending_answers import PendingAnswers
from wampha.routing.storage.publisher_queue import Publication, PublisherQueue
from wampha.routing.storage.retention import Retention, job_refusal, no_room, report_no_room
from wampha.routing.storage.store_conditions import Condition, Kept
from wampha.state.commands import Clear, HistorySpec
from wampha.state.session_updates import CLEAR


class Sender(Protocol):
    """The `Broker` method for publications that are not delivered from the log."""

    def send_late(self, late: Publication, retained: int) -> None: ...


class LatePublications:
    """The publications that wait until they, or earlier ones of their publishers, are stored.

    A publisher's later events wait here, without a time limit (P3). Its other messages wait in its pipeline.
    """

    def __init__(
        self, ports: Ports, order: OrderParts, store: StoreParts, *, retention: Retention, broker: Sender
    ) -> None:
        self.queues: Final[dict[Session, PublisherQueue]] = {}  # only publishers with an event being stored
        self.answers: Final = PendingAnswers(ports, order)
        self._pipelines: Final = order.pipelines
        self._link_order: Final = order.link_order
        self._disk_waits: Final = order.disk_waits
        self._ports: Final = ports
        self._limits: Final = ports.limits
        self._store_limits: Final = ports.stores.limits
        self._counters: Final = ports.counters
        self._counts: Final = ports.counters.values
        self._failures: Final = ports.failures
        self._ids: Final = ports.ids
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._event_store_writer: Final = store.writer
        self._gathering: Final = store.writer.gathering
        self._posting: Final = store.posting
        self._room: Final = store.room
        self._retention: Final = retention
        self._broker: Final = broker
        self._storing: Publication | None = None  # set while a standalone node stores and delivers it

    def queue(  # noqa: PLR0912 - every stored event passes here, and helper calls are slow
        self,
        publisher: Session,
        publish: Publish,
        details: Options,
        receiver_filter: ReceiverFilter | None,
        specs: tuple[HistorySpec, ...],
        *,
        retain: bool,
        posts: bool = False,
    ) -> None:
        """Store the publication if it is retained, has `specs` or `posts` to inboxes. Send it in order.

        Raises NodeBehind if the publisher must wait because a queue is full, or for this node's declaration.
        """
        if self._gathering.is_on and not may_wait(publish):
            self._gathering.end()
        queue = self.queues.get(publisher)
        pipeline = publisher.pipeline
        if pipeline is not None and pipeline.messages and self._stays_plain(pipeline, publish):
            specs = ()  # a reload may have added some
        elif self._retention.holds:
            raise NodeBehind(self._ledger.incarnation)
        if queue is not None and queue.is_full and not self._may_exceed(publisher, queue):
            raise NodeBehind(self._ledger.incarnation)
        publication = Publication(publisher, publish, self._ids.publication(), details, receiver_filter, retain)
        if specs or retain or posts:
            if self._room.refusal and not self._frees_room(publication, specs):
                self._counters.add("events_not_kept")
                raise Unavailable(self._room.refusal)
            self._event_store_writer.check_room()
            if self.answers.backlogs and publish.options.get("acknowledge") is True:
                self.answers.check_room(publisher)
            publication.requests = self._retention.prepare(publication, specs)
            if posts:
                publication.requests = self._posting.posted(publication)
        self._counts["publications"] += 1
        if requests := publication.requests:
            publication.outcome = None
            if type(requests[-1]) is Clear:
                publication.blocks = True
        else:
            publication.blocks = True
        if pipeline is not None and pipeline.early is not None:
            self._start_early(publication, pipeline.early)
            return
        if queue is not None:
            if requests and not publisher.sent_to and queue.is_storing():  # the usual case in a burst
                queue.append(publication, True)
                self._store(publication)
                return
            queue.append(publication, started=False)
        else:
            starts = not (requests and publisher.sent_to)
            if starts and self._start_first(publication):
                self._finish(publication)
                return
            queue = self.queues[publisher] = PublisherQueue()
            queue.append(publication, started=starts)
        if publication.outcome is None and queue.step is not None and queue.step.pipeline is None:
            queue.renew_wait()  # later messages have stopped waiting for the earlier events, but not for this one
        self._advance(publisher, queue)

    def _stays_plain(self, pipeline: Pipeline, publish: Publish) -> bool:
        """Return True if an early event has passed this one, and no complete history could lack it (rule 109)."""
        if not pipeline.keeps_event_plain():
            return False
        return not (self._retention.is_ordered(publish.topic) and pipeline.has_overdue_event())

    def _may_exceed(self, publisher: Session, queue: PublisherQueue) -> bool:
        """Return True if a full queue may take another publication, because the log has room (protocol rule 266)."""
        if self._retention.standalone or self._may_await_disks(queue):
            return False
        return not publisher.sent_to and queue.is_storing() and self._event_store_writer.takes_more(queue.bytes)

    def may_start_early(self, publisher: Session) -> bool:
        """Return True if the session's next stored event may enter the log before its turn (protocol rule 109)."""
        queue = self.queues.get(publisher)
        must_wait = self._may_await_disks(queue) or (queue is not None and queue.unstarted)  # rule 258
        return not (must_wait or self._retention.holds) and self._link_order.all_links_work()

    def _may_await_disks(self, queue: PublisherQueue | None) -> bool:
        """Return True if a publisher's events can wait for the disks in its queue, if only from before a reload."""
        if queue is not None and queue.started and queue.started[0].awaits_disks:
            return True
        return self._disk_waits.delays_sessions

    def _frees_room(self, publication: Publication, specs: tuple[HistorySpec, ...]) -> bool:
        is_deletion = publication.retained and publication.publish.options.get(CLEAR) is True
        return is_deletion or self._retention.frees_room(publication.publish.topic, specs)

    def _start_early(self, publication: Publication, step: Step) -> None:
        """Store a publication now, although earlier messages wait in its session's pipeline. Queue it in its turn."""
        publication.is_early = not publication.blocks
        publication.blocks = True
        if publication.requests:
            self._store(publication)
        if not step.postpones(self._line_up, publication, step):
            self._line_up(publication, step)

    def _line_up(self, publication: Publication, step: Step) -> None:
        queue = self.queues.setdefault(publication.publisher, PublisherQueue())
        queue.append(publication, started=True)
        if queue.step is not None and queue.step.pipeline is None:
            queue.step = None
        self._advance(publication.publisher, queue)
        step.finish()

    def _has_turn(self, publication: Publication) -> bool:
        queue = self.queues.get(publication.publisher)
        return not publication.publisher.open if queue is None else publication is next(iter(queue.started), None)

    def acknowledge_early(self, publisher: Session, publication_id: int) -> None:
        """On a standalone node, send PUBLISHED before the publisher gets its own event, so that it knows the id."""
        storing = self._storing
        needs_outcome = self._limits.acknowledge_on_disk or publisher.features.publisher_retains_if_room
        if storing is not None and storing.publisher is publisher and not needs_outcome:
            storing.id = publication_id
            self._acknowledge(storing)

    def _start_first(self, publication: Publication) -> bool:
        """Start to store a publication that no earlier one precedes. Return True if it need not wait."""
        if publication.requests:
            if publication.publisher.id != self._gathering.last_publisher and self._retention.standalone:
                self._gathering.count(publication.publisher.id, publication.publish)
            self._storing = publication
            try:
                self._store(publication)
            finally:
                self._storing = None
        return publication.outcome is not None

    def _store(self, publication: Publication) -> None:
        requests = publication.requests
        on_stored = partial(self._on_stored, publication)
        has_turn = partial(self._has_turn, publication) if publication.is_early else None
        if publication.retained and publication.publisher.features.publisher_retains_if_room:
            self._event_store_writer.store(requests[-1], on_stored, has_turn, requests[:-1], Condition.ROOM)
        else:
            self._event_store_writer.store(requests[-1], on_stored, has_turn, requests[:-1])

    def _on_stored(
        self, publication: Publication, kept: Kept | None, waited: bool = False, error: WampError | None = None
    ) -> None:
        """Record that a publication is stored, or (None) had no room.

        Runs again with `waited` after a wait for the disks, or at once if only the answer will wait.
        """
        if kept is None and (
            refusal := self._posting.refusal(publication)
            or job_refusal(self._ledger.tables.kept, publication.requests[-1])
        ):
            publication.outcome = refusal
        elif kept is None:
            publication.outcome = no_room(self._store_limits)
            publish = publication.publish
            publisher = publication.publisher
            report_no_room(self._ports, publisher.realm, publish.topic, publisher.id)
        elif self._limits.acknowledge_on_disk and not waited and publication.publish.options.get("acknowledge") is True:
            index = kept.index if kept.delivered else 0
            if self._limits.only_acknowledgements_wait:
                publication.sync_index = index
                self._on_stored(publication, kept, waited=True)
                return
            publication.awaits_disks = True
            done = partial(self._on_stored, publication, kept, True)
            self._disk_waits.add(publication.publisher, index, done, times_out=publication.may_time_out)
        else:
            publication.outcome = error or kept
            publication.id = kept.publication or publication.id
            if kept.lacks_room:
                publication.answer = NotRetained
        queue = self.queues.get(publication.publisher)
        if queue is not None:
            if queue.step is not None:
                queue.step.progressed()
            self._advance(publication.publisher, queue)

    def _on_confirmed(self, publisher: Session, queue: PublisherQueue) -> None:
        queue.on_confirmed()
        self._advance(publisher, queue)

    def _advance(self, publisher: Session, queue: PublisherQueue) -> None:
        """Finish and start, in order, the publisher's queued publications that no longer have to wait."""
        if queue.is_advancing:
            return
        queue.is_advancing, started = True, queue.started
        try:
            while True:
                while started and started[0].outcome is not None:
                    self._finish(queue.take_first())
                if started and (first := started[0]).is_early:
                    self._event_store_writer.turn_came()
                    if first.outcome is not None:
                        continue
                if not (queue.unstarted and self._start_next(publisher, queue)):
                    break
        finally:
            queue.is_advancing = False
        if not (started or queue.unstarted):
            self.queues.pop(publisher, None)
            if queue.step is not None:
                queue.step.finish()
            for watcher in queue.watchers:
                self._ports.clock.call_later(0, watcher)
        elif queue.step is None:
            queue.step = self._pipelines.hold(publisher, STORE)
        if queue.is_full and queue.has_drained():
            self._outbox.unblock(self._ledger.incarnation)

    def _start_next(self, publisher: Session, queue: PublisherQueue) -> bool:
        """Start the next publication. Return False if the log could overtake an earlier event (rule 102)."""
        publication = queue.unstarted[0]
        if not publication.requests:
            queue.start_next()
        elif queue.is_confirming:
            return False
        elif queue.started and (queue.blockers or publisher.sent_to):
            if self._may_await_disks(queue) or not self._link_order.all_links_work():
                return False
            publication.is_early = not publication.blocks
            publication.blocks = publication.blocks or bool(publisher.sent_to) or not queue.started[-1].is_early
            self._store(queue.start_next())
        elif publisher.sent_to:
            members = [member for member in self._ledger.tables.up if member.name in publisher.sent_to]
            publisher.sent_to.clear()
            queue.is_confirming = True
            self._link_order.confirm(members, partial(self._on_confirmed, publisher, queue))
        else:
            self._store(queue.start_next())
        return True

    def _finish(self, publication: Publication) -> None:
        outcome = publication.outcome
        if type(outcome) is not Kept:
            assert isinstance(outcome, WampError), "only a publication with an outcome is finished"
            self._refuse_in_order(publication, outcome)
            return
        if publication.sync_index:
            self.answers.add(publication, partial(self._on_synced, publication))
        else:
            self._acknowledge(publication)
        if not outcome.delivered:
            self._broker.send_late(publication, outcome.index if publication.retained else 0)
        elif publication.is_early and not getattr(publication.requests[-1], "key", None):  # a repeat has no turn
            publication.publisher.sent_to.clear()  # all nodes have got those events before this one

    def _on_synced(self, publication: Publication, error: WampError | None) -> None:
        if error is None:
            self._acknowledge(publication)
        else:
            self._refuse(publication, error)

    def _refuse_in_order(self, publication: Publication, error: WampError) -> None:
        """Refuse after the pending answers. A refusal can disconnect an MQTT client, which would repeat those."""
        if publication.publisher in self.answers.backlogs and publication.publish.options.get("acknowledge") is True:
            self.answers.add(publication, lambda _: self._refuse(publication, error))
        else:
            self._refuse(publication, error)

    def _acknowledge(self, publication: Publication) -> None:
        publish = publication.publish
        if publish.options.get("acknowledge") is True and not publication.acknowledged:
            publication.acknowledged = True
            publication.publisher.client.send(publication.answer(publish.request, publication.id))

    def _refuse(self, publication: Publication, error: WampError) -> None:
        """Report that a publication cannot be stored. The publisher gets ERROR if it set `acknowledge`."""
        self._counters.add("events_not_kept")
        publish = publication.publish
        self._failures.add_refusal(publication.publisher, "publish", publish.topic, error)
        if publish.options.get("acknowledge") is not True:
            self._counters.add("publishes_refused_silently")
            return
        self._counters.add("requests_refused")
        publication.publisher.client.send(replies.refusal(replies.PUBLISH, publish.request, error))
