"""Send PUBLISHED or ERROR for the publications that have left their sessions' queues.

An answer may first wait until a majority of the voters has its event on disk. Its session continues meanwhile, and
subscribers already get the event (protocol rules 440, 441).

If the whole session waited, a backend that publishes and answers in turn would need a sync for each call. The pending
answers of a session have a limit instead, above which its next acknowledged stored event waits.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from wampha.errors import NodeBehind, WampError
from wampha.limits import KIB
from wampha.messages.model import Published
from wampha.routing import replies
from wampha.routing.order.kinds import SYNC
from wampha.routing.order.parts import OrderParts
from wampha.routing.order.pipeline import Step
from wampha.routing.ports import Ports
from wampha.routing.sessions.message_steps import weight_of
from wampha.routing.sessions.session import Session
from wampha.routing.storage.publication import SYNCING, Publication

_UNSYNCED_BYTES_MAX: Final = 256 * KIB  # of a session's publications; above this, its next such one must wait
_OVERHEAD_BYTES: Final = 128  # counted for each publication, so that fewer than 2,000 small ones wait


class _Backlog:
    """The SYNCING publications of one session, oldest first."""

    def __init__(self, step: Step) -> None:
        self.publications: Final[deque[Publication]] = deque()
        self.step = step  # makes the session's end wait
        self.bytes = 0
        self.is_full = False  # it has exceeded its limit, and has not shrunk to half of that since
        self.watchers: tuple[Callable[[], None], ...] = ()  # they wait until it is empty


class PublicationAnswers:
    """The part of `UnfinishedPublications` that answers the publishers. It owns the stage SYNCING."""

    def __init__(self, ports: Ports, order: OrderParts) -> None:
        self._backlogs: Final[dict[Session, _Backlog]] = {}  # only publishers with a pending answer
        self.waiting_publishers: Final[Collection[Session]] = self._backlogs.keys()
        self._ports: Final = ports
        self._pipelines: Final = order.pipelines
        self._disk_waits: Final = order.disk_waits

    def acknowledge(self, publication: Publication) -> None:
        """Send PUBLISHED now, if the publisher has asked for it and has not got it yet."""
        publish = publication.publish
        if publish.options.get("acknowledge") is True and not publication.acknowledged:
            publication.acknowledged = True
            publication.publisher.client.send(Published(publish.request, publication.id))

    def refuse(self, publication: Publication, error: WampError) -> None:
        """Refuse after the pending answers. A refusal can disconnect an MQTT client, which would repeat those."""
        if publication.publisher in self._backlogs and publication.publish.options.get("acknowledge") is True:
            self.answer_after_sync(publication)
        else:
            self._refuse_now(publication, error)

    def _refuse_now(self, publication: Publication, error: WampError) -> None:
        """Report that a publication cannot be stored. The publisher gets ERROR if it set `acknowledge`."""
        counters = self._ports.counters
        counters.add("events_not_kept")
        publish = publication.publish
        self._ports.failures.add_refusal(publication.publisher, "publish", publish.topic, error)
        if publish.options.get("acknowledge") is not True:
            counters.add("publishes_refused_silently")
            return
        counters.add("requests_refused")
        publication.publisher.client.send(replies.refusal(replies.PUBLISH, publish.request, error))

    # ---- waiting for the disks

    def check_room(self, publisher: Session) -> None:
        """Raise NodeBehind if the session's next acknowledged stored event must wait for earlier answers."""
        backlog = self._backlogs.get(publisher)
        if backlog is not None and backlog.is_full:
            raise NodeBehind(self._ports.ledger.incarnation)

    def answer_after_sync(self, publication: Publication) -> None:
        """Send a publication's outcome after its session's pending answers, once the disks have its `sync_index`."""
        publication.stage = SYNCING
        publisher = publication.publisher
        publish = publication.publish
        backlog = self._backlogs.get(publisher)
        if backlog is None:
            backlog = self._backlogs[publisher] = _Backlog(self._pipelines.hold(publisher, SYNC))
        elif backlog.step.pipeline is None:
            backlog.step = self._pipelines.hold(publisher, SYNC)
        if not publication.size:
            publication.size = weight_of(publish.topic, publish.options, publish.payload)
        backlog.publications.append(publication)
        backlog.bytes += _OVERHEAD_BYTES + publication.size
        if backlog.bytes > _UNSYNCED_BYTES_MAX and not backlog.is_full:
            backlog.is_full = True
            self._ports.counters.add("disk_waits_full")
        done = partial(self._send_oldest, publisher, backlog)
        self._disk_waits.add(publisher, publication.sync_index, done, times_out=publication.may_time_out)

    def requests(self, publisher: Session) -> list[int]:
        backlog = self._backlogs.get(publisher)
        if backlog is None:
            return []
        return [each.publish.request for each in backlog.publications]

    def when_answered(self, publisher: Session, callback: Callable[[], None]) -> None:
        """Call `callback` from a timer, once this session has left `waiting_publishers`."""
        self._backlogs[publisher].watchers += (callback,)

    def reset(self) -> None:
        self._backlogs.clear()

    def _send_oldest(self, publisher: Session, backlog: _Backlog, disk_error: WampError | None) -> None:
        publication = backlog.publications.popleft()
        backlog.bytes -= _OVERHEAD_BYTES + publication.size
        backlog.step.progressed()
        if not backlog.publications:
            del self._backlogs[publisher]
            backlog.step.finish()
            for watcher in backlog.watchers:
                self._ports.clock.call_later(0, watcher)
        if isinstance(publication.outcome, WampError):
            self._refuse_now(publication, publication.outcome)
        elif disk_error is not None:
            self._refuse_now(publication, disk_error)
        else:
            self.acknowledge(publication)
        if backlog.is_full and backlog.bytes <= _UNSYNCED_BYTES_MAX // 2:
            backlog.is_full = False
            self._ports.outbox.unblock(self._ports.ledger.incarnation)
            if publisher.pipeline is not None:
                publisher.pipeline.wake()
