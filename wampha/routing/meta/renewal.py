"""`wampha.session.renew`: extend a login that expires, with a new ticket and without reconnecting (rule 132).

The ticket is checked like that of a login, at the listener or path that admitted the session. It must give the same
user, role and realm, because the session keeps its subscriptions and registrations.

A renewal only postpones the expiry. So a node that has missed it ends the session too early, and never too late.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from wampha.auth.digests import DYNAMIC_DIGEST
from wampha.auth.steps import Authenticate, CallProcedure, Grant, RealmGrant, SendChallenge, Steps
from wampha.auth.ticket import METHOD as TICKET
from wampha.errors import (
    InvalidArgument,
    LoginFailed,
    NotAuthorized,
    SessionRefused,
    SessionUnavailable,
    TokenExpired,
    Unavailable,
    WampError,
)
from wampha.names.uri import SESSION_RENEW
from wampha.routing.access.auth_calls import AuthCall
from wampha.routing.access.login_limits import Attempt
from wampha.routing.access.revalidation import is_grant_valid
from wampha.routing.clients.login import next_step
from wampha.routing.clients.session_manager import SessionManager
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.sessions.session import Session, audit_fields

_REFUSED: Final = "The ticket is invalid, or is for another user, role or realm. Reconnect to log in with it."


class RenewalApi:
    def __init__(self, ports: Ports, *, session_manager: SessionManager) -> None:
        self._renewing: Final[dict[Session, MetaCall]] = {}  # session -> its pending renewal
        self._ports: Final = ports
        self._session_manager: Final = session_manager
        self._authentication: Final = session_manager.authentication

    def add_procedures(self, realm: Realm) -> None:
        realm.procedures.add(SESSION_RENEW, self._renew)

    def _renew(self, call: MetaCall) -> None:
        session = call.caller
        ticket = call.text(0, "token")
        proved = session.grant.proved
        listener_auth = session.listener_auth
        if proved is None or listener_auth is None or proved.method != TICKET or not proved.expires_ms:
            raise InvalidArgument("Only a ticket login that expires can be renewed, and this session has none.")
        if session in self._renewing:
            raise Unavailable("An earlier renewal of this session is still being checked; try again.")
        self._renewing[session] = call
        try:
            request, steps = self._authentication.begin_renewal(session, proved.name, listener_auth)
            challenge = next(steps)
            assert isinstance(challenge, SendChallenge), "a ticket login starts with its challenge"
            answer = Authenticate(ticket, {})
            if challenge.is_signed is not None and challenge.is_signed(ticket):
                self._advance(session, steps, None, answer)
            else:
                self._attempt(session, steps, Attempt(*self._authentication.origin(request), b"renew"), answer)
        except SessionRefused as refused:
            self._finish(session, refused)

    def _attempt(self, session: Session, steps: Steps, attempt: Attempt, answer: Authenticate) -> None:
        """Check a ticket that could be a guess, within the limits on failed logins. Raises SessionUnavailable."""
        limits = self._authentication.limits

        def on_admission(refused: SessionRefused | None) -> None:
            if refused is None:
                self._advance(session, steps, attempt, answer)
            else:
                self._finish(session, refused)

        limits.check(attempt.identity, attempt.address)
        limits.admit(attempt, on_admission)
        if attempt.places:
            on_admission(None)

    def _advance(self, session: Session, steps: Steps, attempt: Attempt | None, answer: Any) -> None:
        step = next_step(steps, answer)
        if isinstance(step, CallProcedure):
            asked = AuthCall(step, lambda result: self._advance(session, steps, attempt, result))
            self._authentication.questions.ask(asked)
            return
        outcome = _outcome(session, step)
        if attempt is not None:
            self._authentication.limits.end(attempt, failed=isinstance(outcome, LoginFailed))
        self._finish(session, outcome)

    def _finish(self, session: Session, outcome: Grant | SessionRefused) -> None:
        call = self._renewing.pop(session)
        if isinstance(outcome, SessionRefused):
            reasons = {"reason": outcome.reason, "cause": outcome.cause or str(outcome)}
            self._ports.audit.record("renewal_refused", {**audit_fields(session), **reasons})
            call.refuse(_error(outcome))
        elif not session.open or session.moving:  # its next node already has the old expiry
            call.refuse(Unavailable("The session is moving to another node; renew it there."))
        else:
            call.answer(self._extend(session, outcome))

    def _extend(self, session: Session, new: Grant) -> dict[str, int]:
        """Postpone the session's expiry. It never moves forward, so a node that missed this errs on the safe side."""
        grant = session.grant
        assert grant.proved is not None and new.proved is not None, "both are ticket logins"
        if new.expires_ms > grant.expires_ms:  # from now on, reloads check the new ticket's login
            proved = msgspec.structs.replace(
                grant.proved, credential_digest=new.proved.credential_digest, expires_ms=new.expires_ms
            )
            session.grant = msgspec.structs.replace(grant, proved=proved, signing_keys=new.signing_keys)
            self._session_manager.resumes.renewed(session)
        self._ports.counters.add("logins_renewed")
        return self._session_manager.expiries.watch(session)


def _outcome(session: Session, step: object) -> Grant | SessionRefused:
    """Return the result of a renewal whose login has reached this step."""
    if isinstance(step, SessionRefused):
        return step
    if not isinstance(step, Grant):  # any other step would compare a principal's ticket, which never expires
        return LoginFailed(NotAuthorized.uri, _REFUSED, "the ticket is not one that expires")
    if cause := _difference(session, step):
        return LoginFailed(NotAuthorized.uri, _REFUSED, cause)
    return step


def _difference(session: Session, grant: Grant) -> str:
    """Return why `grant` cannot extend the session's login, for the log, or "" if it can."""
    old = session.grant.proved
    new = grant.proved
    assert old is not None and new is not None and session.listener_auth is not None, "both are ticket logins"
    if (grant.authid, grant.authrole) != (session.authid, session.authrole):
        return f"the new ticket is for authid {grant.authid!r} with role {grant.authrole!r}"
    if isinstance(grant, RealmGrant) and grant.realm != session.realm:
        return f"the new ticket is for realm {grant.realm!r}"
    was_dynamic = old.credential_digest == DYNAMIC_DIGEST
    is_dynamic = new.credential_digest == DYNAMIC_DIGEST
    loses_verification = session.grant.verified and not grant.verified
    if was_dynamic != is_dynamic or loses_verification:
        return "the new ticket has another issuer"
    # Only the client has the key of the login's evidence.
    if session.resumable and old.credential_digest != new.credential_digest:
        return "the new ticket has another audience or entry of `roles`, which the resume token does not cover"
    if not is_grant_valid(grant, session.realm, session.listener_auth):
        return "the configuration changed during the renewal"
    return "" if new.expires_ms else "the new ticket has no expiry"


def _error(refused: SessionRefused) -> WampError:
    if isinstance(refused, SessionUnavailable):
        return Unavailable(str(refused))
    return TokenExpired(str(refused)) if refused.reason == TokenExpired.uri else NotAuthorized(_REFUSED)
