"""Calls of users' authenticators and authorizers, which clients wait for.

After a restart everybody comes back in any order, so a procedure may be offered a moment later than it is needed:

    asked -- an answer, or an error by which the procedure says no --> told
      |  ^
      |  `-- it is offered anew, it has answered somebody else, this node serves again, or `_AGAIN_S` have passed
      `-- nobody offers it, it takes no more calls, or is lost with its callee --> waits

A login waits as long as a login may take, since whoever was sent away would only come back to the same, or for
`authenticator_wait_s`; the message of a session waits for `authenticator_timeout_s`. Who is told that nobody can say
(`Asked.final` is false) may try again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

import msgspec

from wampha.auth.steps import CallProcedure, ProcedureResult
from wampha.errors import (
    Canceled,
    ConcurrencyReached,
    FeatureNotSupported,
    NoAvailableCallee,
    NoSuchProcedure,
    TimedOut,
    Unavailable,
)
from wampha.routing.access.internal_session import InternalSessions
from wampha.routing.ports import Ports
from wampha.routing.realms import NO_SUCH_REALM
from wampha.routing.stall_tolerant_timer import StallTolerantTimer

# What says nothing of the client, whether the router has answered so or the procedure, which may lack something itself.
_NOBODY_CAN_SAY: Final = frozenset(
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
# Nobody tells this node when a callee has a place that was taken by a client or by another node's question, or can be
# reached again: so one of those who wait is asked about now and then.
_AGAIN_S: Final = 0.5
_LOSSES_MAX: Final = 2  # callees that one question may outlive; after one more it is taken for what kills them
_Procedure = tuple[str, str]  # realm, URI


class AuthCall:
    """One question; `told` is called once, unless it is withdrawn before."""

    __slots__ = (
        "_on_result",
        "ask",
        "error",
        "is_login",
        "losses",
        "may_wait",
        "open",
        "queues",
        "seen",
        "stall_tolerant_timer",
    )

    def __init__(
        self,
        ask: CallProcedure,
        told: Callable[[ProcedureResult], None],
        *,
        is_login: bool = False,
        may_wait: bool = True,
    ) -> None:
        """`is_login`: of a client without a session, who withdraws it in time; `may_wait`: it may wait."""
        self.ask: Final = ask
        self.is_login: Final = is_login
        self.may_wait = may_wait
        self.open = True
        self.error = ""  # for which it waits, or has waited
        self.losses = 0  # callees that were lost with it
        self.seen = 0  # the newest callee when it was asked for the last time: index of its entry
        self.stall_tolerant_timer: StallTolerantTimer | None = None  # of its waiting, once it has waited
        self.queues: Sequence[dict[AuthCall, None]] = ()  # those that wait, while it is one of them
        self._on_result = told

    @property
    def cause(self) -> str:
        """Why it is still open, for the log; empty if it is not."""
        return f"{self.ask.procedure} answered {self.error or 'nothing'}" if self.open else ""

    def withdraw(self) -> None:
        """Nobody wants to know any more; harmless if it was answered."""
        self.open = False
        self._on_result = _nobody  # who asks often keeps the question, and both would stay in memory
        self.leave()
        if self.stall_tolerant_timer is not None:
            self.stall_tolerant_timer.cancel()

    def answer(self, asked: ProcedureResult) -> None:
        """This is the answer."""
        told = self._on_result
        self.withdraw()
        told(asked)

    def leave(self) -> None:
        """It does not wait for its procedure any more."""
        for waiting in self.queues:
            del waiting[self]
        self.queues = ()


def _nobody(_: ProcedureResult) -> None:
    """Nobody wants to know any more."""


class _Sought:
    """A procedure that questions wait for."""

    __slots__ = ("tried", "waiting")

    def __init__(self, tried: int) -> None:
        self.tried = tried  # the newest callee that was of no use: index of its entry
        self.waiting: Final[dict[AuthCall, None]] = {}  # oldest first


class AuthCalls:
    """Those of one node."""

    def __init__(self, ports: Ports, internal_sessions: InternalSessions) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._limits: Final = ports.limits
        self._waiting_s: Final = ports.limits.authenticator_timeout_s
        self._counters: Final = ports.counters
        self._internal_sessions: Final = internal_sessions
        self._by_procedure: Final[dict[_Procedure, _Sought]] = {}
        self._logins: Final[dict[AuthCall, None]] = {}  # those of all procedures that wait
        self._ends = False  # whatever fails now has failed for good
        self._again_at = 0.0  # when one of each procedure is asked again

    def ask(self, question: AuthCall) -> None:
        """Call the procedure; the question may be answered before this returns."""
        question.seen = self._newest(_procedure(question))
        self._internal_sessions.ask(question.ask, partial(self._answered, question))

    def retry(self, serving: bool = False) -> None:
        """More of the log is safe, or (`serving`) this node serves again: ask anew where that may help."""
        for procedure, sought in list(self._by_procedure.items()) if self._by_procedure else ():
            newest = self._newest(procedure)
            if newest > sought.tried or (serving and newest):
                sought.tried = newest
                self._ask_anew(list(sought.waiting))
            if not sought.waiting:
                self._by_procedure.pop(procedure, None)

    def on_tick(self) -> None:
        """Ask again about one who waits for a procedure that somebody offers."""
        if self._by_procedure and (now := self._clock.now()) >= self._again_at:
            self._again_at = now + _AGAIN_S
            for procedure in list(self._by_procedure):
                if self._newest(procedure):
                    self._ask_next(procedure)

    def reset(self) -> None:
        """This node's incarnation has ended: nobody can say what was asked."""
        self._ends = True
        self._internal_sessions.reset()
        for sought in self._by_procedure.values():
            for question in list(sought.waiting):
                question.answer(ProcedureResult(error=Unavailable.uri, final=False))
        self._by_procedure.clear()
        self._ends = False

    def _newest(self, procedure: _Procedure) -> int:
        """The callee that came last and may know it (rule 22): index of its entry; 0: there is none."""
        rows = self._ledger.tables.registrations.get(procedure[0])
        registration = None if rows is None else rows.first(procedure[1])
        if registration is None:
            return 0
        safe = self._ledger.safe
        return next((callee.index for callee in reversed(registration.callees) if callee.index <= safe), 0)

    def _answered(self, question: AuthCall, asked: ProcedureResult) -> None:
        if _says_something(asked) and _procedure(question) in self._by_procedure:
            self._clock.call_later(0, self._ask_next, _procedure(question))  # its callee has a free place by then
        if not question.open:
            return
        if asked.error == Canceled.uri and not self._ends:
            question.losses += 1
        if _says_something(asked) or question.losses > _LOSSES_MAX:
            question.answer(asked)
        elif asked.error == TimedOut.uri or self._ends or not question.may_wait:
            question.answer(msgspec.structs.replace(asked, final=False))
        elif self._may_go_on(question, asked):
            self.ask(question)
        else:
            self._wait(question, asked)

    def _may_go_on(self, question: AuthCall, asked: ProcedureResult) -> bool:
        """Whether somebody may take the question at once."""
        return self._newest(_procedure(question)) > (0 if asked.error == Canceled.uri else question.seen)

    def _wait(self, question: AuthCall, asked: ProcedureResult) -> None:
        if question.is_login and len(self._logins) >= self._limits.logins_waiting_max:
            self._counters.add("logins_crowded_out")
            question.answer(msgspec.structs.replace(asked, final=False))
            return
        procedure = _procedure(question)
        sought = self._by_procedure.get(procedure)
        if not self._by_procedure:
            self._again_at = self._clock.now() + _AGAIN_S
        if sought is None:
            sought = self._by_procedure[procedure] = _Sought(question.seen)
        question.queues = (sought.waiting, self._logins) if question.is_login else (sought.waiting,)
        for waiting in question.queues:
            waiting[question] = None
        if not question.error:
            self._counters.add("questions_waited")
        question.error = str(asked.error)
        waiting_s = self._limits.authenticator_wait_s if question.is_login else self._waiting_s
        if question.stall_tolerant_timer is None and waiting_s is not None:
            question.stall_tolerant_timer = StallTolerantTimer(self._clock, waiting_s, self._give_up, question, asked)

    def _give_up(self, question: AuthCall, asked: ProcedureResult) -> None:
        question.may_wait = False  # if it is being asked, that was the last time
        if question.queues:
            question.answer(msgspec.structs.replace(asked, final=False))

    def _ask_next(self, procedure: _Procedure) -> None:
        """The procedure has answered: whoever has waited for it longest may have its turn."""
        sought = self._by_procedure.get(procedure)
        if sought is not None and sought.waiting and self._ledger.serving():
            self._ask_anew([next(iter(sought.waiting))])

    def _ask_anew(self, questions: Iterable[AuthCall]) -> None:
        for question in questions:
            if question.queues:
                question.leave()
                self.ask(question)


def _says_something(asked: ProcedureResult) -> bool:
    """Whether it was answered; an authenticator may say itself that there is no such realm."""
    return asked.error not in _NOBODY_CAN_SAY or (asked.error == NO_SUCH_REALM and asked.text is not None)


def _procedure(question: AuthCall) -> _Procedure:
    return question.ask.realm, question.ask.procedure
