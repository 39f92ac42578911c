"""Log a client in, from HELLO to WELCOME."""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from wampha.auth.steps import (
    Authenticate,
    CallProcedure,
    Compute,
    Grant,
    LoginRequest,
    ProcedureResult,
    SendChallenge,
    Step,
    Steps,
    login_unavailable,
)
from wampha.auth.ticket import METHOD as TICKET
from wampha.errors import LoginDenied, LoginFailed, ProtocolViolation, SessionRefused, SessionUnavailable, Unavailable
from wampha.routing.access.auth_calls import HASH, OVERLOADED, AuthCall
from wampha.routing.access.login_limits import Attempt
from wampha.routing.clients.session_manager import SessionManager
from wampha.routing.sessions.session import Connection


class AwaitLease:
    """A login step: wait until this node may serve clients (it holds a lease), before the session opens."""


class AwaitPlace(NamedTuple):
    """A login step: wait until the limits on failed logins let this attempt's credentials be checked."""

    early: bool = False  # or until it may start early (`LoginLimits.start_early`)


class AwaitFormer(NamedTuple):
    """A login step: wait until the client's former session can no longer act (protocol rule 190)."""

    start: Callable[[Callable[[], None]], None]


_AWAIT_LEASE: Final = AwaitLease()
_Next = Step | Grant | SessionRefused


