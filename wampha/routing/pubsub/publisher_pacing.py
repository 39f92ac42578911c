"""Hold back a large publisher while a backend that gets its events has a full queue (protocol rule 612).

The node stops reading from such a publisher, before its PUBLISH has any effect. `backends.py` finds those backends.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final, NoReturn

import attrs

from wampha.base.disruptions import Reason
from wampha.errors import RetryLater
from wampha.limits import KIB
from wampha.messages.model import Publish
from wampha.routing.ports import Ports
from wampha.routing.pubsub.backends import Backends
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import Session

_LIGHT_BYTES: Final = 256 * KIB  # a publisher that sends at most this much to full backends in a period never waits
_EVENT_BYTES: Final = 128  # added for each event: its header, and its place in the queue
_PERIOD_S: Final = 1.0
_FORGET_S: Final = 2.0  # a publisher that has not had to wait for so long is light again

_PAUSED: Final = Reason(
    "publishers_paused",
    "large publishers waited for a subscriber that reads more slowly than they send (`limits.client_queue_bytes_max`)",
    "expect this for a bulk upload; otherwise make that subscriber faster, or for a live feed, let the realm's "
    "`slow_clients` drop events",
    repeats=2,
)


@attrs.define
class _Wait:
    """A publisher's series of pauses."""

    paused_at: float  # the last time that a PUBLISH could not pass
    reported_at: float  # the last time that the client got a sign of life, and the status a count


class PublisherPacing(Part):
    """Decides which of this node's publishers must wait, in all realms."""

    def __init__(self, ports: Ports, away: AwayCallees, *, on_switched: Callable[[], None]) -> None:
        """`on_switched` is called when `is_active` has changed."""
        self._awaited: Final = away.full_subscriptions  # subscription id -> session id of a backend with a full queue
        self._waits: Final[dict[Session, _Wait]] = {}  # by publisher
        self._sent_bytes: Final = Counter[Session]()  # light publisher -> its bytes for full backends in this period
        self.backends: Final = Backends(ports, away)
        self.is_active = False  # while False, publications need no `admit`
        self._on_switched: Final = on_switched
        self._period_ends_at = 0.0
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._outbox: Final = ports.outbox
        self._counters: Final = ports.counters
        away.subscription_watchers.append(self._on_backends_changed)

    def admit(self, publisher: Session, publish: Publish) -> None:
        """Raise RetryLater if the publication must wait. Its topic must be a valid URI."""
        backend = self._full_backend(publisher.realm, publish.topic)
        if backend is None:
            return
        if publisher not in self._waits:
            self._sent_bytes[publisher] += len(publish.payload.data) + _EVENT_BYTES
            if self._sent_bytes[publisher] <= _LIGHT_BYTES:
                return
        if self._can_wait(publisher):
            self._pause(publisher, publish.topic, backend)

    def _full_backend(self, realm: str, topic: str) -> int | None:
        """Return the session id of a backend that subscribes to the topic, and has a full queue."""
        routes = self._ledger.tables.routes.get(realm)
        if routes is None:
            return None
        return next((self._awaited[route.id] for route in routes.match(topic) if route.id in self._awaited), None)

    def _can_wait(self, publisher: Session) -> bool:
        """Return True unless other clients or the node itself may be waiting for this session."""
        is_awaited = publisher.invocations or self.backends.is_nearly_full(publisher)
        is_leaving = publisher.departure is not None or publisher.moving
        return not (is_awaited or is_leaving or publisher.is_internal)

    def _pause(self, publisher: Session, topic: str, backend: int) -> NoReturn:
        now = self._clock.now()
        wait = self._waits.get(publisher)
        if wait is None:
            wait = _Wait(paused_at=now, reported_at=now)
            self._waits[publisher] = wait
            self._counters.add("publishers_paused")
        wait.paused_at = now
        if now >= wait.reported_at + _PERIOD_S:
            wait.reported_at = now
            self._counters.problems.count(_PAUSED, publisher, topic, f"it waits for the session {backend}")
            if not publisher.client.has_left():  # a write to a closed socket would discard its backlog
                publisher.show_life()
        raise RetryLater(self)

    def _on_backends_changed(self) -> None:
        if self._awaited:
            self._switch(is_active=True)
        self._outbox.unblock(self)

    def _switch(self, *, is_active: bool) -> None:
        if is_active != self.is_active:
            self.is_active = is_active
            self._on_switched()

    def ticked(self) -> None:
        """Let the paused publishers try again, because one may have got a call, or need a sign of life."""
        self.backends.ticked()
        if not self.is_active:
            return
        self._outbox.unblock(self)
        now = self._clock.now()
        if now >= self._period_ends_at:
            self._period_ends_at = now + _PERIOD_S
            self._end_period(now)

    def _end_period(self, now: float) -> None:
        self._sent_bytes.clear()
        for publisher, wait in list(self._waits.items()):
            if now >= wait.paused_at + _FORGET_S:
                del self._waits[publisher]
        if not (self._awaited or self._waits):
            self._switch(is_active=False)

    def stop(self) -> None:
        self.backends.stop()
