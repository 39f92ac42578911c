"""Dispatch messages from other nodes to the realm, call or query that they belong to."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from wampha.base.clock import Cancellable
from wampha.limits import KIB
from wampha.messages.payload import NOTHING
from wampha.messages.relayed import (
    PROGRESS,
    CancelInvoke,
    Forward,
    Invoke,
    InvokeMore,
    Query,
    QueryReply,
    Relayed,
    Reply,
    SessionsReported,
)
from wampha.routing.meta.wiring import MetaApis
from wampha.routing.order.link_order import asks_for_arrival, marked_position
from wampha.routing.order.parts import OrderParts
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries
from wampha.routing.realms.realms import Realms
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_states import PIN, Running
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.waiting.for_lease import not_delivered
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Incarnation

_DELAYED_BYTES_MAX: Final = 1024 * KIB  # per link; above this, the node stops reading from the link
_DELAYED_OVERHEAD_BYTES: Final = 500  # the memory of a delayed message without its payload
_BYPASS_S: Final = 1.5  # more than a detour needs, and less than an authenticator's timeout after 2.5 s of silence


class _Delayed:
    """The messages from one node that wait until this node has delivered an earlier stored event (rule 103)."""

    __slots__ = ("bytes", "messages", "resume")

    def __init__(self) -> None:
        self.messages: Final[deque[Relayed]] = deque()
        self.bytes = 0
        self.resume: list[Callable[[], None]] = []  # they undo the pauses of the link

    def resume_link(self) -> None:
        while self.resume:
            self.resume.pop()()


def _size(relayed: Relayed) -> int:
    return _DELAYED_OVERHEAD_BYTES + len(getattr(relayed, "payload", NOTHING).data)


class Relay(Part):
    def __init__(
        self,
        ports: Ports,
        queries: ClusterQueries,
        order: OrderParts,
        *,
        realms: Realms,
        rpc: CallParts,
        meta: MetaApis,
    ) -> None:
        self._delayed: Final[dict[Incarnation, _Delayed]] = {}  # by sender
        self._bypasses: Final[dict[Incarnation, Cancellable]] = {}  # the timers of `link_broke`
        self._log_delivery: Final = order.log_delivery
        self._link_order: Final = order.link_order
        self._realms: Final = realms.by_name
        self._calls: Final = rpc.calls
        self._pinned: Final = rpc.pinned
        self._cluster_queries: Final = queries
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._outbox: Final = ports.outbox
        self._counters: Final = ports.counters
        self._meta: Final = meta
        self._node: Final = ports.node
        self._handlers: Final[Mapping[type, Callable[[Incarnation, Any], None]]] = {
            Invoke: self._invoked,
            InvokeMore: self._invoked_more,
            Reply: self._replied,
            CancelInvoke: self._canceled,
            Query: self._asked,
            QueryReply: queries.answered,
            SessionsReported: self._reported,
        }

    def relayed(self, source: Incarnation, relayed: Relayed) -> None:
        """Pass a message from another node to the broker, dealer or query that it belongs to (protocol rule 29).

        Drop the message if the cluster has declared its sender dead.
        """
        if source.id in self._ledger.tables.dead:
            # Invariant 3. The sender was paused, does not know that it was declared dead, and resends old messages.
            self._counters.add("forwards_of_the_dead")
            return
        if self._delayed and source in self._delayed:
            self._delay(source, relayed)
            return
        if relayed.__class__ is Forward:  # the most common type skips the table
            realm = self._realms.get(relayed.realm)
            if realm is not None:
                realm.broker.deliver_forwarded(relayed)
            return
        self._handlers[type(relayed)](source, relayed)

    def delays(self, source: Incarnation) -> bool:
        """Return True if messages from `source` wait for stored events."""
        return source in self._delayed

    def would_fail_calls(self, peer: Incarnation, within_s: float) -> bool:
        """Return True if the loss of `peer` could end a client's call that a callee may still take (rule 463)."""
        return any(
            self._realms[pending.caller.realm].dealer.gives_up_within(pending.call.procedure, within_s)
            for pending in self._calls.outgoing(peer)
            if not pending.caller.is_internal
        )

    def lost(self, peer: Incarnation) -> None:
        """Fail or reroute the calls to node `peer`, cancel the calls from it, and stop awaiting its query answers.

        Called when that node has died, or its link has lost messages.
        """
        if self._ledger.tables.is_dead(peer) or self._node.has_restarted(peer):
            self._pinned.node_died(peer)
        is_early = self._ledger.grace_delay_s() > 0
        for pending, reason in self._calls.node_lost(peer):
            if is_early and reason is NotTaken.LOST and PIN in pending.details:
                self._pinned.link_broke(pending)  # without the proof, `_bypass` comes first (rule 463)
            else:
                self._realms[pending.caller.realm].dealer.declined(pending, reason)
        self._cluster_queries.node_lost(peer)

    def link_broke(self, peer: Incarnation) -> None:
        """Have other callees take the router's own calls to node `peer`, unless its link resumes soon (rule 121)."""
        if self._calls.outgoing(peer) and peer not in self._bypasses:
            self._bypasses[peer] = self._clock.call_later(_BYPASS_S, self._bypass, peer)

    def _bypass(self, peer: Incarnation) -> None:
        del self._bypasses[peer]
        for pending in [each for each in self._calls.outgoing(peer) if each.caller.is_internal]:
            self._realms[pending.caller.realm].dealer.bypass(pending, peer)

    def reset(self) -> None:
        """Drop the delayed messages. Called when this node stops or is declared dead."""
        for delayed in self._delayed.values():
            delayed.resume_link()
        self._delayed.clear()
        while self._bypasses:
            self._bypasses.popitem()[1].cancel()

    stop = reset

    def suspended(self) -> None:
        """Decline the delayed calls that another callee can take. Called when this node has lost its lease."""
        for source, delayed in self._delayed.items():
            messages = tuple(delayed.messages)
            delayed.bytes = 0
            delayed.messages.clear()
            for relayed in messages:
                self._delay(source, relayed)

    def _passes(self, relayed: Relayed) -> bool:
        """Return True if a message need not wait for stored events, because no client of this node gets it."""
        if type(relayed) is not Invoke:
            return asks_for_arrival(relayed) or self._link_order.is_confirmation(relayed)
        row = None if self._ledger.serving() else self._ledger.tables.registered(relayed.realm, relayed.registration)
        return row is not None and len(row.callees) > 1

    def _delay(self, source: Incarnation, relayed: Relayed) -> None:
        if self._passes(relayed):
            self._handlers[type(relayed)](source, relayed)
            return
        delayed = self._delayed[source]
        delayed.messages.append(relayed)
        delayed.bytes += _size(relayed)
        if delayed.bytes > _DELAYED_BYTES_MAX:
            delayed.resume.append(self._outbox.pause_source())

    def _release(self, source: Incarnation) -> None:
        """Handle a node's delayed messages. Those behind a further marker may be delayed again."""
        delayed = self._delayed.pop(source)
        while delayed.messages and source not in self._delayed:
            relayed = delayed.messages.popleft()
            delayed.bytes -= _size(relayed)
            self.relayed(source, relayed)
        if source in self._delayed:
            self._delayed[source] = delayed
        if source not in self._delayed or delayed.bytes <= _DELAYED_BYTES_MAX:
            delayed.resume_link()

    def _invoked(self, source: Incarnation, invoke: Invoke) -> None:
        realm = self._realms.get(invoke.realm)
        if realm is None:
            self._outbox.forward(source, not_delivered(invoke.call))
        else:
            realm.dealer.callees.incoming.invoke(source, invoke)

    def _invoked_more(self, source: Incarnation, part: InvokeMore) -> None:
        served = self._calls.find_incoming(source, part.call)
        if served is not None:
            running = served.state
            assert isinstance(running, Running), "a progressive call is never queued for its callee"
            self._realms[running.callee.realm].dealer.callees.incoming.invoke_more(served, running, part)

    def _canceled(self, source: Incarnation, cancel: CancelInvoke) -> None:
        if not self._pinned.note_overdue(source, cancel):
            self._calls.cancel_incoming(source, cancel)

    def _replied(self, source: Incarnation, reply: Reply) -> None:
        find = self._calls.find_outgoing if reply.answer is PROGRESS else self._calls.pop_outgoing
        pending = find(source, reply.call)
        if pending is not None:
            self._realms[pending.caller.realm].dealer.replied(pending, reply)

    def _reported(self, source: Incarnation, mark: SessionsReported) -> None:
        self._log_delivery.turns.on_reported(source, mark.number)
        self._log_delivery.advance()
        self._meta.marked(source, mark.number)

    def _asked(self, source: Incarnation, query: Query) -> None:
        if query.number:
            self._cluster_queries.asked(source, query)
            return
        log_delivery = self._log_delivery
        position = marked_position(query)
        log_delivery.turns.on_marker(source, position)
        if log_delivery.turns.waiting:
            log_delivery.advance()
        if not log_delivery.has_passed(position):
            self._counters.add("order_waits")
            self._delayed[source] = _Delayed()
            log_delivery.when_passed(position, partial(self._release, source))
