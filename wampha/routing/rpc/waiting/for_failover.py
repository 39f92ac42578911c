"""Delay a caller's calls while their callee fails over, is replaced or migrates, and keep them in order (promise P3).

The caller's node *delays* a call for two reasons:

* Its callee is failing over (`failover.py`). The call waits for the next callee (protocol rule 120).
* The callee's old node is *returning* the calls that it has queued: it reports them as not delivered. The next call
  must not reach the new callee first. So both new and returned calls wait until all are back (rule 38).

The delayed calls are then routed in their original order (rule 124). Calls to other callees continue meanwhile.

A returned call of a shared procedure is *stranded* if the other callees have later calls, or are full.
It waits for its callee or a new one, while the caller's later calls continue at the others (rule 127).

At the limits on waiting calls, the last calls of a larger realm, user or session are refused first. So one busy caller
cannot take all the room (rule 126).
"""

from __future__ import annotations

import heapq
import math
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from operator import attrgetter
from typing import Any, Final, Protocol

import attrs
import msgspec

from wampha.base.clock import Cancellable
from wampha.errors import RetryLater, Unavailable
from wampha.limits import Limits
from wampha.messages.payload import Payload
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.rpc.call_states import AnyCall, PendingCall
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.waiting.failover import Failovers
from wampha.routing.rpc.waiting.failover_policy import WaitPolicy
from wampha.routing.rpc.waiting.largest_users import LargestUsers
from wampha.routing.runtime.fair_queue import FairQueue, Path
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Steps, Task
from wampha.routing.sessions.session import Session
from wampha.state.changes import RegistrationRemoved
from wampha.state.commands import Incarnation
from wampha.state.tables import Registration

_RETURN_S: Final = 2.0  # the longest wait for a node that lags behind; its lease has ended by then
_SILENT_S: Final = 4.0  # the same for a caller's calls; a paused node's link has broken by then
_RELEASED_MAX: Final = 500  # calls in one portion
_RELEASED_BYTES_MAX: Final = 512 * 1024  # half of what a new callee's node queues before REGISTERED
_PAUSE_S: Final = 0.01  # between two such portions, so that links and callees can keep up
_CHECK_S: Final = 50e-6  # pause for each URI whose calls keep waiting; ten times the cost of checking it
_CHECKED_FREELY: Final = 20  # so few URIs need no pause
_PART_BYTES: Final = 200  # approximate memory of a later part without its payload
_order: Final = attrgetter("order")


class AppliedIndex(Question, frozen=True, tag="AppliedIndex"):
    """Ask a node for the index of the last log entry that it has applied.

    The answer arrives after all calls that the node has sent back as undelivered so far.
    """


class DelayedTotals:
    """All delayed calls of this node, and the shares that realms, users and sessions have of its limits."""

    def __init__(self, limits: Limits) -> None:
        self.calls: Final[FairQueue[PendingCall]] = FairQueue()
        self.bytes = 0
        self._limits: Final = limits

    def add(self, pending: PendingCall, size: int) -> None:
        self.calls.add(pending, _owner(pending), size=self._share(size))
        self.bytes += size

    def to_displace(self, pending: PendingCall, payload: Payload | None) -> PendingCall | None:
        """Return the call that should make room for a new call, or for the `payload` of a delayed call's part."""
        size = _size_of(pending) if payload is None else len(payload.data)
        return self.calls.to_displace(_owner(pending), self._share(size))

    def _share(self, size: int) -> int:
        """Return the sum of a call's shares of both limits, in bytes."""
        return size + self._limits.calls_waiting_bytes_max // self._limits.calls_waiting_max


