"""Logins by cookie: what the cluster is told of browsers' cookies, and whose sessions a logout ends.

    WELCOME by another method  -> RememberCookie
    GOODBYE or kill with the reason `wamp.close.logout`, or another user with the same cookie  -> ForgetCookie
    PERIOD_S without its end, at the node that leads  -> EndPeriod

A logout is stated again until it has taken effect. A cookie that could not be remembered is no harm: its user is asked
for a proof once more.

Two authenticators may use one name for different people. So a cookie that an authenticator approved gets a second row,
its *binding*, which names that authenticator. Older releases ignore the binding and still accept the cookie.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final, NamedTuple

from wampha.auth.cookie import digest_of, is_cookie_login
from wampha.auth.digests import evidence, stable_digest
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import BrowserCookie, Grant, LoginRequest
from wampha.auth.ticket import METHOD as TICKET
from wampha.routing.ports import Ports
from wampha.routing.sessions.session import Session, audit_fields
from wampha.state.commands import EndPeriod, ForgetCookie, Identity, Outcome, RememberCookie
from wampha.state.cookie_table import BINDING, PERIOD_S


class _Held(NamedTuple):
    """A cookie that stands for an identity."""

    digest: bytes
    identity: Identity
    periods: int


class KnownCookies:
    """One per node."""

    def __init__(self, ports: Ports, listener_auths: Sequence[ListenerAuth]) -> None:
        self._listener_auths: Final = listener_auths
        self._ledger: Final = ports.ledger
        self._cookies_max: Final = ports.limits.cookies_max
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self._audit: Final = ports.audit
        self._held: Final[dict[int, _Held]] = {}  # session id -> of sessions here that came with a cookie
        self._sessions: Final[dict[bytes, dict[int, Session]]] = {}  # digest -> the same sessions
        self._leaving: Final[dict[bytes, _Held]] = {}  # logouts that have not taken effect, oldest first
        self._doubtful: Final[dict[bytes, None]] = {}  # those of them that may be lost
        self._period = -1  # the last one seen
        self._since = 0.0  # when it was seen first

    def identity(self, cookie: BrowserCookie | None, realm: str, listener_auth: ListenerAuth) -> Identity | None:
        """Return the user of a cookie, if it is valid in this realm and at this listener or path."""
        if cookie is None:
            return None
        digest = digest_of(cookie.value)
        identity = self._ledger.tables.cookies.identity(digest)
        if identity is None or identity.realm != realm:
            return None
        return identity if self._same_authenticator(digest, identity, listener_auth) else None

    def _same_authenticator(self, digest: bytes, identity: Identity, listener_auth: ListenerAuth) -> bool:
        method = identity.authmethod
        binding = self._ledger.tables.cookies.identity(_binding_digest(digest, identity))
        if binding is not None:
            return binding.proof == listener_auth.authenticators.get(method)
        # The principal is static, or an older release issued the cookie. `Identity.proof` covers the secret, except
        # for a ticket that only an authenticator saw. Accept that cookie if no other authenticator can be its source.
        if method != TICKET or method not in listener_auth.authenticators:
            return True
        return len({each.authenticators[method] for each in self._listener_auths if method in each.authenticators}) <= 1

    def is_logged_in(self, cookie: str) -> bool:
        """Whether somebody has proved something with this cookie; else a browser is given another one.

        So nobody can make somebody else prove something with a cookie of his own.
        """
        return self._ledger.tables.cookies.identity(digest_of(cookie)) is not None

    def on_login(self, session: Session, claim: LoginRequest, grant: Grant, listener_auth: ListenerAuth) -> None:
        """Link a new session to its cookie, and remember the cookie if the user gave credentials."""
        assert claim.cookie is not None, "the client has a cookie"
        if is_cookie_login(grant):
            assert claim.identity is not None, "who comes by a cookie is known"
            self._hold(session, _held(claim.cookie, claim.identity))
        elif grant.standing:
            name = claim.authid or grant.authid
            proof = evidence(claim.cookie.value, grant.standing)
            identity = Identity(claim.realm, name, grant.authmethod, proof)
            self._prove(session, _held(claim.cookie, identity), listener_auth)

    def _prove(self, session: Session, held: _Held, listener_auth: ListenerAuth) -> None:
        known, identity = self._ledger.tables.cookies.get(held.digest), held.identity
        if known is None:
            self._hold(session, held)
            self._remember(held, listener_auth.authenticators.get(identity.authmethod))
        elif known.void or known.identity.realm != identity.realm:
            return
        elif known.identity == identity and self._same_authenticator(held.digest, identity, listener_auth):
            self._hold(session, held)  # who has proved it once more may log out here, too
        else:
            # Another user, or one whose principal has changed meanwhile: it stands for nobody from now on.
            self._forget(_Held(held.digest, known.identity, held.periods))

    def _remember(self, held: _Held, authenticator: bytes | None) -> None:
        ledger, identity, rows_max = self._ledger, held.identity, self._rows_max()
        cookies = ledger.tables.cookies
        drops_binding = len(cookies) >= rows_max and cookies.oldest().identity.realm.startswith(BINDING)
        if authenticator is not None:  # the binding comes first and expires last
            rows_max += 1
            binding = Identity(BINDING + identity.realm, identity.name, identity.authmethod, authenticator)
            digest = _binding_digest(held.digest, identity)
            ledger.propose(RememberCookie(ledger.owner, digest, binding, held.periods + 1, rows_max), _whatever)
        if drops_binding:
            rows_max -= 1  # its cookie goes with it
        ledger.propose(RememberCookie(ledger.owner, held.digest, identity, held.periods, rows_max), self._remembered)

    def _rows_max(self) -> int:
        """Return the limit for the table; bindings do not count as cookies."""
        return self._cookies_max + min(self._ledger.tables.cookies.bindings, self._cookies_max)

    def _remembered(self, outcome: Outcome) -> None:
        if outcome is Outcome.OK:
            self._counters.add("cookies_remembered")

    def _hold(self, session: Session, held: _Held) -> None:
        self._held[session.id] = held
        self._sessions.setdefault(held.digest, {})[session.id] = session

    def digest(self, session: Session) -> bytes:
        """Return the digest of the cookie whose logout ends this session, or nothing."""
        held = self._held.get(session.id)
        return b"" if held is None else held.digest

    def is_logged_out(self, digest: bytes, *, if_unknown: bool = False) -> bool:
        known = self._ledger.tables.cookies.get(digest)
        return if_unknown if known is None else known.void

    def logged_out(self) -> list[bytes]:
        """Return the digests of cookies that are logged out and still have sessions here."""
        return list(filter(self.is_logged_out, self._sessions))

    def on_migration(self, session: Session, digest: bytes) -> None:
        """Link a session from another node to the cookie that its token names."""
        cookies = self._ledger.tables.cookies
        known = cookies.get(digest)
        if known is not None:
            self._hold(session, _Held(digest, known.identity, known.ends - cookies.period + 1))
        elif digest:  # the cookie has expired, but a logout still ends its sessions
            self._hold(session, _Held(digest, Identity(session.realm, session.authid, "", b""), 2))

    def on_resume(self, session: Session, cookie: BrowserCookie | None) -> None:
        """Link a resumed session that has no cookie yet to the cookie of its new connection."""
        if cookie is None or session.id in self._held:
            return
        identity, proved = self._ledger.tables.cookies.identity(digest_of(cookie.value)), session.grant.proved
        # The realm for which it has asked may have been another one.
        if identity is not None and (
            identity.realm == session.realm
            or (proved is not None and (proved.method, proved.name) == (identity.authmethod, identity.name))
        ):
            self._hold(session, _held(cookie, identity))

    def on_leave(self, session: Session) -> None:
        """A session is over, or goes on at another node; its cookie stays."""
        held = self._held.pop(session.id, None)
        if held is None:
            return
        sessions = self._sessions[held.digest]
        del sessions[session.id]
        if not sessions:
            del self._sessions[held.digest]

    def log_out(self, session: Session) -> None:
        """The cookie of this session, which is about to end, lets nobody in any more."""
        held = self._held.get(session.id)
        if held is not None:
            self._audit.record("logged_out", audit_fields(session))
            self._forget(held)

    def log_out_users(self, realm: str, users: Collection[tuple[str, str]]) -> None:
        """Forget all cookies of these users, given as (method, name), except those for other realms."""
        cookies = self._ledger.tables.cookies
        for cookie in list(cookies):
            identity = cookie.identity
            if not cookie.void and identity.realm in (realm, "") and (identity.authmethod, identity.name) in users:
                self._forget(_Held(cookie.digest, identity, cookie.ends - cookies.period + 1))

    def sessions_of(self, digest: bytes) -> list[Session]:
        """The sessions of this node that came with a cookie, to be ended."""
        return list(self._sessions.get(digest, {}).values())

    # ---- logouts

    def _forget(self, held: _Held) -> None:
        if len(self._leaving) >= self._cookies_max and held.digest not in self._leaving:
            self._counters.add("cookies_crowded_out")
            self._settle(next(iter(self._leaving)))
        self._leaving[held.digest] = held
        self._state(held)

    def _state(self, held: _Held) -> None:
        self._doubtful.pop(held.digest, None)
        forget = ForgetCookie(self._ledger.owner, held.digest, held.identity, held.periods, self._rows_max())
        self._ledger.propose(forget, partial(self._forgotten, held.digest))

    def _forgotten(self, digest: bytes, outcome: Outcome) -> None:
        if digest not in self._leaving:
            return
        if outcome is Outcome.OK:
            self._counters.add("cookies_forgotten")
            self._settle(digest)
        elif outcome is Outcome.REFUSED:
            self._settle(digest)  # a node that is up cannot read it, and so no cookie has ever been remembered
        else:
            self._doubtful[digest] = None

    def _settle(self, digest: bytes) -> None:
        self._leaving.pop(digest, None)
        self._doubtful.pop(digest, None)

    # ---- time

    def on_tick(self) -> None:
        """State again what may be lost, and end the period when its time has come."""
        ledger = self._ledger
        if not ledger.serving():
            return
        for digest in list(self._doubtful):
            self._state(self._leaving[digest])
        cookies, now = ledger.tables.cookies, self._clock.now()
        if cookies.period != self._period or not len(cookies):
            self._period, self._since = cookies.period, now
        elif now - self._since >= PERIOD_S and ledger.tables.leader in ("", ledger.owner.name):
            self._since = now
            ledger.propose(EndPeriod(ledger.owner, cookies.period), _whatever)


def _held(cookie: BrowserCookie, identity: Identity) -> _Held:
    """What stands for an identity for as long as the browser keeps it, rounded up."""
    return _Held(digest_of(cookie.value), identity, math.ceil(cookie.lifetime_s / PERIOD_S) + 1)


def _binding_digest(digest: bytes, identity: Identity) -> bytes:
    return stable_digest((digest, identity))


def _whatever(outcome: Outcome) -> None:
    """Ignore the outcome of a proposal."""