class Login:
    """A client's authentication, from HELLO on. It ends with WELCOME, `Connection.refused` or `stop`."""

    def __init__(self, hello: Any, connection: Connection, session_manager: SessionManager) -> None:
        self._hello: Final = hello
        self._connection: Final = connection
        self._session_manager: Final = session_manager
        self._authentication: Final = session_manager.authentication
        self._limits: Final = session_manager.authentication.limits
        self._request: LoginRequest | None = None  # once a method was chosen
        self._steps: Final = self._log_in()
        self._awaits_answer = False
        self._question: AuthCall | None = None  # the pending call to an authenticator
        self._hash: AuthCall | None = None  # the latest password hash
        self._since = self._authentication.clock.now()  # when the client's last message arrived
        self._deadline: Final = self._since + session_manager.login_left_s(connection)
        self._attempt: Attempt | None = None  # while credentials are checked
        self._awaited_place: AwaitPlace | None = None
        self._finished = False

    def _log_in(self) -> Generator[Step | AwaitLease | AwaitPlace | AwaitFormer, Any]:
        """Run all steps of the login in order. Each `yield` waits for something. Raises SessionRefused."""
        hello = self._hello
        connection = self._connection
        session_manager = self._session_manager
        session_manager.check_open()
        self._request, method = self._authentication.begin(hello, connection.client, connection.listener_auth)
        # CHALLENGE and AUTHENTICATE, a slow hash, a call of the user's authenticator
        grant = yield from (self._limited(method, self._request) if self._request.account else method)
        if self._finished:  # see `stop`
            return
        handle = getattr(next(iter(hello.roles.values())), "former", None)  # empty in a client's first HELLO
        unsettled = handle if type(handle) is str else ""
        while not (is_serving := session_manager.serving()) or unsettled:
            if not is_serving:
                # The lease usually returns soon, so the login waits instead of failing (rule 2).
                yield _AWAIT_LEASE
            else:
                named = session_manager.former_sessions.named(unsettled)
                unsettled = ""
                if named is not None:
                    yield AwaitFormer(partial(session_manager.former_sessions.settle, *named))
            self._authentication.check_expiry(grant)
        session, details = session_manager.join(hello, self._request, grant, connection)
        if type(handle) is str:
            details = {**details, **session_manager.package_details(session, connection.client)}
        connection.welcome(session, details)
        session_manager.welcomed(session, self._request)
        self._authentication.granted(self._request, grant, session)

    def _limited(self, method: Steps, request: LoginRequest) -> Generator[Step | AwaitPlace, Any, Grant]:
        """Run an authentication method's steps, and return its grant. Raises SessionRefused.

        This applies the rate limits on failed logins, so that no method has to apply them itself.
        """
        step = next_step(method, None)
        if not isinstance(step, SendChallenge):
            step = yield from self._run_attempt(method, request, step, "" if request.certificate else None)
        elif step.is_signed is None:
            self._limits.check(*self._authentication.origin(request))
        while isinstance(step, SendChallenge):
            answer = yield step
            is_signed = step.is_signed
            is_ticket = step.method == TICKET
            step = next_step(method, answer)
            if is_signed is not None and is_signed(answer.signature):  # no guess, so no limits
                while isinstance(step, CallProcedure):
                    step = next_step(method, (yield step))
            else:
                step = yield from self._run_attempt(method, request, step, answer.signature if is_ticket else None)
        if isinstance(step, SessionRefused):
            raise step
        assert isinstance(step, Grant), "`_run_attempt` has run all other steps"
        return step

    def _run_attempt(
        self, method: Steps, request: LoginRequest, step: _Next, ticket: str | None
    ) -> Generator[Step | AwaitPlace, Any, _Next]:
        """Check the credentials in one HELLO or AUTHENTICATE, as one attempt under the limits on failed logins.

        Return the next CHALLENGE, the grant or the refusal. `ticket` is empty for a certificate alone, and None for
        credentials that differ in each login, such as a signature.
        """
        credentials = None if ticket is None else self._hash_of(request, step, ticket)
        authenticator = f"{step.realm} {step.procedure}" if isinstance(step, CallProcedure) else ""
        attempt = Attempt(*self._authentication.origin(request), authenticator.encode(errors="replace"))
        self._limits.check(attempt.identity, attempt.address)
        self._attempt = attempt
        failed = False
        try:
            self._limits.admit(attempt, self._on_admission)
            if credentials is not None and (refusal := self._limits.repeated_refusal(attempt, credentials)):
                return refusal
            while isinstance(step, Compute | CallProcedure):
                if not attempt.places:
                    yield AwaitPlace(early=isinstance(step, CallProcedure))
                failed = isinstance(step, Compute) and step.telltale  # counts as a failure if the client leaves now
                step = next_step(method, (yield step))
            failed = False
            if not attempt.places:
                yield AwaitPlace()
            self._limits.check(attempt.identity, attempt.address)
            # An authenticator may send each visitor to a login page with an error. That is no guess at credentials.
            is_visitor = request.authid is None and not ticket
            failed = isinstance(step, LoginFailed) and not (is_visitor and isinstance(step, LoginDenied))
            if credentials is not None:
                self._limits.remember(credentials, step if failed and isinstance(step, LoginFailed) else None)
            return step
        finally:
            self._attempt = None
            self._limits.end(attempt, failed=failed)

    def _hash_of(self, request: LoginRequest, step: _Next, ticket: str) -> int:
        """Return a number that a client gets again with the same login, until the listener's methods change."""
        asked = (request.authrole, repr(request.extra)) if isinstance(step, CallProcedure) else None
        fingerprint = request.certificate and request.certificate.sha256
        client = (request.peer.host, request.realm, request.authid, ticket, fingerprint, asked)
        return hash((self._connection.listener_auth, request.version, client))

    def _on_admission(self, refused: SessionRefused | None) -> None:
        """Continue a login attempt that the failed-login limits had queued, or reject it if `refused` is set.

        Reject at once, even if the credentials are still being checked: a delay could reveal that check's result.
        """
        if refused is not None:
            self.stop()
            self._refuse(refused)
        elif self._awaited_place is not None:
            self._resume(self._awaited_place)

    def _resume(self, awaited: AwaitPlace) -> None:
        if self._awaited_place is awaited:
            self._awaited_place = None
            self._advance(None)

    def begin(self) -> None:
        """Start the login. It may finish before this returns."""
        self._advance(None)

    def answer(self, answer: Authenticate) -> None:
        """Continue with the client's AUTHENTICATE. Raises ProtocolViolation if no CHALLENGE is pending."""
        if not self._awaits_answer:
            raise ProtocolViolation("Received AUTHENTICATE without a pending CHALLENGE.")
        self._awaits_answer = False
        self._since = self._authentication.clock.now()
        self._advance(answer)

    def expire(self) -> None:
        """Refuse a login that has timed out: for good if its client owes an AUTHENTICATE, otherwise temporarily."""
        if self._question is not None and self._question.open:
            refused: SessionRefused = login_unavailable(self._question.cause)
        else:
            refusal = SessionRefused if self._awaits_answer else SessionUnavailable
            refused = refusal("wamp.error.timeout", "The authentication did not finish in time.")
        self.stop()
        self._refuse(refused)

    def stop(self) -> None:
        """Abort the login without opening a session.

        If an authenticator is already checking the credentials, its denial still counts as a failed login. Otherwise a
        client could avoid the limit on failed logins by leaving whenever the answer is slow.
        """
        self._finished = True
        question = self._question
        attempt = self._attempt
        calls = [call for call in (question, self._hash) if call is not None]
        for call in calls:
            call.is_abandoned = True
        if question is not None and attempt is not None and attempt.places and not question.queues:
            question.may_wait = False
            return
        self._steps.close()
        self._question = None
        for call in calls:
            call.withdraw()

    def _advance(self, answer: Any) -> None:
        """Pass a step's result to the login and start the next step. Stop the login if the client has left."""
        if not self._finished and self._connection.client.has_left():
            self._connection.lost()
            self._finished = True
        question = self._question
        self._question = None
        if self._finished:
            if question is not None:  # see `stop`
                with suppress(StopIteration, SessionRefused):
                    self._steps.send(answer)
                self._steps.close()
            return
        try:
            step = self._steps.send(answer)
        except StopIteration:
            self._finished = True
        except SessionRefused as refused:
            self._finished = True
            self._refuse(refused.without_frames())
        else:
            self._await(step)

    def _await(self, step: Step | AwaitLease | AwaitPlace | AwaitFormer) -> None:
        if isinstance(step, SendChallenge):
            self._awaits_answer = True
            self._connection.challenge(step)
        elif isinstance(step, AwaitLease):
            self._session_manager.when_serving(self._connection, self._advance)
        elif isinstance(step, AwaitFormer):
            step.start(partial(self._advance, None))
        elif isinstance(step, AwaitPlace):
            assert self._attempt is not None, "only an attempt waits for a place"
            self._awaited_place = step
            if step.early:
                self._limits.start_early(self._attempt, partial(self._resume, step))
        elif isinstance(step, CallProcedure):
            self._question = AuthCall(step, self._advance, since=self._since, deadline=self._deadline)
            self._authentication.questions.ask(self._question)
        else:
            run = partial(self._compute, step)
            self._hash = AuthCall(HASH, self._computed, since=self._since, deadline=self._deadline, run=run)
            self._authentication.questions.ask(self._hash)

    def _compute(self, step: Compute, _: CallProcedure, done: Callable[[ProcedureResult], None]) -> None:
        def work() -> ProcedureResult:
            with suppress(MemoryError):  # without a result, the hash would keep its slot in the window
                return ProcedureResult(None if self._finished else step.run())
            return OVERLOADED

        if not self._authentication.threads.run(work, done):
            done(OVERLOADED)

    def _computed(self, result: ProcedureResult) -> None:
        if result.final:
            self._advance(result.value)
        else:
            self.stop()
            self._refuse(SessionUnavailable(Unavailable.uri, "Too many logins are in progress; try again later."))

    def _refuse(self, refused: SessionRefused) -> None:
        if self._request is not None:
            self._authentication.refused(self._request, refused)
        self._connection.refused(refused)


def next_step(method: Steps, answer: Any) -> _Next:
    """Send `answer` to an authentication method's generator. Return its next step, its grant or its refusal."""
    try:
        return method.send(answer)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    except SessionRefused as refused:
        return refused.without_frames()