class DelayedCalls:
    """The delayed calls of one caller. It is a `WaitingPlace`."""

    __slots__ = ("_totals", "_unsorted", "by_procedure")

    def __init__(self, totals: DelayedTotals) -> None:
        # called URI -> call -> its size; never empty. A plain dict is slow at finding its first key after removals.
        self.by_procedure: Final[dict[str, OrderedDict[PendingCall, int]]] = {}
        self._unsorted: Final[set[str]] = set()  # URIs with a call that was added after a later one
        self._totals: Final = totals

    def enqueue(self, pending: PendingCall) -> None:
        procedure = pending.call.procedure
        calls = self.by_procedure.setdefault(procedure, OrderedDict())
        if calls and next(reversed(calls)).order > pending.order:
            self._unsorted.add(procedure)
        calls[pending] = size = _size_of(pending)
        pending.wait_in(self)
        self._totals.add(pending, size)

    def dequeue(self, work: AnyCall) -> None:
        assert isinstance(work, PendingCall), "only the caller's node delays a call"
        procedure = work.call.procedure
        self._totals.calls.remove(work)
        self._totals.bytes -= self.by_procedure[procedure].pop(work)
        work.take_back()
        if not self.by_procedure[procedure]:
            del self.by_procedure[procedure]
            self._unsorted.discard(procedure)

    def add_part(self, pending: PendingCall, more: bool, payload: Payload) -> None:
        """Keep a later part of a delayed progressive call."""
        pending.ensure_history().keep_part(more, payload)
        size = _PART_BYTES + len(payload.data)
        self.by_procedure[pending.call.procedure][pending] += size
        self._totals.calls.grow(pending, size)
        self._totals.bytes += size

    def of(self, procedure: str) -> Iterable[PendingCall]:
        """Return the calls of this URI in the order in which they were made."""
        calls = self.by_procedure[procedure]
        if procedure in self._unsorted:
            self._unsorted.remove(procedure)
            for pending in sorted(calls, key=lambda each: each.order):
                calls.move_to_end(pending)
        return calls


class DelayedCallRouter(Protocol):
    """The `CallRouter` methods that decide on delayed calls."""

    @property
    def waits(self) -> WaitPolicy: ...

    def is_failing_over(self, procedure: str) -> bool: ...

    def registration(self, procedure: str) -> Registration | None: ...

    def available(self, procedure: str) -> set[int]: ...

    def route_delayed(self, pending: PendingCall) -> None: ...


@attrs.define(eq=False, repr=False)
class _ReturnWait:
    """The conditions under which no earlier call of a caller can come back any more."""

    deadline: float
    awaited: dict[Incarnation, int] = attrs.Factory(dict)  # node that may return calls -> log index that it must reach
    index: int = 0  # the log index that those nodes have reached, and this node must reach too
    until_tick: bool = False  # this node's table is outdated, so an immediate retry is useless

    def is_over(self, applied: int) -> bool:
        return not (self.awaited or self.until_tick) and applied >= self.index


@attrs.define(eq=False, repr=False)
class _Delay:
    """The delayed calls of a caller, and the conditions for routing them."""

    calls: DelayedCalls
    stranded: DelayedCalls
    tried: dict[str, set[int]] = attrs.Factory(dict)  # URI -> indexes of callees that refuse its stranded calls
    newest: int = 0  # callees with a higher index have registered since the calls were returned
    procedures: set[tuple[str, str]] = attrs.Factory(set)  # (match, URI) of registrations whose calls are delayed
    callees: set[int] = attrs.Factory(set)  # session ids of callees; calls to them are delayed
    router: DelayedCallRouter | None = None
    wait: _ReturnWait | None = None
    vacant: float = math.inf  # the number of URIs that had no callee when calls last had to wait behind theirs
    passing_at: float = 0.0  # from then on, calls that have a callee pass earlier calls that have none


