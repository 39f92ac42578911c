"""Calls authenticators and authorizers, and retries while they are unavailable.

After a restart, clients reconnect in any order, so a procedure may be needed a moment before it is registered:

    called -- a result, or an error that denies access --> answered
      |  ^
      |  `-- a callee registers, another call is answered, this node serves again, or `_RETRY_S` pass
      `-- there is no callee, it is at its concurrency limit, or it is lost --> queued

A login stays queued for `authenticator_wait_s`, or until the login times out: a rejected client would only reconnect
and wait again. A session's message stays queued for `authenticator_timeout_s`. After that, `ProcedureResult.final` is
False, and the client may retry.

Before each attempt, a call waits for room in its procedure's `ConcurrencyWindow`. It fails in the same way once it can
no longer end in time. Password hashes and MQTT's decoders and encoders have windows too.

In both queues, the users whose messages wait take turns (protocol rule 391).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

import attrs
import msgspec

from wampha.auth.steps import CallProcedure, ProcedureResult
from wampha.base.stall_tolerant_timer import StallTolerantTimer
from wampha.errors import (
    Canceled,
    ConcurrencyReached,
    FeatureNotSupported,
    NoAvailableCallee,
    NoSuchProcedure,
    TimedOut,
    Unavailable,
)
from wampha.names.uri import is_reserved
from wampha.routing.access.internal_session import InternalSessions
from wampha.routing.access.local_procedures import LocalProcedure
from wampha.routing.access.window import AHEAD, MEMORY_S, ConcurrencyWindow, WindowAtCallStart
from wampha.routing.ports import Ports
from wampha.routing.realms.realms import NO_SUCH_REALM
from wampha.routing.rpc.outcomes import CRASHES
from wampha.routing.runtime.fair_queue import FairQueue, Path
from wampha.routing.runtime.life_cycle import Part
from wampha.state.tables import Callee

# These errors say nothing about the client. They come from the router, or from a procedure whose own call failed.
UNAVAILABLE: Final = frozenset(
    (
        NO_SUCH_REALM,
        *(
            error.uri
            for error in (
                Canceled,
                ConcurrencyReached,
                FeatureNotSupported,
                NoAvailableCallee,
                NoSuchProcedure,
                TimedOut,
                Unavailable,
            )
        ),
    )
)
# This node is not notified when a callee frees a slot that another caller held, or is reachable again. So it retries
# the next queued call at this interval.
_RETRY_S: Final = 0.5
_LOSSES_MAX: Final = 2  # if one call loses more callees than this, assume that it crashes them
_FIRST_RATE: Final = 13  # calls per second that a procedure is assumed to answer, until its answers show more
_HASHES_MAX: Final = 32  # in the thread pool, which must keep room for reloads and operators' logins
_BACKLOG_MAX: Final = 20_000  # calls that wait for one window; one for each connection by default
# The purpose of a second session of the router. Sessions take turns in a callee's queue, so other questions pass these.
_EARLY_QUESTIONS: Final = "early questions"
HASH: Final = CallProcedure("", "the password check", ())  # stands for a procedure in the call of a password hash
OVERLOADED: Final = ProcedureResult(error=Unavailable.uri, final=False, cause="it is overloaded, so was not called")
_Procedure = tuple[str, str]  # realm, URI
_Window = ConcurrencyWindow["AuthCall"]
_OnResult = Callable[[ProcedureResult], None]


@attrs.define(eq=False, repr=False)
class AuthCall:
    """A call of an authenticator or authorizer. `on_result` runs once, unless the call is withdrawn first."""

    ask: CallProcedure
    _on_result: _OnResult
    deadline: float = attrs.field(default=math.inf, kw_only=True)  # only a login has one, and then withdraws its call
    since: float = attrs.field(default=math.inf, kw_only=True)  # when it began to wait, if that was before `ask`
    run: LocalProcedure | None = attrs.field(default=None, kw_only=True)  # runs in place of the procedure
    may_wait: bool = attrs.field(default=True, kw_only=True)  # queue the call if no callee takes it
    user: str = attrs.field(default="", kw_only=True)  # the authid, if the call is about a session's message
    session: int = attrs.field(default=0, kw_only=True)  # the id of that session
    is_early: bool = attrs.field(default=False, kw_only=True)  # that message has not had its turn (rule 88)
    open: bool = attrs.field(init=False, default=True)
    is_abandoned: bool = attrs.field(init=False, default=False)  # its client has left, or was refused
    error: str = attrs.field(init=False, default="")  # the URI of the error that last queued the call
    losses: int = attrs.field(init=False, default=0)  # callees that were lost during this call
    seen: int = attrs.field(init=False, default=0)  # the log index of the newest callee at the last attempt
    timer: StallTolerantTimer | None = attrs.field(init=False, default=None)  # starts when the call is first queued
    queues: Sequence[FairQueue[AuthCall]] = attrs.field(init=False, default=())  # the queues that the call is in

    @property
    def is_login(self) -> bool:
        return self.deadline < math.inf

    @property
    def owner(self) -> Path:
        return self.user, self.session

    @property
    def cause(self) -> str:
        """The text for the log: the error that last queued this call, or that no answer came. Empty after its end."""
        return f"{self.ask.procedure} answered {self.error or 'nothing'}" if self.open else ""

    def __repr__(self) -> str:
        state = "queued" if self.queues else "running" if self.open else "ended"
        return f"<AuthCall {self.ask.procedure} {state}>"  # the arguments may contain a ticket

    def withdraw(self) -> None:
        """End the call without running `on_result`. The procedure is not canceled. Does nothing if it has ended."""
        self.open = False
        self._on_result = _ignore  # breaks the reference cycle with the caller
        self.run = None
        self.dequeue()
        if self.timer is not None:
            self.timer.cancel()

    def answer(self, result: ProcedureResult) -> None:
        on_result = self._on_result
        self.withdraw()
        on_result(result)

    def dequeue(self) -> None:
        for waiting in self.queues:
            waiting.remove(self)
        self.queues = ()

    def take_turn(self) -> None:
        for waiting in self.queues:
            waiting.end_turn(self)
        self.dequeue()


def _ignore(_: ProcedureResult) -> None:
    """Ignore the result of a withdrawn call."""


class _Queue:
    """The queued calls of one authenticator or authorizer that is unavailable."""

    __slots__ = ("tried", "waiting")

    def __init__(self, tried: int) -> None:
        self.tried = tried  # the log index of the newest callee that was already tried
        self.waiting: Final[FairQueue[AuthCall]] = FairQueue()


class AuthCalls(Part):
    """A node's running and queued calls of authenticators and authorizers."""

    def __init__(self, ports: Ports, internal_sessions: InternalSessions) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._work: Final = ports.work
        self._limits: Final = ports.limits
        self._timeout_s: Final = ports.limits.authenticator_timeout_s
        self._counters: Final = ports.counters
        self._stores: Final = ports.stores
        self._internal_sessions: Final = internal_sessions
        self._by_procedure: Final[dict[_Procedure, _Queue]] = {}
        self._windows: Final[dict[_Procedure, _Window]] = {}  # of the procedures in use
        self._logins: Final[FairQueue[AuthCall]] = FairQueue()  # the queued logins of all procedures, by their realm
        self._resetting = False  # during `reset`, failed calls are not retried
        self._retry_at = 0.0  # when `ticked` retries next
        self._forget_at = 0.0  # when `ticked` next looks for unused windows

    def ask(self, call: AuthCall) -> None:
        """Call the authenticator or authorizer. The call's `on_result` may run before this returns."""
        if is_reserved(call.ask.procedure):  # no callee can ever register it
            call.may_wait = False
            # A plug-in's own queue knows the deadline of a message. A call without arguments only waits for token keys.
            if not (call.is_login and call.ask.args):
                self._internal_sessions.ask(call.ask, partial(self._answered, call))
                return
        call.since = min(call.since, self._clock.now())
        window = self._windows.get(_procedure(call)) or self._add_window(call)
        is_busy = _procedure(call) in self._by_procedure or window.users.get(call.user, 0) >= AHEAD
        if is_busy or not window.has_room:
            self._read_declared(window, _procedure(call))
        if call.is_login and self._is_too_late(window, call):
            self._shed(call)
        elif window.has_room and self._is_next(window, call):
            self._start(window, call)
        else:
            self._wait(window, call)

    def has_spare_time(self, realm: str, uri: str, user: str, pending: int, *, is_parallel: bool) -> bool:
        """Return True if an authorizer can take an early question of a session with `pending` questions (rule 88)."""
        queue = self._by_procedure.get((realm, uri))
        if queue is not None and queue.waiting:
            return False
        if is_reserved(uri):  # a plug-in has no window for messages
            return pending < AHEAD
        window = self._windows.get((realm, uri))
        if window is None:
            return False
        self._read_declared(window, (realm, uri))
        return window.has_spare_time(user, self._processes(), is_parallel=is_parallel)

    def has_idle_time(self, realm: str, uri: str, pending: int) -> bool:
        """Return True if an authorizer can check a moved session, beside `pending` other checks (rule 403)."""
        window = self._windows.get((realm, uri))
        if window is not None and not window.has_idle_time:
            return False
        return self.has_spare_time(realm, uri, "", pending, is_parallel=False)

    def retry(self, serving: bool = False) -> None:
        """Retry the queued calls of procedures that have a new callee. Called when the replicated log advances.

        With `serving`, this node has just regained its lease: retry the calls of all procedures that have any callee.
        """
        if not self._by_procedure:
            return
        for procedure, queue in list(self._by_procedure.items()):
            newest = self._newest_callee(procedure)
            if newest > queue.tried or (serving and newest):
                queue.tried = newest
                self._retry_calls(list(queue.waiting))
            if not queue.waiting:
                self._by_procedure.pop(procedure, None)

    def ticked(self) -> None:
        """Expire the calls that wait for a window. Every `_RETRY_S`, retry each procedure's next queued call."""
        if not self._windows and not self._by_procedure:
            return
        now = self._clock.now()
        for procedure, window in list(self._windows.items()):
            if window.waiting:
                self._read_declared(window, procedure)
                self._advance(window)
        if now >= self._forget_at:
            self._forget_at = now + MEMORY_S
            self._forget_windows(now)
        if self._by_procedure and now >= self._retry_at:
            self._retry_at = now + _RETRY_S
            for procedure in list(self._by_procedure):
                if self._newest_callee(procedure):
                    self._retry_next(procedure)

    def reset(self) -> None:
        """Fail all running and queued calls as unavailable. Called when the cluster has declared this node dead."""
        self._resetting = True
        self._internal_sessions.reset()
        queues: list[_Queue | _Window] = [*self._by_procedure.values(), *self._windows.values()]
        for queue in queues:
            for call in list(queue.waiting):
                call.answer(ProcedureResult(error=Unavailable.uri, final=False))
        self._by_procedure.clear()
        self._windows.clear()
        self._resetting = False

    # ---- overload

    def _add_window(self, call: AuthCall) -> _Window:
        if not self._windows:
            self._forget_at = call.since + MEMORY_S
        if call.ask is HASH:
            window = _Window(_HASHES_MAX, self._limits.hello_timeout_s / 4, _HASHES_MAX)
        else:
            share = _FIRST_RATE * self._timeout_s / self._processes()
            window = _Window(share, self._timeout_s)
        return self._windows.setdefault(_procedure(call), window)

    def _processes(self) -> int:
        return max(1, len(self._ledger.tables.up))

    def _forget_windows(self, now: float) -> None:
        """Remove the unused windows. A slow, registered procedure keeps a raised limit for its next burst."""
        for procedure, window in list(self._windows.items()):
            window.forget_burst()
            if window.is_unused(now) and not (window.has_grown and self._callees(procedure)):
                del self._windows[procedure]

    def _read_declared(self, window: _Window, procedure: _Procedure) -> None:
        limits = [callee.concurrency for callee in self._callees(procedure)]
        window.declared = sum(limits)
        window.is_all_declared = bool(limits) and all(limits)

    def _wait(self, window: _Window, call: AuthCall) -> None:
        """Let a call wait for its window. If too many wait, refuse the last call of the largest user."""
        is_full = len(window.waiting) >= _BACKLOG_MAX
        displaced = window.waiting.to_displace(call.owner) if is_full else None
        if is_full and displaced is None:
            self._shed(call)
            return
        self._counters.add("questions_waited", not call.error)
        call.queues = (window.waiting,)
        window.waiting.add(call, call.owner)
        if displaced is not None:
            self._shed(displaced)
        if call.user and window.has_room and not self._must_yield(window, call):
            self._work.call(self, partial(self._advance, window))

    def _is_next(self, window: _Window, call: AuthCall) -> bool:
        has_had_turn = bool(call.user and call.error)
        return has_had_turn or not (window.waiting or self._must_yield(window, call))

    def _calls_of_user(self, window: _Window, call: AuthCall) -> int:
        """Count the calls of this call's user that run, or that a full callee has refused."""
        queue = self._by_procedure.get(_procedure(call))
        refused = queue.waiting.size_of(call.user) if queue else 0
        return window.users.get(call.user, 0) + refused

    def _must_yield(self, window: _Window, call: AuthCall) -> bool:
        """Return True if the call's user keeps the authorizer busy already. That wait ends after the timeout."""
        has_enough = bool(call.user) and self._calls_of_user(window, call) >= window.user_limit
        return has_enough and self._clock.now() - call.since < self._timeout_s

    def _next_call(self, window: _Window) -> AuthCall | None:
        """Return the waiting call that should start now.

        The newest login starts first, because its client is the least likely to give up during the call.
        """
        if not window.has_room:
            return None
        if next(iter(window.waiting)).is_login:
            return next(reversed(window.waiting))
        return next((call for call in window.waiting.firsts() if not self._must_yield(window, call)), None)

    def _is_too_late(self, window: _Window, call: AuthCall) -> bool:
        now = self._clock.now()
        if call.is_login:
            return window.is_too_late(now - call.since, call.deadline - now)
        return not window.has_room and now - call.since >= self._timeout_s

    def _advance(self, window: _Window) -> None:
        """Start or refuse one call that waits for a window, if one is due, and then schedule the next one."""
        if not window.waiting or not self._ledger.serving():
            return
        oldest = next(iter(window.waiting))
        if self._is_too_late(window, oldest):
            self._shed(oldest)
        elif (call := self._next_call(window)) is not None:
            call.take_turn()
            self._start(window, call)
        else:
            return
        self._work.call(self, partial(self._advance, window))

    def _start(self, window: _Window, call: AuthCall) -> None:
        call.seen = self._newest_callee(_procedure(call))
        ended = partial(self._ended, window, call, window.start(self._clock.now(), call.user))
        if call.run is not None:
            call.run(call.ask, ended)
        else:
            self._internal_sessions.ask(call.ask, ended, _EARLY_QUESTIONS if call.is_early else "")

    def _ended(self, window: _Window, call: AuthCall, start: WindowAtCallStart, result: ProcedureResult) -> None:
        now = self._clock.now()
        window.end(call.user)
        if result.error == TimedOut.uri or window.was_late(now - start.at, is_abandoned=call.is_abandoned):
            window.shrink(now, start)
            if window.waiting:
                self._report_overload(call.ask)
        elif _is_answer(result) and not (call.user and result.error in CRASHES):  # a crash skips the work
            window.grow(now, start)
        if _is_answer(result):
            self._retry_next_soon(call)  # before the calls that have not had their turn
        if window.waiting:
            self._work.call(self, partial(self._advance, window))
        self._answered(call, result)

    def _shed(self, call: AuthCall) -> None:
        self._counters.add("overload_refusals")
        self._report_overload(call.ask)
        if call.error:  # it was retried for a callee's free slot, which the next call can have
            self._retry_next_soon(call)
        call.answer(OVERLOADED)

    def _report_overload(self, ask: CallProcedure) -> None:
        name = ask.procedure if ask is HASH else f"{ask.procedure} in realm {self._stores.public_name(ask.realm)}"
        remedy = "add nodes or processors" if ask is HASH else "make it faster or run more instances"
        message = f"{name} is overloaded, so some requests are refused; if this lasts, {remedy}"
        self._counters.problems.report("authenticator_overloaded", message, name, for_s=MEMORY_S)

    # ---- unavailable procedures

    def _newest_callee(self, procedure: _Procedure) -> int:
        """Return the log index that added the procedure's newest callee, or 0 if it has none.

        Count only the callees that every node that may be serving already knows (protocol rule 22).
        """
        safe = self._ledger.safe
        return next((callee.index for callee in reversed(self._callees(procedure)) if callee.index <= safe), 0)

    def _callees(self, procedure: _Procedure) -> Sequence[Callee]:
        rows = self._ledger.tables.registrations.get(procedure[0])
        registration = None if rows is None else rows.first(procedure[1])
        return () if registration is None else registration.callees

    def _answered(self, call: AuthCall, result: ProcedureResult) -> None:
        if not call.open:
            return
        if result.error == Canceled.uri and not self._resetting:
            call.losses += 1
        if _is_answer(result) or not result.final or call.losses > _LOSSES_MAX:
            call.answer(result)
        elif result.error == TimedOut.uri or self._resetting or not call.may_wait:
            call.answer(msgspec.structs.replace(result, final=False))
        elif self._can_retry_now(call, result):
            self.ask(call)
        else:
            self._enqueue(call, result)

    def _can_retry_now(self, call: AuthCall, result: ProcedureResult) -> bool:
        """Return True if a new callee has registered since the last attempt, or if a lost callee has a replacement."""
        return self._newest_callee(_procedure(call)) > (0 if result.error == Canceled.uri else call.seen)

    def _enqueue(self, call: AuthCall, result: ProcedureResult) -> None:
        if call.is_login and len(self._logins) >= self._limits.logins_waiting_max:
            self._counters.add("logins_crowded_out")
            displaced = self._logins.to_displace((call.ask.realm,))
            if displaced is None:
                call.answer(msgspec.structs.replace(result, final=False))
                return
            displaced.answer(ProcedureResult(error=displaced.error, final=False))
        procedure = _procedure(call)
        queue = self._by_procedure.get(procedure)
        if not self._by_procedure:
            self._retry_at = self._clock.now() + _RETRY_S
        if queue is None:
            queue = self._by_procedure[procedure] = _Queue(call.seen)
        call.queues = (queue.waiting, self._logins) if call.is_login else (queue.waiting,)
        queue.waiting.add(call, call.owner)
        if call.is_login:
            self._logins.add(call, (call.ask.realm,))
        if not call.error:
            self._counters.add("questions_waited")
        call.error = str(result.error)
        timeout_s = self._limits.authenticator_wait_s if call.is_login else self._timeout_s
        if call.timer is None and timeout_s is not None:
            timeout_s += self._ledger.grace_delay_s()
            call.timer = StallTolerantTimer(self._clock, timeout_s, self._give_up, call, result)

    def _give_up(self, call: AuthCall, result: ProcedureResult) -> None:
        call.may_wait = False  # a running attempt is the last one
        if call.queues:
            call.answer(msgspec.structs.replace(result, final=False))

    def _retry_next_soon(self, ended: AuthCall) -> None:
        """Give the slot of an ended call to the next queued one, once the callee's node has freed it."""
        if _procedure(ended) in self._by_procedure:
            self._work.call(self, partial(self._retry_next, _procedure(ended)))

    def _retry_next(self, procedure: _Procedure) -> None:
        queue = self._by_procedure.get(procedure)
        if queue is not None and queue.waiting and self._ledger.serving():
            self._retry_calls([queue.waiting.first()])

    def _retry_calls(self, calls: Iterable[AuthCall]) -> None:
        for call in calls:
            if call.queues:
                call.take_turn()
                self.ask(call)


def _is_answer(result: ProcedureResult) -> bool:
    """Return True if the result is the procedure's decision, and False if the procedure was unavailable.

    Errors such as a timeout count as unavailable even if the procedure raised them. The exception is a `no_such_realm`
    from the procedure itself, which is a decision.
    """
    return result.error not in UNAVAILABLE or (result.error == NO_SUCH_REALM and result.text is not None)


def _procedure(call: AuthCall) -> _Procedure:
    return call.ask.realm, call.ask.procedure
