"""Authentication: by which method a client proves who it is, what is noted of it, and who has failed too often."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from typing import Any, Final

from wampha.auth.anonymous import METHOD as ANONYMOUS
from wampha.auth.anonymous import Anonymous
from wampha.auth.cookie import METHOD as COOKIE
from wampha.auth.cookie import CookieFirst, came_by_cookie
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Authenticate, Grant, LoginRequest, RandomSource, Steps
from wampha.auth.throttle import Known, Throttle, household
from wampha.errors import LoginDenied, LoginFailed, SessionRefused, SessionUnavailable, Unavailable
from wampha.messages.model import NO_OPTIONS
from wampha.routing.access.authority_questions import AuthorityQuestions
from wampha.routing.access.authorizer import Authorization
from wampha.routing.access.cookies import KnownCookies
from wampha.routing.access.internal_session import InternalSessions
from wampha.routing.access.permissions import Permissions, Rights
from wampha.routing.ports import Client, Ports, Workers
from wampha.routing.realm import Realm
from wampha.routing.realms import Realms
from wampha.routing.sessions.client_features import is_first_command_line
from wampha.routing.sessions.session import Session

_IDENTITY_PER_MINUTE: Final = 10  # failures that are forgiven
_ADDRESS_PER_MINUTE: Final = 60
_FORGET_S: Final = 60.0  # how often buckets that are full again are dropped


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
        self.questions: Final = AuthorityQuestions(ports, internal_sessions)
        self._cookies: Final = cookies
        self._outbox: Final = ports.outbox
        self._waiting_s: Final = ports.limits.authenticator_timeout_s
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._audit: Final = ports.audit
        self._ids: Final = ports.ids
        self._realms: Final = realms
        self._identities: Final = Throttle(burst=ports.limits.identity_failures_max, per_minute=_IDENTITY_PER_MINUTE)
        self._addresses: Final = Throttle(burst=ports.limits.address_failures_max, per_minute=_ADDRESS_PER_MINUTE)
        self._known: Final = Known()  # (address, identity)
        self._forgotten_at = ports.clock.now()
        # Told of each failure: by whose name, if it had one, and from which address.
        self.failed: Callable[[bytes | None, str], None] = lambda identity, address: None
        # Told of each name that has come in from an address from which it was not known.
        self.proved: Callable[[bytes, str], None] = lambda identity, address: None
        self.failures: Final[dict[str, int]] = {}  # kind of method -> clients that could not prove who they are

    def begin(self, hello: Any, client: Client, listener_auth: ListenerAuth) -> tuple[LoginRequest, Steps]:
        """What HELLO claims, and the steps that prove it.

        Raises SessionRefused if there is no such realm, no method fits, or too many attempts by that name or from that
        address have failed.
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
            transport=client.connection_details,
            certificate=client.certificate() if proves else None,
            edition=listener_auth.edition,
            method=_kind(method),
            channel_data=client.channel_data,
            cookie=cookie,
            identity=identity,
            account=self._account(hello, realm, listener_auth) if proves else "",
        )
        steps = method.steps(claim, self._chance)
        if not proves:
            return claim, steps
        self._check_failures(claim)
        return claim, self._throttled(steps, claim)

    def _account(self, hello: Any, realm: str, listener_auth: ListenerAuth) -> str:
        """Whose failures are counted; a realm that is not there does not count, or who guesses would name another."""
        named = realm if listener_auth.asks_about(hello.authmethods) and self._realms.has(realm) else ""
        return f"{named} {hello.authid}"

    def _throttled(self, steps: Steps, claim: LoginRequest) -> Steps:
        """The same steps, but an answer is not looked at if too many have failed since the challenge.

        Else whoever has a thousand challenges at a time could guess a thousand times.
        """
        try:
            answer = yield next(steps)
            while True:
                if isinstance(answer, Authenticate):
                    self._check_failures(claim)
                answer = yield steps.send(answer)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        finally:
            steps.close()

    def _check_failures(self, claim: LoginRequest) -> None:
        now = self._clock.now()
        wait_s = self._addresses.wait_s(_address(claim), now, known=self._knows(claim))
        if claim.authid is not None:
            wait_s = max(wait_s, self._identities.wait_s(_identity(claim), now))
        if wait_s:
            self._counters.add("authentications_throttled")
            # Not for good: it may be somebody else who has failed, under this name or behind the same proxy.
            raise SessionUnavailable(Unavailable.uri, f"Too many attempts have failed; try again in {wait_s} s.")

    def _knows(self, claim: LoginRequest) -> bool:
        return (_address(claim), _identity(claim)) in self._known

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
        if claim.authid is not None and grant.authmethod != ANONYMOUS:
            if not self._knows(claim):
                self.proved(_identity(claim), _address(claim))
            self.know(_identity(claim), _address(claim))
        fields = {"realm": session.realm, "session": claim.session, "authid": grant.authid, "authrole": grant.authrole}
        method = COOKIE if came_by_cookie(grant) else grant.authmethod
        self._audit("authenticated", {**_who(claim), **fields, "authmethod": method})

    def know(self, identity: bytes, address: str) -> None:
        """Somebody has proved this identity from there, here or at another worker of this node."""
        self._known.add((address, identity))

    def refused(self, claim: LoginRequest, refused: SessionRefused) -> None:
        """The client could not prove who it is."""
        if isinstance(refused, LoginFailed):
            self._counters.add("authentications_failed")
            self.failures[claim.method] = self.failures.get(claim.method, 0) + 1
            if claim.authid is not None or not isinstance(refused, LoginDenied):
                self._count(claim)
        self._tell_refused({**_who(claim), "authid": claim.authid}, refused)

    def _count(self, claim: LoginRequest) -> None:
        """It may have been a guess; not if it names nobody, and an authenticator tells it to log in first."""
        identity, address = None if claim.authid is None else _identity(claim), _address(claim)
        self.count(identity, address)
        self.failed(identity, address)

    def count(self, identity: bytes | None, address: str) -> None:
        """An attempt has failed, here or at another worker of this node."""
        now = self._clock.now()
        if identity is not None:
            self._identities.failed(identity, now)
        self._addresses.failed(address, now, known=(address, identity) in self._known)
        self._forget(now)

    def _tell_refused(self, fields: Mapping[str, Any], refused: SessionRefused) -> None:
        why = {"reason": refused.reason, "cause": refused.cause or str(refused)}
        self._audit("authentication_failed", {**fields, **why})

    def _forget(self, now: float) -> None:
        if now - self._forgotten_at >= _FORGET_S:
            self._forgotten_at = now
            self._identities.forget(now)
            self._addresses.forget(now)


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
    return household(place.partition(":")[2].rpartition(":")[0].strip("[]"))