class CallDelays(Part):
    """Delays local callers' calls while their callee fails over, or earlier calls may come back undelivered.

    One instance serves all realms.
    """

    def __init__(
        self,
        ports: Ports,
        *,
        calls: Calls,
        failovers: Failovers,
        cluster_queries: ClusterQueries,
        largest_users: LargestUsers,
    ) -> None:
        self.by_caller: Final[dict[Session, _Delay]] = {}
        self._drains: Final[dict[int, tuple[_ReturnWait, list[Callable[[], None]]]]] = {}  # log index -> its waiters
        self.totals: Final = DelayedTotals(ports.limits)
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._limits: Final = ports.limits
        self._outbox: Final = ports.outbox
        self._work: Final = ports.work
        self._calls: Final = calls
        self._failovers: Final = failovers
        self._largest_users: Final = largest_users
        self._cluster_queries: Final = cluster_queries
        self._asking = False
        self._replacing = False  # this node's own callees may be returning calls right now
        self._releasing = False
        self._is_pausing = False  # a client is paused because too many calls are delayed
        self._rested_at = 0.0  # `release` does nothing before that time
        self._timer: Cancellable | None = None
        cluster_queries.answer(AppliedIndex, self._report_index, answers=int)

    def _report_index(self, _: AppliedIndex) -> int:
        """Return the applied index, or 0 while calls wait here for a lease, because those may still go back."""
        return 0 if self._failovers.held.has_calls else self._ledger.applied

    @contextmanager
    def applying(self, changes: Sequence[Any]) -> Iterator[None]:
        """Keep calls in order while the `with` block applies log changes that revoke registrations.

        Each local caller with a call forwarded to a revoked callee has its further calls to that procedure or callee
        delayed. The block must revoke this node's own callees; the calls that they give back are delayed too.
        """
        revoked = [change for change in changes if type(change) is RegistrationRemoved and change.reason]
        if not revoked:
            yield
            return
        procedures: dict[tuple[Incarnation, int], set[tuple[str, str]]] = {}  # callee -> its revoked (match, URI) pairs
        for change in revoked:
            procedures.setdefault((change.owner, change.session), set()).add((change.match, change.procedure))
        for peer in dict.fromkeys(change.owner for change in revoked):
            for pending in self._calls.outgoing(peer):
                assert pending.target is not None, "a forwarded call has a target"
                if found := procedures.get((peer, pending.target.session)):
                    delay = self._delay_of(pending.caller)
                    delay.procedures |= found
                    delay.callees.add(pending.target.session)
                    self._wait_of(delay).awaited[peer] = self._ledger.applied
        outer = self._replacing
        self._replacing = True
        try:
            yield
        finally:
            self._replacing = outer
        self._ask()
        self.release()

    # ---- delaying calls

    def applies(self, pending: PendingCall, registration: Registration | None) -> bool:
        """Return True if the call must be delayed, because it could overtake earlier calls of its caller.

        Those are delayed here, or may come back undelivered.
        """
        delay = self.by_caller.get(pending.caller)
        procedure = pending.call.procedure
        if self._replacing and registration is not None:
            return True
        if delay is None or (self._releasing and delay.wait is None and not (delay.tried and delay.vacant == math.inf)):
            return False  # the calls of a portion are in order, unless one has just been stranded
        self._revive(delay)
        if procedure in delay.calls.by_procedure:
            return True
        return registration is not None and (
            (registration.match, registration.procedure) in delay.procedures
            or any(callee.session in delay.callees for callee in registration.callees)
            or (delay.router is not None and delay.router.waits.has_failed_over(procedure, registration))
            or (bool(delay.tried) and registration.callees[-1].index > delay.newest)  # it may take them soon
        )

    def has_earlier_calls(self, pending: PendingCall) -> bool:
        """Return True if earlier calls of this caller are about to be routed, or may come back undelivered."""
        delay = self.by_caller.get(pending.caller)
        if delay is None or delay.wait is not None:
            return delay is not None or self._replacing
        self._revive(delay)
        earlier = (uri for uri in delay.calls.by_procedure if next(iter(delay.calls.of(uri))).order < pending.order)
        return delay.router is not None and not all(map(delay.router.is_failing_over, earlier))

    @property
    def is_full(self) -> bool:
        """True if no further call may wait for a failover. The last one that was admitted may exceed the size limit."""
        totals = self.totals
        limits = self._limits
        return len(totals.calls) >= limits.calls_waiting_max or totals.bytes >= limits.calls_waiting_bytes_max

    def make_room(self, pending: PendingCall, router: DelayedCallRouter, part: Payload | None = None) -> bool:
        """Return True if a new call, or a delayed call's `part`, may wait for a failover.

        At the limits, refuse the last calls of a larger realm, user or session first (protocol rule 126).
        """
        while self.is_full:
            self._largest_users.report_budget(self.totals.calls)
            displaced = self.totals.to_displace(pending, part)
            if displaced is None:
                return False
            self._calls.abort(displaced, router.waits.overflow(displaced))
        return True

    def has_room_soon(self, caller: Session, procedure: str, router: DelayedCallRouter) -> bool:
        """Return True if a new call would be delayed only briefly, so that the limit pauses its caller (rule 126).

        That is so while a broken link may still resume, and while the calls that have waited are being routed.
        """
        registration = router.registration(procedure)
        if registration is None or caller.is_internal:
            return False
        if router.waits.is_failing_over(procedure, registration):
            return self._failovers.may_resume(registration)
        return caller in self.by_caller and procedure in self.by_caller[caller].calls.by_procedure

    def pause(self) -> RetryLater:
        """Return the exception that stops reading from a client until the next tick."""
        self._is_pausing = True
        return RetryLater(self)

    def add(self, pending: PendingCall, registration: Registration | None, router: DelayedCallRouter) -> None:
        """Delay a call that no callee has at the moment, until it has one and its caller's earlier calls are back.

        The caller's delayed calls then go to `router` in their original order, except those that have ended.
        """
        delay = self._delay_of(pending.caller)
        if registration is not None:
            delay.procedures.add((registration.match, registration.procedure))
            delay.callees.update(callee.session for callee in registration.callees)
        if pending.call.procedure not in delay.calls.by_procedure:
            self.release_soon()
        delay.calls.enqueue(pending)
        delay.router = router

    def add_until_tick(self, pending: PendingCall, registration: Registration, router: DelayedCallRouter) -> None:
        """Delay a call like `add`, but at least until the next tick, so that this node's table can catch up.

        The table still lists a callee whose node has answered that it lacks the registration.
        """
        self.add(pending, registration, router)
        wait = self._wait_of(self.by_caller[pending.caller])
        own = self._ledger.incarnation
        wait.until_tick = True
        if len(pending.caller.calls) > 1:  # the other calls may be on their way back too
            wait.awaited = {each.owner: 0 for each in registration.callees if each.owner != own} | wait.awaited
            self._ask()

    def strand(self, pending: PendingCall, router: DelayedCallRouter) -> None:
        """Set a call aside until its procedure has a further callee, or its wait is over."""
        delay = self._delay_of(pending.caller)
        procedure = pending.call.procedure
        tried = router.available(procedure)
        returned = pending.ensure_history().returned
        if returned is not None and procedure not in delay.tried:
            delay.newest = returned.safe
            delay.vacant = math.inf
        delay.tried[procedure] = tried & delay.tried.get(procedure, tried)
        delay.router = router
        delay.stranded.enqueue(pending)

    def _revive(self, delay: _Delay) -> None:
        """Turn the stranded calls that have a further callee, or no time left, into ordinary delayed calls."""
        for procedure, tried in list(delay.tried.items()):
            assert delay.router is not None, "a stranded call has a router"
            calls = delay.stranded.of(procedure) if procedure in delay.stranded.by_procedure else ()
            if calls and delay.router.available(procedure) <= tried and delay.router.waits.has_time(next(iter(calls))):
                continue
            del delay.tried[procedure]
            for pending in list(calls):
                delay.stranded.dequeue(pending)
                self.add(pending, delay.router.registration(procedure), delay.router)

    def _delay_of(self, caller: Session) -> _Delay:
        if caller not in self.by_caller:
            self.by_caller[caller] = _Delay(DelayedCalls(self.totals), DelayedCalls(self.totals))
        return self.by_caller[caller]

    def _wait_of(self, delay: _Delay) -> _ReturnWait:
        if delay.wait is None:
            delay.wait = _ReturnWait(self._clock.now() + _SILENT_S)
        return delay.wait

    def reset(self) -> None:
        """Forget all delayed calls without routing them. Called when the cluster has declared this node dead."""
        self.by_caller.clear()
        self._asking = False

    # ---- waiting for returned calls

    def after_routed_calls(self, done: Callable[[], None]) -> None:
        """Call `done` once the calls have arrived that other nodes routed here with an older table (rule 122).

        `done` may be called before this returns. The wait for a node that lags behind ends after `_RETURN_S`.
        """
        index = self._ledger.applied
        if index not in self._drains:
            awaited = dict.fromkeys(self._failovers.linked_nodes(), index)
            self._drains[index] = (_ReturnWait(self._clock.now() + _RETURN_S, awaited), [])
        self._drains[index][1].append(done)
        self._ask()
        self._notify_drains()

    def _notify_drains(self) -> None:
        for index in [index for index, (wait, _) in self._drains.items() if not wait.awaited]:
            for done in self._drains.pop(index)[1]:
                done()

    def ticked(self) -> None:
        """Route the delayed calls that need not wait any longer.

        For the other calls, ask the replaced callees' nodes again how far they have applied the log. The wait for those
        nodes ends after `_SILENT_S`, or `_RETURN_S` after a broken link has resumed.
        """
        if self._is_pausing:
            self._is_pausing = False
            self._outbox.unblock(self)
        if not (self.by_caller or self._drains):
            return
        now = self._clock.now()
        for wait in self._return_waits():
            wait.until_tick = False
            if any(map(self._may_lose_calls, wait.awaited)):
                wait.deadline = now + _RETURN_S
            elif now >= wait.deadline:
                wait.awaited = {}
                wait.index = 0
        self.release()
        self._ask()
        self._notify_drains()

    def _return_waits(self) -> list[_ReturnWait]:
        delayed = [delay.wait for delay in self.by_caller.values() if delay.wait is not None]
        return delayed + [wait for wait, _ in self._drains.values()]

    def _may_lose_calls(self, peer: Incarnation) -> bool:
        """Return True if calls to a node without a link are undecided, so that they may have to be repeated."""
        return peer in self._failovers.unlinked and bool(self._calls.outgoing(peer))

    def _ask(self) -> None:
        """Ask the nodes that may still send calls back how far they have applied the log.

        Only one request runs at a time. Its answers count only for the callers that are waiting when it starts.
        """
        if self._asking:
            return
        waits = [wait for wait in self._return_waits() if wait.awaited]
        nodes = dict.fromkeys(peer for wait in waits for peer in wait.awaited)
        if not nodes:
            return
        self._asking = True
        try:
            self._cluster_queries.ask(AppliedIndex(), partial(self._answered, waits, nodes), nodes=nodes)
        except Unavailable:
            self._asking = False

    def _answered(self, waits: list[_ReturnWait], nodes: Iterable[Incarnation], result: QueryResult) -> None:
        """Stop waiting for the nodes that have applied the log far enough, or that gave no answer and have no calls.

        Then route the delayed calls that wait for nothing else.
        """
        self._asking = False
        for wait in waits:
            for peer in wait.awaited.keys() & nodes:
                index = result.answers.get(peer, wait.awaited[peer])
                is_late = peer not in result.answers and peer not in result.unable and self._calls.outgoing(peer)
                if index >= wait.awaited[peer] and not (is_late or self._may_lose_calls(peer)):
                    wait.index = max(wait.index, index)
                    del wait.awaited[peer]
        self.release()
        self._notify_drains()

    # ---- routing delayed calls

    def release(self) -> None:
        """Route a portion of the delayed calls that need not wait any longer, and schedule the next portion."""
        if not self.by_caller or self._replacing or self in self._work or not self._ledger.serving():
            return
        if self._clock.now() < self._rested_at:
            self.release_soon()
        else:
            self._work.run(self, Task(self._release()))

    def _release(self) -> Steps:
        yield None  # the portion comes last, so that the task has ended when `release` is called again
        self._releasing = True
        try:
            rest_s, is_done = self._release_portion()
        finally:
            self._releasing = False
        self._rested_at = self._clock.now() + rest_s
        if not is_done:
            self.release_soon()

    def release_soon(self) -> None:
        if self.by_caller and self._timer is None:
            self._timer = self._clock.call_later(max(0.0, self._rested_at - self._clock.now()), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._rested_at = 0.0
        self.release()

    def _release_portion(self) -> tuple[float, bool]:
        """Route calls up to the limits of one portion. Return the pause that must follow, and True if none is left."""
        calls_left = _RELEASED_MAX
        bytes_left = _RELEASED_BYTES_MAX
        checked = 0
        waits: dict[tuple[str, str], bool] = {}  # (realm, URI) -> its calls keep waiting
        for caller, delay in list(self.by_caller.items()):
            if delay.wait is not None and not delay.wait.is_over(self._ledger.applied):
                continue
            delay.wait = None
            self._revive(delay)
            portion = []
            for pending in self._routable(caller, delay, waits):
                portion.append(pending)
                calls_left -= 1
                bytes_left -= delay.calls.by_procedure[pending.call.procedure][pending]
                if calls_left <= 0 or bytes_left <= 0:
                    break
            self._route(caller, delay, portion)
            if calls_left <= 0 or bytes_left <= 0:
                if caller in self.by_caller:
                    self.by_caller[caller] = self.by_caller.pop(caller)  # the next portion starts with other callers
                return _PAUSE_S, False
            checked += len(delay.calls.by_procedure) + len(delay.tried)
        return checked * _CHECK_S if checked > _CHECKED_FREELY else 0.0, True

    def _routable(self, caller: Session, delay: _Delay, waits: dict[tuple[str, str], bool]) -> Iterator[PendingCall]:
        """Yield the caller's delayed calls that need not wait, oldest first. `waits` caches the routers' decisions.

        A backend registers its procedures one after another. So a call also waits behind earlier calls that still lack
        a callee, until none of their procedures has returned for `order_wait_s` (protocol rule 124).
        """
        now = self._clock.now()
        ready = list[str]()
        vacant = list[str]()
        for procedure in delay.calls.by_procedure:
            assert delay.router is not None, "a delayed call has a router"
            key = (caller.realm, procedure)
            if key not in waits:
                waits[key] = delay.router.is_failing_over(procedure)
            (vacant if waits[key] else ready).append(procedure)
        if not ready:
            return
        lacking = [*map(delay.calls.of, vacant), *map(delay.stranded.of, delay.stranded.by_procedure)]
        if len(lacking) < delay.vacant:
            delay.vacant = len(lacking)
            delay.passing_at = now + self._limits.order_wait_s
        blocking = lacking if now < delay.passing_at else ()
        first = min((next(iter(calls)).order for calls in blocking), default=math.inf)
        for pending in heapq.merge(*map(delay.calls.of, ready), key=_order):
            if pending.order > first:
                return
            yield pending

    def _route(self, caller: Session, delay: _Delay, portion: list[PendingCall]) -> None:
        for pending in portion:
            delay.calls.dequeue(pending)
        if not delay.calls.by_procedure:
            delay.procedures = set()
            delay.callees = set()
            if not delay.tried:
                del self.by_caller[caller]
        for pending in portion:
            if delay.router is not None and not pending.ended:
                delay.router.route_delayed(pending)


def _owner(pending: PendingCall) -> Path:
    return pending.caller.realm, *pending.owner


def _size_of(pending: PendingCall) -> int:
    """Return the size in bytes of the parts of a call that its caller chooses."""
    call = pending.call
    try:
        options = len(msgspec.msgpack.encode(call.options)) if call.options else 0
    except (TypeError, ValueError, OverflowError):  # an unknown option may have any value
        options = len(repr(call.options))
    kept_parts = pending.history.kept_parts if pending.history else ()
    parts = sum(_PART_BYTES + len(payload.data) for _, payload in kept_parts)
    return len(call.procedure) + options + len(call.payload.data) + parts
