"""Let the answers to publications wait for the disks, while their sessions continue (protocol rules 440, 441)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from wampha.errors import NodeBehind, WampError
from wampha.limits import KIB
from wampha.routing.order.kinds import SYNC
from wampha.routing.order.parts import OrderParts
from wampha.routing.order.pipeline import Step
from wampha.routing.ports import Ports
from wampha.routing.sessions.message_steps import weight_of
from wampha.routing.sessions.session import Session
from wampha.routing.storage.publisher_queue import Publication

_UNSYNCED_BYTES_MAX: Final = 256 * KIB  # of a session's publications; above this, its next such one must wait
_OVERHEAD_BYTES: Final = 128  # counted for each publication, so that fewer than 2,000 small ones wait

Send = Callable[[WampError | None], None]  # gets the error of a failed wait


class _Answer(NamedTuple):
    request: int
    size: int  # of its publication, in bytes
    send: Send


class _Backlog:
    """The pending answers of one session, oldest first."""

    def __init__(self, step: Step) -> None:
        self.answers: Final[deque[_Answer]] = deque()
        self.step = step  # makes the session's end wait
        self.bytes = 0
        self.is_full = False  # it has exceeded its limit, and has not shrunk to half of that since
        self.watchers: tuple[Callable[[], None], ...] = ()  # they wait until it is empty


class PendingAnswers:
    """A realm's publications that are finished, except for their PUBLISHED or ERROR."""

    def __init__(self, ports: Ports, order: OrderParts) -> None:
        self.backlogs: Final[dict[Session, _Backlog]] = {}  # only publishers with a pending answer
        self._ports: Final = ports
        self._pipelines: Final = order.pipelines
        self._disk_waits: Final = order.disk_waits

    def check_room(self, publisher: Session) -> None:
        """Raise NodeBehind if the session's next acknowledged stored event must wait for earlier answers."""
        backlog = self.backlogs.get(publisher)
        if backlog is not None and backlog.is_full:
            raise NodeBehind(self._ports.ledger.incarnation)

    def add(self, publication: Publication, send: Send) -> None:
        """Call `send` after the session's earlier answers, once the disks have the publication's `sync_index`."""
        publisher = publication.publisher
        publish = publication.publish
        backlog = self.backlogs.get(publisher)
        if backlog is None:
            backlog = self.backlogs[publisher] = _Backlog(self._pipelines.hold(publisher, SYNC))
        elif backlog.step.pipeline is None:
            backlog.step = self._pipelines.hold(publisher, SYNC)
        size = _OVERHEAD_BYTES + (publication.size or weight_of(publish.topic, publish.options, publish.payload))
        backlog.answers.append(_Answer(publish.request, size, send))
        backlog.bytes += size
        if backlog.bytes > _UNSYNCED_BYTES_MAX and not backlog.is_full:
            backlog.is_full = True
            self._ports.counters.add("disk_waits_full")
        done = partial(self._send_oldest, publisher, backlog)
        self._disk_waits.add(publisher, publication.sync_index, done, times_out=publication.may_time_out)

    def requests(self, publisher: Session) -> list[int]:
        backlog = self.backlogs.get(publisher)
        if backlog is None:
            return []
        return [answer.request for answer in backlog.answers]

    def _send_oldest(self, publisher: Session, backlog: _Backlog, error: WampError | None) -> None:
        answer = backlog.answers.popleft()
        backlog.bytes -= answer.size
        backlog.step.progressed()
        if not backlog.answers:
            del self.backlogs[publisher]
            backlog.step.finish()
            for watcher in backlog.watchers:
                self._ports.clock.call_later(0, watcher)
        answer.send(error)
        if backlog.is_full and backlog.bytes <= _UNSYNCED_BYTES_MAX // 2:
            backlog.is_full = False
            self._ports.outbox.unblock(self._ports.ledger.incarnation)
            if publisher.pipeline is not None:
                publisher.pipeline.wake()
