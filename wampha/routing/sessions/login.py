"""Logging in, from HELLO to WELCOME."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from wampha.auth.steps import (
    Authenticate,
    CallProcedure,
    Compute,
    Grant,
    LoginRequest,
    SendChallenge,
    Step,
    Steps,
    postponed,
)
from wampha.errors import LoginDenied, LoginFailed, ProtocolViolation, SessionRefused, SessionUnavailable, Unavailable
from wampha.routing.access.authority_questions import AuthorityQuestion
from wampha.routing.access.login_limits import Attempt
from wampha.routing.sessions.session import Connection
from wampha.routing.sessions.session_manager import SessionManager


class AwaitLease:
    """Wait until this node serves."""


class AwaitPlace(NamedTuple):
    """Wait until the limits on failed logins admit the attempt."""

    early: bool = False  # or until it may start early (`LoginLimits.start_early`)


_AWAIT_LEASE: Final = AwaitLease()
_Next = Step | Grant | SessionRefused


class Login:
    """One client on its way in: it ends by WELCOME, by `Connection.refused`, or by `stop`."""

    def __init__(self, hello: Any, connection: Connection, session_manager: SessionManager) -> None:
        self._hello: Final = hello
        self._connection: Final = connection
        self._session_manager: Final = session_manager
        self._authentication: Final = session_manager.authentication
        self._limits: Final = session_manager.authentication.limits
        self._request: LoginRequest | None = None  # once a method was chosen
        self._steps: Final = self._log_in()
        self._awaits_answer = False
        self._question: AuthorityQuestion | None = None  # to an authenticator
        self._attempt: Attempt | None = None  # while credentials are checked
        self._awaited_place: AwaitPlace | None = None
        self._over = False

    def _log_in(self) -> Generator[Step | AwaitLease | AwaitPlace, Any, None]:
        """All that happens, in order; each `yield` waits for somebody. Raises SessionRefused."""
        hello, connection, session_manager = self._hello, self._connection, self._session_manager
        session_manager.check_open()
        self._request, method = self._authentication.begin(hello, connection.client, connection.listener_auth)
        # CHALLENGE and AUTHENTICATE, a slow hash, a call of the user's authenticator
        grant = yield from (self._limited(method, self._request) if self._request.account else method)
        if self._over:  # see `stop`
            return
        while not session_manager.serving():
            yield _AWAIT_LEASE  # rule 2
        session, details = session_manager.join(hello, self._request, grant, connection)
        connection.welcome(session, details)
        session_manager.welcomed(session, self._request)
        self._authentication.granted(self._request, grant, session)

    def _limited(self, method: Steps, claim: LoginRequest) -> Generator[Step | AwaitPlace, Any, Grant]:
        """Run the method's steps within the limits on failed logins; no method has to know them."""
        self._limits.check(*self._authentication.origin(claim))
        step = _next(method, None)
        if not isinstance(step, SendChallenge):
            step = yield from self._judge(method, claim, step)
        while isinstance(step, SendChallenge):
            step = yield from self._judge(method, claim, _next(method, (yield step)))
        if isinstance(step, SessionRefused):
            raise step
        assert isinstance(step, Grant), "`_judge` has run all other steps"
        return step

    def _judge(self, method: Steps, claim: LoginRequest, step: _Next) -> Generator[Step | AwaitPlace, Any, _Next]:
        """Run one attempt: all steps from a message of the client to the reply, which it returns."""
        authenticator = f"{step.realm} {step.procedure}" if isinstance(step, CallProcedure) else ""
        attempt = Attempt(*self._authentication.origin(claim), authenticator.encode(errors="replace"))
        self._limits.check(attempt.identity, attempt.address)
        self._attempt, failed = attempt, False
        try:
            self._limits.admit(attempt, self._woken)
            while isinstance(step, Compute | CallProcedure):
                if not attempt.places:
                    yield AwaitPlace(early=isinstance(step, CallProcedure))
                failed = isinstance(step, Compute) and step.telltale  # unless it gets its result
                step = _next(method, (yield step))
            failed = False
            if not attempt.places:
                yield AwaitPlace()
            self._limits.check(attempt.identity, attempt.address)
            # It was no guess if it names no user, and an authenticator tells it to log in first.
            failed = isinstance(step, LoginFailed) and not (claim.authid is None and isinstance(step, LoginDenied))
            return step
        finally:
            self._attempt = None
            self._limits.end(attempt, failed=failed)

    def _woken(self, refused: SessionRefused | None) -> None:
        """Go on with an attempt that was queued, or reject it at once: a delay could reveal its result."""
        if refused is not None:
            self.stop()
            self._refuse(refused)
        elif self._awaited_place is not None:
            self._resume(self._awaited_place)

    def _resume(self, awaited: AwaitPlace) -> None:
        if self._awaited_place is awaited:
            self._awaited_place = None
            self._go_on(None)

    def begin(self) -> None:
        """Take the first step; the end may come before this returns."""
        self._go_on(None)

    def answer(self, answer: Authenticate) -> None:
        """AUTHENTICATE has come; raises ProtocolViolation if no challenge awaits it."""
        if not self._awaits_answer:
            raise ProtocolViolation("AUTHENTICATE without a CHALLENGE that awaits it.")
        self._awaits_answer = False
        self._go_on(answer)

    def expire(self) -> None:
        """The client has had its time; if others have spent it, it may try again."""
        if self._question is not None and self._question.open:
            refused: SessionRefused = postponed(self._question.cause)
        else:
            refusal = SessionRefused if self._awaits_answer else SessionUnavailable
            refused = refusal("wamp.error.timeout", "The authentication was not complete in time.")
        self.stop()
        self._refuse(refused)

    def stop(self) -> None:
        """The client is gone or sent away, and gets no session.

        A guess that an authenticator is checking still counts: a client could leave whenever the answer is slow.
        """
        self._over = True
        question, attempt = self._question, self._attempt
        if question is not None and attempt is not None and attempt.places and not question.among:
            question.is_patient = False
            return
        self._steps.close()
        self._question = None
        if question is not None:
            question.withdraw()

    def _go_on(self, answer: Any) -> None:
        """Take the next step, with what the last one has brought; for who has left meanwhile it would be in vain."""
        if not self._over and self._connection.client.has_left():
            self._connection.lost()
            self._over = True
        question, self._question = self._question, None
        if self._over:
            if question is not None:  # see `stop`
                with suppress(StopIteration, SessionRefused):
                    self._steps.send(answer)
                self._steps.close()
            return
        try:
            step = self._steps.send(answer)
        except StopIteration:
            self._over = True
        except SessionRefused as refused:
            self._over = True
            self._refuse(refused)
        else:
            self._await(step)

    def _await(self, step: Step | AwaitLease | AwaitPlace) -> None:
        if isinstance(step, SendChallenge):
            self._awaits_answer = True
            self._connection.challenge(step)
        elif isinstance(step, AwaitLease):
            self._session_manager.when_serving(self._connection, self._go_on)
        elif isinstance(step, AwaitPlace):
            assert self._attempt is not None, "only an attempt waits for a place"
            self._awaited_place = step
            if step.early:
                self._limits.start_early(self._attempt, partial(self._resume, step))
        elif isinstance(step, CallProcedure):
            self._question = AuthorityQuestion(step, self._go_on, is_login=True)
            self._authentication.questions.ask(self._question)
        elif not self._authentication.workers.run(lambda: None if self._over else step.run(), self._go_on):
            self.stop()
            self._refuse(SessionUnavailable(Unavailable.uri, "Too many clients are being authenticated."))

    def _refuse(self, refused: SessionRefused) -> None:
        if self._request is not None:
            self._authentication.refused(self._request, refused)
        self._connection.refused(refused)


def _next(method: Steps, answer: Any) -> _Next:
    """Return the method's next step, or its result."""
    try:
        return method.send(answer)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    except SessionRefused as refused:
        return refused.with_traceback(None)
