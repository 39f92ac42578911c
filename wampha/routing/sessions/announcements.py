"""Keep a session's messages behind the meta events of its earlier requests (protocol rule 86).

Meta events go through the log, and each node publishes them to its own subscribers. So the session's node writes its
changes to the log, and then asks the subscribers' nodes to confirm that they have published the events. One *round* of
this serves all sessions that wait when it starts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, Protocol

from wampha.routing.order.confirmations import AtIndex, Callback
from wampha.routing.order.kinds import REMOVAL
from wampha.routing.order.parts import OrderParts
from wampha.routing.order.pipeline import Step
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.readindex import ReadIndex
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.state.commands import Incarnation

_Round = dict[tuple[Session, str], Step]  # (session, kind) -> the step that its later messages wait for


class EventsPublished(AtIndex, frozen=True, tag="EventsPublished"):
    """Asks a node to answer once it has published the meta events of the log up to `index`."""


class MetaEventQueue(Protocol):
    """The `MetaApis` methods that `MetaEventWaits` needs."""

    def subscriber_nodes(self, realm: str) -> Iterable[Incarnation]: ...

    def after_queued_events(self, callback: Callable[[], None]) -> None: ...


class MetaEventWaits(Part):
    """Makes sessions wait until the meta events that they have caused are published on all nodes."""

    def __init__(
        self, ports: Ports, order: OrderParts, *, read_index: ReadIndex, updates: SessionUpdates, meta: MetaEventQueue
    ) -> None:
        self._next: _Round = {}
        self._clock: Final = ports.clock
        self._order: Final = order
        self._ledger: Final = ports.ledger
        self._read_index: Final = read_index
        self._session_updates: Final = updates
        self._meta_events: Final = meta
        self._confirmations: Final = order.confirmations(EventsPublished, self._confirm)
        self._current: _Round | None = None
        self._is_urgent = False  # a message waits for the next round
        self._is_beginning = False  # `_begin` is running

    def hold(self, session: Session, kind: str) -> None:
        """Make the session's later messages wait for the meta events of the changes that it has made so far.

        Call this only if the realm may have subscribers for them. `kind` is from `kinds.py`.
        """
        step = self._next.get((session, kind))
        if step is None or step.pipeline is None:
            step = self._next[session, kind] = self._order.pipelines.hold(session, kind)
            step.yields = partial(self._hurry, self._next)

    def hold_for_all_nodes(self, session: Session, kind: str) -> None:
        """Make the session's later messages wait for the effects of its meta call on other sessions.

        The nodes of those sessions remove their subscriptions and registrations after the call has been answered.
        """
        step = self._order.pipelines.hold(session, kind)
        self._read_index.read(partial(self._on_read, session, step))

    def _on_read(self, session: Session, step: Step, _: tuple[str, ...]) -> None:
        if step.pipeline is not None and any(self._meta_events.subscriber_nodes(session.realm)):
            self.hold(session, step.kind)
        self._order.log_waits.when_safe(self._ledger.applied, step.finish)

    def ticked(self) -> None:
        """Start a round for the sessions that have sent nothing since, so that their next messages need not wait."""
        if self._next and self._current is None:
            self._begin()

    def reset(self) -> None:
        self._next = {}
        self._current = None
        self._is_urgent = False

    stop = reset

    def _hurry(self, awaited: _Round) -> bool:
        if awaited is self._next:
            self._is_urgent = True
            self.ticked()
        return False

    def _begin(self) -> None:
        current = self._current = self._next
        self._next = {}
        self._is_urgent = False
        ask: Callback = partial(self._on_written, current)
        if any(kind == REMOVAL for _, kind in current):  # `on_delete` follows from removing the route
            ask = partial(self._order.rows.after_removals, ask)
        self._is_beginning = True
        try:
            self._session_updates.after(ask, soon=True)
        finally:
            self._is_beginning = False

    def _on_written(self, current: _Round) -> None:
        if self._is_beginning:
            self._ask(current)
        else:  # the ledger may be applying entries right now, and reports their changes afterwards
            self._clock.call_later(0, self._ask, current)

    def _ask(self, current: _Round) -> None:
        if current is self._current:
            realms = dict.fromkeys(session.realm for session, _ in current)
            nodes = dict.fromkeys(node for realm in realms for node in self._meta_events.subscriber_nodes(realm))
            self._confirmations.ask(nodes, partial(self._end, current))

    def _end(self, current: _Round) -> None:
        self._current = None
        for step in current.values():
            step.finish()
        if self._is_urgent:
            self._clock.call_later(0, self.ticked)

    def _confirm(self, index: int, callback: Callback) -> None:
        self._order.log_waits.when_applied(index, partial(self._meta_events.after_queued_events, callback))
