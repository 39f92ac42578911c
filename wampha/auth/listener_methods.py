"""Holds one listener's authentication methods, and picks the method for each HELLO."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Final

from wampha.auth import anonymous, cookie, ticket, tls
from wampha.auth.cookie import CookieFirst
from wampha.auth.digests import DigestMatcher
from wampha.auth.signed_tickets import SignedTickets
from wampha.auth.steps import Certificate, Method, Proved
from wampha.errors import LoginDenied, SessionRefused

NO_METHOD: Final = "wamp.error.no_matching_auth_method"
_DEFAULT_METHODS: Final = (anonymous.METHOD,)  # for a HELLO without `authmethods`


class ListenerAuth:
    """The authentication methods of one listener or path. A client uses the first of them that its HELLO lists."""

    resumes = True  # sessions from here can be resumed, if their realm allows it

    def __init__(
        self,
        methods: Mapping[str, Method],
        *,
        authenticators: Mapping[str, bytes] = MappingProxyType({}),
        sending: Iterable[str] = (),
        reasons: Mapping[str, str] = MappingProxyType({}),
        bridge_path: str | None = None,
    ) -> None:
        """`authenticators` maps each method that calls an authenticator to a hash of its procedure and realm.

        `sending` lists the methods that may put a client into another realm, even if the requested one does not exist.
        `reasons` maps our ABORT reasons to those that clients get instead. `bridge_path` is set for an HTTP bridge.
        """
        self._methods = dict(methods)
        self.authenticators = authenticators
        self._redirecting = frozenset(sending)
        self._reasons = reasons
        self.bridge_path = bridge_path
        self.version = 1  # incremented whenever the methods are replaced

    def replace(self, other: ListenerAuth) -> None:
        """Take over the methods of `other` after a reload. Logins in progress are rechecked before WELCOME."""
        self._methods = other._methods
        self.authenticators = other.authenticators
        self._redirecting = other._redirecting
        self._reasons = other._reasons
        self.version += 1

    @property
    def has_authenticator(self) -> bool:
        """True if any method calls an authenticator."""
        return bool(self.authenticators)

    @property
    def signed_tickets(self) -> SignedTickets | None:
        method = self._methods.get(ticket.METHOD)
        return method.signed if isinstance(method, ticket.Ticket) else None

    def on_silent(self) -> None:
        """Let the owner of a private listener restart its client, which has exceeded a procedure's `silence_s`."""

    def on_events_dropped(self, count: int) -> None:
        """Notify the owner of a private listener that `slow_clients` has dropped events for its client."""

    def admits_anybody_as(self, role: str) -> bool:
        """Return True if every client can get this role here, without credentials and without an authenticator."""
        method = self._methods.get(anonymous.METHOD)
        return isinstance(method, anonymous.Anonymous) and method.role == role

    def needs_realm(self, authmethods: Sequence[str] | None) -> bool:
        """Return True if the realm in HELLO must exist, because the client's method cannot choose another one."""
        return not self._redirecting or self._credential_method(authmethods) not in self._redirecting

    def realms_of(self, authmethods: Sequence[str], password: str) -> Sequence[str]:
        """Return the realms that a signed ticket names, if it would decide this login. The login verifies them."""
        method = self._methods.get(self._credential_method(authmethods))
        return method.signed.realms(password) if isinstance(method, ticket.Ticket) and method.signed else ()

    def asks_about(self, authmethods: Sequence[str] | None) -> bool:
        """Return True if the method that a client with these `authmethods` will use calls a dynamic authenticator.

        The same authid may then be a different user in each realm.
        """
        return self._credential_method(authmethods) in self.authenticators

    def _credential_method(self, authmethods: Sequence[str] | None) -> str:
        """Return the first of the client's `authmethods` that this listener accepts, or "" if there is none.

        Skip `cookie`, unless the listener accepts none of the client's other methods.
        """
        names = [name for name in authmethods or _DEFAULT_METHODS if name in self._methods]
        return next((name for name in names if name != cookie.METHOD), names[0] if names else "")

    def reason(self, refused: SessionRefused) -> str:
        """Return the reason URI to send in ABORT for a rejected login.

        With `reasons: crossbar`, WAMP's URIs become Crossbar.io's, except for those that an authenticator raised.
        """
        return refused.reason if isinstance(refused, LoginDenied) else self._reasons.get(refused.reason, refused.reason)

    def matching_digest(self, proved: Proved, realm: str, matches: DigestMatcher) -> bytes | None:
        """Recheck the earlier login `proved`: return its principal's current credential hash that `matches` accepts.

        Return None if the principal or its method was removed, or its role or credentials have changed.
        """
        method = self._methods.get(proved.method)
        digests = () if method is None else method.current_digests(proved.name, realm)
        return next(filter(matches, digests), None)

    def lacks_certificate(self, proved: Proved, certificate: Certificate | None) -> bool:
        """Return True if the earlier login was by certificate, and this is no valid one of the same user."""
        if certificate is None or certificate.refusal():
            return proved.method == tls.METHOD
        method = self._methods.get(proved.method)
        return isinstance(method, tls.Tls) and getattr(method.find(certificate)[0], "authid", None) != proved.name

    def choose(self, authmethods: Sequence[str] | None, recognised: bool = False) -> Method:
        """Return the first method in HELLO that this listener accepts. Raise SessionRefused if there is none.

        The `cookie` method is skipped unless the client's cookie is `recognised` as logged in. If `cookie` is chosen
        and the cookie is then rejected, the result falls back to the client's next method.
        """
        names = [
            name
            for name in authmethods or _DEFAULT_METHODS
            if name in self._methods and (recognised or name != cookie.METHOD)
        ]
        if names:
            method = self._methods[names[0]]
            return CookieFirst(method, self._methods[names[1]]) if names[0] == cookie.METHOD and names[1:] else method
        accepted = ", ".join(self._methods) or "none"
        raise SessionRefused(
            NO_METHOD,
            f"None of the authentication methods offered is accepted here (accepted: {accepted}).",
        )
