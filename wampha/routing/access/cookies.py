"""Replicates login cookies through the cluster's log, and tracks which sessions a logout ends.

    WELCOME after a login with credentials                                        -> RememberCookie
    GOODBYE or kill with `wamp.close.logout`, or another user on the same cookie  -> ForgetCookie
    PERIOD_S has passed on the leader                                             -> EndPeriod

A logout is proposed again until it takes effect. A lost RememberCookie is harmless: the user just logs in again.

The table forgets a logout when it evicts the row. So a cookie is stored only once: at the first login on the connection
that issued it.

Two authenticators may use one name for different people. So a cookie that an authenticator approved gets a second row,
its *binding*, which names that authenticator.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from wampha.auth.cookie import digest_of, is_cookie_login
from wampha.auth.digests import evidence, expiry_of, has_expired, stable_digest, with_expiry
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.signed_tickets import PROVIDER as SIGNED
from wampha.auth.steps import BrowserCookie, Grant, LoginRequest
from wampha.auth.ticket import METHOD as TICKET
from wampha.routing.ports import Ports
from wampha.routing.rules.named_permissions import AuthidPermissions
from wampha.routing.sessions.session import Session, audit_fields
from wampha.state.commands import EndPeriod, ForgetCookie, Identity, Outcome, RememberCookie
from wampha.state.cookie_table import BINDING, PERIOD_S


class _CookieLogin(NamedTuple):
    """A cookie's hash, its user, and its lifetime in units of `PERIOD_S`."""

    digest: bytes
    identity: Identity
    periods: int


