"""Authentication: by which method a client proves who it is, what is noted of it, and who has failed too often."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, Final

from wampha.auth.anonymous import METHOD as ANONYMOUS
from wampha.auth.anonymous import Anonymous
from wampha.auth.cookie import METHOD as COOKIE
from wampha.auth.cookie import CookieFirst, is_cookie_login
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, LoginRequest, RandomSource, Steps
from wampha.auth.throttle import rate_limit_key
from wampha.auth.tls import METHOD as TLS
from wampha.errors import LoginFailed, SessionRefused
from wampha.messages.model import NO_OPTIONS
from wampha.routing.access.auth_calls import AuthCalls
from wampha.routing.access.authorizer import Authorization
from wampha.routing.access.cookies import KnownCookies
from wampha.routing.access.internal_session import InternalSessions
from wampha.routing.access.login_limits import LoginLimits
from wampha.routing.access.permissions import Permissions, Rights
from wampha.routing.ports import Client, Ports, Workers
from wampha.routing.realm import Realm
from wampha.routing.realms import Realms
from wampha.routing.sessions.client_features import is_first_command_line
from wampha.routing.sessions.session import Session


class Authentication:
    """One per node."""

    def __init__(
        self,
        ports: Ports,
        *,
        workers: Workers,
        chance: RandomSource,
        internal_sessions: InternalSessions,
        cookies: KnownCookies,
        realms: Realms,
    ) -> None:
        self.workers: Final = workers
        self._chance: Final = chance
        self.questions: Final = AuthCalls(ports, internal_sessions)
        self._cookies: Final = cookies
        self._outbox: Final = ports.outbox
        self._waiting_s: Final = ports.limits.authenticator_timeout_s
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._audit: Final = ports.audit
        self._ids: Final = ports.ids
        self._realms: Final = realms
        self.limits: Final = LoginLimits(ports)
        self.failures: Final[dict[str, int]] = {}  # kind of method -> clients that could not prove who they are

    def begin(self, hello: Any, client: Client, listener_auth: ListenerAuth) -> tuple[LoginRequest, Steps]:
        """What HELLO claims, and the steps that prove it.

        Raises SessionRefused if there is no such realm, or no method fits.
        """
        try:
            return self._begin(hello, client, listener_auth)
        except SessionRefused as refused:
            self._tell_refused({"realm": hello.realm or "", "peer": client.describe(), "authid": hello.authid}, refused)
            raise

    def _begin(self, hello: Any, client: Client, listener_auth: ListenerAuth) -> tuple[LoginRequest, Steps]:
        cookie, realm = client.cookie(), hello.realm or ""
        if listener_auth.needs_realm(hello.authmethods):  # some methods find it themselves
            self._realms.check(realm)
        identity = self._cookies.identity(cookie, realm, listener_auth) if cookie is not None else None
        method = listener_auth.choose(hello.authmethods, identity is not None)
        proves = not isinstance(method, Anonymous)
        claim = LoginRequest(
            realm=realm,
            authid=hello.authid,
            authrole=hello.authrole,
            extra=hello.authextra or NO_OPTIONS,
            says_argon2id_13=proves and is_first_command_line(hello.roles),
            session=self._ids.session(),  # if it is somebody's, the log will say so (`SessionIdTaken`)
            peer=client.describe(),
            connection=client,
            certificate=client.certificate() if proves else None,
            edition=listener_auth.edition,
            method=_kind(method),
            cookie=cookie,
            identity=identity,
            account=_account(hello, realm, listener_auth) if proves else "",
        )
        return claim, method.steps(claim, self._chance)

    @staticmethod
    def origin(claim: LoginRequest) -> tuple[bytes | None, str]:
        """Return the identity and the address under which the client's failures count."""
        return None if claim.authid is None else _identity(claim), _address(claim)

    def permissions(self, realm: Realm, session: int, grant: Grant, client: Client) -> Rights:
        """What a session with this grant may do; raises SessionRefused if the realm has no such role.

        `client`: its connection, of which authorizers are told.
        """
        role = realm.permissions_of(grant.authrole)
        if role is None:
            raise SessionRefused("wamp.error.no_such_role", f"Realm {realm.name!r} has no role {grant.authrole!r}.")
        if isinstance(role, Permissions):
            return role
        return Authorization(
            authorizer=role,
            realm=realm.name,
            session=session,
            grant=grant,
            client=client,
            questions=self.questions,
            outbox=self._outbox,
            waiting_s=self._waiting_s,
            clock=self._clock,
            counters=self._counters,
            audit=self._audit,
        )

    def granted(self, claim: LoginRequest, grant: Grant, session: Session) -> None:
        """The client is in."""
        if claim.account:
            identity, address = self.origin(claim)
            if grant.authmethod in (ANONYMOUS, TLS):  # these do not check the name in HELLO
                identity = None
            self.limits.know(identity, address)
            self.limits.tell_proved(identity, address)
        fields = {"realm": session.realm, "session": claim.session, "authid": grant.authid, "authrole": grant.authrole}
        method = COOKIE if is_cookie_login(grant) else grant.authmethod
        self._audit.record("authenticated", {**_who(claim), **fields, "authmethod": method})

    def refused(self, claim: LoginRequest, refused: SessionRefused) -> None:
        """The client could not prove who it is."""
        if isinstance(refused, LoginFailed):
            self._counters.add("authentications_failed")
            self.failures[claim.method] = self.failures.get(claim.method, 0) + 1
        self._tell_refused({**_who(claim), "authid": claim.authid}, refused)

    def _tell_refused(self, fields: Mapping[str, Any], refused: SessionRefused) -> None:
        why = {"reason": refused.reason, "cause": refused.cause or str(refused)}
        self._audit.record("authentication_failed", {**fields, **why})


def _account(hello: Any, realm: str, listener_auth: ListenerAuth) -> str:
    """Return the name under which failures count.

    The realm is part of it only if that realm has its own authenticator. Otherwise a client could invent realms.
    """
    own = listener_auth.asks_about(hello.authmethods) and listener_auth.needs_realm(hello.authmethods)
    return f"{realm if own else ''} {hello.authid}"


def _who(claim: LoginRequest) -> dict[str, Any]:
    return {"realm": claim.realm, "peer": claim.peer}


def _kind(method: object) -> str:
    """What failures are counted under: of two methods the one that decides."""
    return type(method.other if isinstance(method, CookieFirst) else method).__name__.lower()


def _identity(claim: LoginRequest) -> bytes:
    """What stands for an account: names of strangers may be long, and are remembered for a while."""
    return hashlib.sha256(claim.account.encode(errors="surrogatepass")).digest()


def _address(claim: LoginRequest) -> str:
    """`claim.peer` is like `tcp4:192.0.2.1:50000 websocket json`."""
    place = claim.peer.partition(" ")[0]
    return rate_limit_key(place.partition(":")[2].rpartition(":")[0].strip("[]"))
