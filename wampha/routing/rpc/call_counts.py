"""Count the running and queued calls of each procedure on this node. Counting on request spares the hot path."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from heapq import nlargest
from operator import attrgetter
from typing import Any, Final

import attrs
import msgspec

from wampha.names.uri import EXACT
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import AnyCall, PendingCall
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.waiting.for_callee_slot import ConcurrencySlots
from wampha.routing.runtime.fair_queue import FairQueue, Share
from wampha.routing.runtime.work import Steps, in_steps

_COUNTED_MAX: Final = 500  # procedures in a result, and so the series of a metric; clients choose the URIs
_STEP: Final = 2000  # items that need only a quick look
_REUSE_S: Final = 5.0  # at most; a result is reused for ten times as long as its count took
ProcedureKey = tuple[str, str, str]  # realm, match, URI


class CallCount(msgspec.Struct, array_like=True, gc=False):
    """The present calls of one procedure."""

    key: ProcedureKey
    running: int = 0
    queued: int = 0
    oldest_s: float = 0.0  # the age of the oldest queued call; 0 if unknown
    can_queue: bool = True
    largest_user: str = ""  # the authid with the most queued calls
    largest_user_calls: int = 0  # at least; a sum omits the queues in which another user is the largest

    def add_to(self, counts: dict[ProcedureKey, CallCount]) -> None:
        total = counts.setdefault(self.key, CallCount(self.key, can_queue=False))
        total.running, total.queued = total.running + self.running, total.queued + self.queued
        total.oldest_s, total.can_queue = max(total.oldest_s, self.oldest_s), total.can_queue or self.can_queue
        if self.largest_user == total.largest_user:
            total.largest_user_calls += self.largest_user_calls
        elif self.largest_user_calls > total.largest_user_calls:
            total.largest_user = self.largest_user
            total.largest_user_calls = self.largest_user_calls


@attrs.define(eq=False, repr=False)
class CallCounts:
    """Counts each call on the node where it runs or waits, so the counts of all nodes add up."""

    _ports: Ports
    _rpc: CallParts
    _realms: dict[str, Any]  # name -> `Realm`, which belongs to a higher layer
    _callbacks: list[Callable[[list[CallCount]], None]] = attrs.Factory(list)
    _reused_until: float = 0.0
    latest: list[CallCount] = attrs.Factory(list)

    def ask(self, callback: Callable[[list[CallCount]], None]) -> None:
        """Call `callback` with the counts, longest queue first, at once or later. Concurrent requests share a count."""
        if self._ports.clock.now() < self._reused_until:
            callback(self.latest)
            return
        self._callbacks.append(callback)
        if len(self._callbacks) == 1:
            self._ports.work.begin(self, self._count())

    def unresponsive(self) -> list[int]:
        return [session.id for session in self._rpc.health.watched if self._rpc.health.is_unresponsive(session)]

    def _count(self) -> Steps:
        counts = dict[ProcedureKey, CallCount]()
        first = list[CallCount]()
        began = self._ports.clock.now()
        try:
            for found in (self._of_realms(counts), self._running(), self._at_callers()):
                yield from in_steps(found, lambda each: each.add_to(counts) if each else None, 20)
            for batch in _batches(list(counts.values())):
                first = nlargest(_COUNTED_MAX, first + batch, key=attrgetter("queued", "can_queue", "running"))
                yield None
        finally:
            self.latest, callbacks, self._callbacks = first, self._callbacks, []
        now = self._ports.clock.now()
        self._reused_until = now + min(10 * (now - began), _REUSE_S)
        for callback in callbacks:
            callback(first)

    def _of_realms(self, counts: Mapping[ProcedureKey, CallCount]) -> Iterator[CallCount | None]:
        """Yield the calls that wait at one callee, and zeros for procedures that can queue. None allows a pause."""
        for name, realm in self._realms.copy().items():
            yield from (CallCount((name, EXACT, rule.uri)) for rule in realm.rules.procedures if rule.match == EXACT)
            for batch in _batches(list(realm.registrations.active.values())):
                wants_zeros = realm.rules.call_queue_max and len(counts) < _COUNTED_MAX
                for local in batch:
                    if local.slots and (local.slots.queue or wants_zeros):
                        key = (name, local.key.match, local.key.uri)
                        yield self._queued(key, local.slots.queue, _largest(local.slots.queue), local.slots)
                yield None

    def _running(self) -> Iterator[CallCount | None]:
        for session in list(self._rpc.health.watched):
            for batch in _batches(list(session.invocations.values())):
                for row_id, running in Counter(each.registration for each in batch).items():
                    if row := self._ports.ledger.tables.registered(session.realm, row_id):
                        yield CallCount((session.realm, row.match, row.procedure), running, can_queue=False)
                yield None

    def _at_callers(self) -> Iterator[CallCount]:
        for queue in list(self._rpc.queues.by_registration.values()):
            yield self._queued((queue.realm, queue.row.match, queue.row.procedure), queue.calls, _largest(queue.calls))
        for caller, delay in self._rpc.delays.by_caller.copy().items():
            for uri, calls in (*delay.calls.by_procedure.items(), *delay.stranded.by_procedure.items()):
                row = delay.router and delay.router.registration(uri)
                key = (caller.realm, row.match, row.procedure) if row else (caller.realm, EXACT, uri)
                yield self._queued(key, calls, Share(caller.authid, len(calls)))

    def _queued(
        self, key: ProcedureKey, calls: Collection[AnyCall], largest: Share, slots: ConcurrencySlots | None = None
    ) -> CallCount:
        began = _began(next(iter(calls)), slots) if calls else None
        oldest_s = 0.0 if began is None else self._ports.counters.turn_began - began
        return CallCount(key, 0, len(calls), oldest_s, largest_user=largest.key, largest_user_calls=largest.size)


def _began(work: AnyCall, slots: ConcurrencySlots | None) -> float | None:
    """Return when a queued call arrived on this node, or None if it does not count in the application's figures."""
    if isinstance(work, PendingCall):
        return None if work.is_apart else work.began
    return None if slots is None else slots.queued_at(work)


def _largest(calls: FairQueue[Any]) -> Share:
    return calls.largest() if calls else Share("", 0)


def _batches(items: list[Any]) -> Iterator[list[Any]]:
    return (items[start : start + _STEP] for start in range(0, len(items), _STEP))