class KnownCookies:
    """A node's view of the cluster's login cookies, and its sessions for each cookie."""

    def __init__(self, ports: Ports, listener_auths: Sequence[ListenerAuth]) -> None:
        self._listener_auths: Final = listener_auths
        self._ledger: Final = ports.ledger
        self._cookies_max: Final = ports.limits.cookies_max
        self._stores: Final = ports.stores
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self._audit: Final = ports.audit
        self._by_session: Final[dict[int, _CookieLogin]] = {}  # key: the id of a local session
        self._sessions: Final[dict[bytes, dict[int, Session]]] = {}  # cookie digest -> local sessions by id
        self._pending_logouts: Final[dict[bytes, _CookieLogin]] = {}  # by digest, oldest first
        self._retry_logouts: Final[dict[bytes, None]] = {}  # pending logouts with an unknown outcome
        self._period = -1  # the cookie table's period at the last tick
        self._period_start = 0.0  # when this node first saw that period

    def identity(self, cookie: BrowserCookie | None, realm: str, listener_auth: ListenerAuth) -> Identity | None:
        """Return the user of a cookie, if it is valid in this realm and at this listener or path."""
        if cookie is None:
            return None
        digest = digest_of(cookie.value)
        identity = self._unexpired(digest)
        if identity is None or identity.realm != realm:
            return None
        return identity if self._same_authenticator(digest, identity, listener_auth) else None

    def _unexpired(self, digest: bytes) -> Identity | None:
        """Return a cookie's user, unless the login has expired. The row stays, so that a logout still works."""
        identity = self._ledger.tables.cookies.identity(digest)
        return None if identity is None or has_expired(expiry_of(identity.proof), self._clock.wall_ms) else identity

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
        """Return True if a user has logged in with this cookie, and it is neither expired nor logged out.

        A URL path that allows cookie logins replaces any other cookie with a new one, to prevent session fixation.
        """
        return self._unexpired(digest_of(cookie)) is not None

    def on_login(self, session: Session, request: LoginRequest, grant: Grant, listener_auth: ListenerAuth) -> None:
        """Link a new session to its browser's cookie, so that a logout with that cookie ends the session.

        Store the cookie in the cluster if it is new. If it belongs to another user, or its user's settings have
        changed, invalidate it and link nothing. Ignore a cookie that is logged out or belongs to another realm.
        """
        assert request.cookie is not None, "the client has a cookie"
        if is_cookie_login(grant):
            assert request.identity is not None, "a cookie login has an identity"
            self._link(session, _cookie_login(request.cookie, request.identity))
        elif grant.credential_digest:
            name = grant.authid if grant.authprovider == SIGNED else request.authid or grant.authid
            proof = evidence(request.cookie.value, grant.credential_digest, grant.expires_ms)
            identity = Identity(request.realm, name, grant.authmethod, proof)
            is_new = request.cookie.is_new
            request.cookie.is_new = False
            if isinstance(session.permissions.fixed, AuthidPermissions):
                # An authenticator may trust the cookie's name later, so the client must not have chosen it.
                is_new = is_new and grant.verified and name == grant.authid
            self._on_credentials(session, _cookie_login(request.cookie, identity), listener_auth, is_new)

    def _on_credentials(self, session: Session, login: _CookieLogin, listener_auth: ListenerAuth, is_new: bool) -> None:
        known = self._ledger.tables.cookies.get(login.digest)
        identity = login.identity
        if known is None:
            self._link(session, login)
            if is_new:
                self._remember(login, listener_auth.authenticators.get(identity.authmethod))
        elif known.void or known.identity.realm != identity.realm:
            return
        elif _is_same_user(known.identity, identity) and self._same_authenticator(
            login.digest, known.identity, listener_auth
        ):
            self._link(session, login)  # the same user logged in again, and may log out from this session too
        else:
            # Another user, or a changed principal: invalidate the cookie.
            self._forget(_CookieLogin(login.digest, known.identity, login.periods))

    def _remember(self, login: _CookieLogin, authenticator: bytes | None) -> None:
        ledger = self._ledger
        identity = login.identity
        rows_max = self._rows_max()
        cookies = ledger.tables.cookies
        drops_binding = len(cookies) >= rows_max and cookies.oldest().identity.realm.startswith(BINDING)
        if authenticator is not None:  # the binding comes first and expires last
            rows_max += 1
            binding = Identity(BINDING + identity.realm, identity.name, identity.authmethod, authenticator)
            digest = _binding_digest(login.digest, identity)
            ledger.propose(RememberCookie(ledger.incarnation, digest, binding, login.periods + 1, rows_max), _ignore)
        if drops_binding:
            rows_max -= 1  # also evict that binding's cookie
        ledger.propose(
            RememberCookie(ledger.incarnation, login.digest, identity, login.periods, rows_max), self._remembered
        )

    def _rows_max(self) -> int:
        """Return the cookie table's row limit: the cookie limit, plus the rows that name a cookie's authenticator."""
        cookies = self._ledger.tables.cookies
        cookies_max = self._stores.limits.cookies_max
        rows_max = cookies_max + min(cookies.bindings, cookies_max)
        if self._stores.unknown and len(cookies) > rows_max:  # that node may have a higher limit
            return 2 * len(cookies)
        return rows_max

    def _remembered(self, outcome: Outcome) -> None:
        if outcome is Outcome.OK:
            self._counters.add("cookies_remembered")

    def _link(self, session: Session, login: _CookieLogin) -> None:
        self._by_session[session.id] = login
        self._sessions.setdefault(login.digest, {})[session.id] = session

    def digest(self, session: Session) -> bytes:
        """Return the hash of the cookie whose logout ends this session, or b"" if the session has no cookie."""
        login = self._by_session.get(session.id)
        return b"" if login is None else login.digest

    def is_logged_out(self, digest: bytes, *, if_unknown: bool = False) -> bool:
        known = self._ledger.tables.cookies.get(digest)
        return if_unknown if known is None else known.void

    def logged_out(self) -> list[bytes]:
        """Return the hashes of cookies that are logged out and still have sessions on this node."""
        return list(filter(self.is_logged_out, self._sessions))

    def on_migration(self, session: Session, digest: bytes) -> None:
        """Link a session from another node to its login cookie. `digest` is the cookie's hash from the resume token."""
        cookies = self._ledger.tables.cookies
        known = cookies.get(digest)
        if known is not None:
            self._link(session, _CookieLogin(digest, known.identity, known.ends - cookies.period + 1))
        elif digest:  # the cookie has expired, but a logout still ends its sessions
            self._link(session, _CookieLogin(digest, Identity(session.realm, session.authid, "", b""), 2))

    def on_resume(self, session: Session, cookie: BrowserCookie | None) -> None:
        """Link a resumed session to its new connection's login cookie, so that a logout ends the session.

        Do so only if the session has no cookie yet, and the cookie was issued for the session's realm or to its user.
        """
        if cookie is None or session.id in self._by_session:
            return
        identity = self._ledger.tables.cookies.identity(digest_of(cookie.value))
        proved = session.grant.proved
        # The session may have joined another realm than the one in its HELLO.
        if identity is not None and (
            identity.realm == session.realm
            or (proved is not None and (proved.method, proved.name) == (identity.authmethod, identity.name))
        ):
            self._link(session, _cookie_login(cookie, identity))

    def on_leave(self, session: Session) -> None:
        """Unlink a session that has ended or moved to another node. Its cookie stays valid."""
        login = self._by_session.pop(session.id, None)
        if login is None:
            return
        sessions = self._sessions[login.digest]
        del sessions[session.id]
        if not sessions:
            del self._sessions[login.digest]

    def log_out(self, session: Session) -> None:
        """Invalidate, in the whole cluster, the cookie of a session that is about to end. Do nothing if it has none."""
        login = self._by_session.get(session.id)
        if login is not None:
            self._audit.record("logged_out", audit_fields(session))
            self._forget(login)

    def log_out_users(self, realm: str, users: Collection[tuple[str, str]]) -> None:
        """Invalidate these users' cookies in the whole cluster. Each user is a pair (authmethod, name).

        Cookies that were issued for another realm than `realm` stay valid.
        """
        cookies = self._ledger.tables.cookies
        for cookie in list(cookies):
            identity = cookie.identity
            if not cookie.void and identity.realm in (realm, "") and (identity.authmethod, identity.name) in users:
                self._forget(_CookieLogin(cookie.digest, identity, cookie.ends - cookies.period + 1))

    def sessions_of(self, digest: bytes) -> list[Session]:
        """Return this node's sessions that are linked to the cookie."""
        return list(self._sessions.get(digest, {}).values())

    # ---- logouts

    def _forget(self, login: _CookieLogin) -> None:
        if len(self._pending_logouts) >= self._cookies_max and login.digest not in self._pending_logouts:
            self._counters.add("cookies_crowded_out")
            self._drop_logout(next(iter(self._pending_logouts)))
        self._pending_logouts[login.digest] = login
        self._propose_logout(login)

    def _propose_logout(self, login: _CookieLogin) -> None:
        self._retry_logouts.pop(login.digest, None)
        forget = ForgetCookie(self._ledger.incarnation, login.digest, login.identity, login.periods, self._rows_max())
        self._ledger.propose(forget, partial(self._forgotten, login.digest))

    def _forgotten(self, digest: bytes, outcome: Outcome) -> None:
        if digest not in self._pending_logouts:
            return
        if outcome is Outcome.OK:
            self._counters.add("cookies_forgotten")
            self._drop_logout(digest)
        elif outcome is Outcome.REFUSED:
            self._drop_logout(digest)
        else:
            self._retry_logouts[digest] = None

    def _drop_logout(self, digest: bytes) -> None:
        self._pending_logouts.pop(digest, None)
        self._retry_logouts.pop(digest, None)

    # ---- time

    def ticked(self) -> None:
        """Propose the logouts with an unknown outcome to the cluster again, and make old cookies expire.

        Cookie lifetimes count in periods of `PERIOD_S`. Only the leader proposes the end of each period.
        """
        ledger = self._ledger
        if not ledger.serving():
            return
        for digest in list(self._retry_logouts):
            self._propose_logout(self._pending_logouts[digest])
        cookies = ledger.tables.cookies
        now = self._clock.now()
        if cookies.period != self._period or not len(cookies):
            self._period = cookies.period
            self._period_start = now
        elif now - self._period_start >= PERIOD_S and ledger.tables.leader in ("", ledger.incarnation.name):
            self._period_start = now
            ledger.propose(EndPeriod(ledger.incarnation, cookies.period), _ignore)


def _cookie_login(cookie: BrowserCookie, identity: Identity) -> _CookieLogin:
    """Build a cookie's record. Its lifetime is Max-Age, rounded up to whole periods, plus the current period."""
    return _CookieLogin(digest_of(cookie.value), identity, math.ceil(cookie.lifetime_s / PERIOD_S) + 1)


def _is_same_user(known: Identity, new: Identity) -> bool:
    """Return True if two logins differ at most in their expiry."""
    return known == msgspec.structs.replace(new, proof=with_expiry(new.proof, expiry_of(known.proof)))


def _binding_digest(digest: bytes, identity: Identity) -> bytes:
    return stable_digest((digest, identity))


def _ignore(outcome: Outcome) -> None:
    """Ignore the outcome of a proposal."""
