"""Builds one listener's authentication methods from the configuration, and picks the method for each HELLO."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, TypeVar

from wampha.auth import anonymous, cookie, cryptosign, dynamic, scram, ticket, tls, wampcra
from wampha.auth.anonymous import Anonymous, Presented
from wampha.auth.cookie import Cookie, CookieFirst
from wampha.auth.cryptosign import Cryptosign, KeyHolder, KeyHolders
from wampha.auth.digests import DigestMatcher, stable_digest
from wampha.auth.dynamic import Dynamic
from wampha.auth.principals import Principal, Principals, PrincipalSource
from wampha.auth.scram import Scram, Verifier
from wampha.auth.steps import AUTHENTICATION_FAILED, Method, Proved
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.auth.tls import CertificateHolder, PresentedCertificate, Tls
from wampha.auth.wampcra import Salt, SecretHolder, WampCra
from wampha.errors import LoginDenied, SessionRefused

NO_METHOD: Final = "wamp.error.no_matching_auth_method"
_DEFAULT_METHODS: Final = (anonymous.METHOD,)  # for a HELLO without `authmethods`
# Crossbar.io's ABORT reasons, where they differ from the specification's.
_CROSSBAR_REASONS: Final = MappingProxyType(
    {AUTHENTICATION_FAILED: "wamp.error.not_authorized", NO_METHOD: "wamp.error.no_auth_method"}
)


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
    ) -> None:
        """`authenticators` maps each method that calls an authenticator to a hash of its procedure and realm.

        `sending` lists the methods that may put a client into another realm, even if the requested one does not exist.
        `reasons` maps our ABORT reasons to those that clients get instead.
        """
        self._methods = dict(methods)
        self.authenticators = authenticators
        self._redirecting = frozenset(sending)
        self._reasons = reasons
        self.edition = 1  # incremented whenever the methods are replaced

    def replace(self, other: ListenerAuth) -> None:
        """Take over the methods of `other` after a reload. Logins in progress are rechecked before WELCOME."""
        self._methods = other._methods
        self.authenticators, self._redirecting, self._reasons = other.authenticators, other._redirecting, other._reasons
        self.edition += 1

    @property
    def has_authenticator(self) -> bool:
        """True if any method calls an authenticator."""
        return bool(self.authenticators)

    def needs_realm(self, authmethods: Sequence[str] | None) -> bool:
        """Return True if the realm in HELLO must exist, because the client's method cannot choose another one."""
        return not self._redirecting or self._credential_method(authmethods) not in self._redirecting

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


# ---- from the configuration

P = TypeVar("P", bound=Principal)
# Only logins with these methods are remembered in a cookie; the other methods need none.
_COOKIE_METHODS: Final = (Ticket, WampCra, Scram, Cryptosign)
_SECTIONS: Final = dict.fromkeys(scram.METHODS, "scram")  # method -> its configuration section, where the names differ


def listener_auth(auth: Any, key: bytes) -> ListenerAuth:
    """Build a listener's methods from its `auth` settings. `key` is the secret behind challenges for unknown names."""
    methods: dict[str, Method] = {}
    if auth.anonymous:
        methods[anonymous.METHOD] = _anonymous(auth.anonymous)
    if auth.ticket:
        methods[ticket.METHOD] = _ticket(auth.ticket, key)
    if auth.wampcra:
        methods[wampcra.METHOD] = _wampcra(auth.wampcra, key)
    if auth.scram:
        methods |= _scram(auth.scram, key)
    if auth.cryptosign:
        methods[cryptosign.METHOD] = _cryptosign(auth.cryptosign, key)
    if auth.tls:
        methods[tls.METHOD] = _tls(auth.tls)
    if auth.cookie and auth.cookie.login:
        methods[cookie.METHOD] = Cookie(
            {name: method.source for name, method in methods.items() if isinstance(method, _COOKIE_METHODS)},
            reports_first_method=auth.cookie.authmethod == "first",
        )
    sections = {name: getattr(auth, _SECTIONS.get(name, name)) for name in methods if name != cookie.METHOD}
    authenticators = {
        name: stable_digest((section.authenticator, section.authenticator_realm))
        for name, section in sections.items()
        if section.type == dynamic.DYNAMIC
    }
    sending = {name for name, section in sections.items() if _may_redirect(section)}
    return ListenerAuth(
        methods,
        authenticators=authenticators,
        sending={*sending, cookie.METHOD} if sending else (),
        reasons=_CROSSBAR_REASONS if auth.reasons == "crossbar" else {},
    )


def _may_redirect(section: Any) -> bool:
    """Return True if the method may put a client into a realm other than the one in its HELLO."""
    if section.type == dynamic.DYNAMIC:
        return section.authenticator_realm is not None  # otherwise the authenticator is called in the client's realm
    listed = getattr(section, section.LISTED)
    return isinstance(listed, Mapping) and any(each.realm is not None for each in listed.values())


def _ticket(section: Any, key: bytes) -> Method:
    holders = {name: _ticket_holder(each) for name, each in section.principals.items()}
    return Ticket(_source(section, Principals(holders, key, TicketHolder)))


def _wampcra(section: Any, key: bytes) -> Method:
    holders = {name: _secret_holder(each) for name, each in section.users.items()}
    return WampCra(_source(section, Principals(holders, key, SecretHolder)))


def _scram(section: Any, key: bytes) -> dict[str, Method]:
    verifiers = {name: _verifier(each) for name, each in section.principals.items()}
    source = _source(section, Principals(verifiers, key, Verifier))
    return {name: Scram(source, name) for name in scram.METHODS}


def _cryptosign(section: Any, key: bytes) -> Method:
    holders = {name: _key_holder(each) for name, each in section.principals.items()}
    return Cryptosign(_source(section, KeyHolders(holders, key)))


def _tls(section: Any) -> Method:
    if section.type == dynamic.DYNAMIC:
        return PresentedCertificate(Dynamic(section.authenticator, section.authenticator_realm, TicketHolder))
    return Tls(
        tuple(
            CertificateHolder(name, each.role, frozenset(each.fingerprints), each.realm)
            for name, each in section.principals.items()
        )
    )


def _source(method: Any, static: Principals[P]) -> PrincipalSource[P]:
    if method.type == dynamic.DYNAMIC:
        return Dynamic(method.authenticator, method.authenticator_realm, static.kind, static.key)
    return static


def _anonymous(section: Any) -> Method:
    if section.type == dynamic.DYNAMIC:
        return Presented(Dynamic(section.authenticator, section.authenticator_realm, TicketHolder))
    return Anonymous(section.role, section.authid)


def _ticket_holder(section: Any) -> TicketHolder:
    return TicketHolder(section.role, section.realm, section.ticket, section.ticket_hash)


def _secret_holder(section: Any) -> SecretHolder:
    salted = None if section.salt is None else Salt(section.salt, section.iterations, section.keylen)
    return SecretHolder(section.role, section.secret, section.realm, salted)


def _verifier(section: Any) -> Verifier:
    return Verifier(
        role=section.role,
        kdf=section.kdf,
        salt=scram.in_base64(section.salt),
        iterations=section.iterations,
        stored_key=bytes.fromhex(section.stored_key),
        server_key=bytes.fromhex(section.server_key),
        realm=section.realm,
        memory=section.memory,
    )


def _key_holder(section: Any) -> KeyHolder:
    return KeyHolder(section.role, tuple(map(bytes.fromhex, section.authorized_keys)), section.realm)
