"""The methods by which one listener lets clients in."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, Protocol, TypeVar

from wampha.auth import anonymous, cookie, cryptosign, dynamic, scram, ticket, tls, wampcra
from wampha.auth.anonymous import Anonymous, Presented
from wampha.auth.cookie import Cookie, CookieFirst
from wampha.auth.cryptosign import Cryptosign, KeyHolder, KeyHolders
from wampha.auth.digests import DigestMatcher, stable_digest
from wampha.auth.dynamic import Dynamic
from wampha.auth.principals import Principal, Principals, PrincipalSource
from wampha.auth.scram import Scram, Verifier
from wampha.auth.steps import AUTHENTICATION_FAILED, LoginRequest, Proved, RandomSource, Steps
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.auth.tls import CertificateHolder, PresentedCertificate, Tls
from wampha.auth.wampcra import Salt, SecretHolder, WampCra
from wampha.errors import LoginDenied, SessionRefused

NO_METHOD: Final = "wamp.error.no_matching_auth_method"
_UNNAMED: Final = (anonymous.METHOD,)  # what a HELLO asks for that names no method
# What Crossbar says where the specification, and we, say something else.
_CROSSBAR_REASONS: Final = MappingProxyType(
    {AUTHENTICATION_FAILED: "wamp.error.not_authorized", NO_METHOD: "wamp.error.no_auth_method"}
)


class Method(Protocol):
    """One way to prove who one is."""

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """The steps for one client, which begin when the generator is first resumed."""

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """Those by one of which sessions of this principal go on, as the configuration is now."""


class ListenerAuth:
    """What a listener accepts; the client's order decides which method is used."""

    resumes = True  # whether sessions may outlive their connections, where the realm wants that

    def __init__(
        self,
        methods: Mapping[str, Method],
        *,
        authenticators: Mapping[str, bytes] = MappingProxyType({}),
        sending: Iterable[str] = (),
        reasons: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        """`authenticators`: for each method that asks an authenticator, a digest of its procedure and realm.

        `sending`: the methods that may send a client to another realm, even if the one it asks for does not exist.
        `reasons`: what clients are told in the place of our reasons for ABORT.
        """
        self._methods = dict(methods)
        self.authenticators = authenticators
        self._sending = frozenset(sending)
        self._reasons = reasons
        self.edition = 1  # another one with each `become`

    def become(self, other: ListenerAuth) -> None:
        """Whoever says HELLO from now on is let in as by the other one."""
        self._methods = other._methods
        self.authenticators, self._sending, self._reasons = other.authenticators, other._sending, other._reasons
        self.edition += 1

    @property
    def asks(self) -> bool:
        """Whether an authenticator is told of clients that come."""
        return bool(self.authenticators)

    def needs_realm(self, authmethods: Sequence[str] | None) -> bool:
        """Whether the realm that HELLO names must be there."""
        return not self._sending or self._proving(authmethods) not in self._sending

    def asks_about(self, authmethods: Sequence[str] | None) -> bool:
        """Whether an authenticator is asked, to whom one authid may be somebody else in each realm."""
        return self._proving(authmethods) in self.authenticators

    def _proving(self, authmethods: Sequence[str] | None) -> str:
        """The method by which a client has to prove something, if its cookie does not do."""
        names = [name for name in authmethods or _UNNAMED if name in self._methods]
        return next((name for name in names if name != cookie.METHOD), names[0] if names else "")

    def reason(self, refused: SessionRefused) -> str:
        """The URI of ABORT for this refusal."""
        return refused.reason if isinstance(refused, LoginDenied) else self._reasons.get(refused.reason, refused.reason)

    def matching_digest(self, proved: Proved, realm: str, same: DigestMatcher) -> bytes | None:
        """The standing that is the `same`, if whoever has proved this once would be let in again; else None."""
        method = self._methods.get(proved.method)
        present = () if method is None else method.standings(proved.name, realm)
        return next(filter(same, present), None)

    def choose(self, authmethods: Sequence[str] | None, recognised: bool = False) -> Method:
        """The first method of HELLO that is accepted here; raises SessionRefused if there is none.

        `recognised`: the client's cookie is known. Else the method `cookie` is passed over.
        """
        names = [
            name for name in authmethods or _UNNAMED if name in self._methods and (recognised or name != cookie.METHOD)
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
# Who comes by a cookie has come by one of these before: the others need none.
_REMEMBERED: Final = (Ticket, WampCra, Scram, Cryptosign)
_SECTIONS: Final = dict.fromkeys(scram.METHODS, "scram")  # method -> its section, if that has another name


def listener_auth(auth: Any, key: bytes) -> ListenerAuth:
    """The methods of a `config.authentication.Auth`; `key` is the decoy key."""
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
            {name: method.source for name, method in methods.items() if isinstance(method, _REMEMBERED)},
            tells_first=auth.cookie.authmethod == "first",
        )
    sections = {name: getattr(auth, _SECTIONS.get(name, name)) for name in methods if name != cookie.METHOD}
    authenticators = {
        name: stable_digest((section.authenticator, section.authenticator_realm))
        for name, section in sections.items()
        if section.type == dynamic.DYNAMIC
    }
    sending = {name for name, section in sections.items() if _sends(section)}
    return ListenerAuth(
        methods,
        authenticators=authenticators,
        sending={*sending, cookie.METHOD} if sending else (),
        reasons=_CROSSBAR_REASONS if auth.reasons == "crossbar" else {},
    )


def _sends(section: Any) -> bool:
    """Whether principals of a method may be at home in a realm for which they do not ask."""
    if section.type == dynamic.DYNAMIC:
        return section.authenticator_realm is not None  # else it is asked in the client's realm
    listed = getattr(section, section.LISTED)
    return isinstance(listed, Mapping) and any(each.realm is not None for each in listed.values())


def _ticket(given: Any, key: bytes) -> Method:
    holders = {name: _ticket_holder(each) for name, each in given.principals.items()}
    return Ticket(_source(given, Principals(holders, key, TicketHolder)))


def _wampcra(given: Any, key: bytes) -> Method:
    holders = {name: _secret_holder(each) for name, each in given.users.items()}
    return WampCra(_source(given, Principals(holders, key, SecretHolder)))


def _scram(given: Any, key: bytes) -> dict[str, Method]:
    verifiers = {name: _verifier(each) for name, each in given.principals.items()}
    source = _source(given, Principals(verifiers, key, Verifier))
    return {name: Scram(source, name) for name in scram.METHODS}


def _cryptosign(given: Any, key: bytes) -> Method:
    holders = {name: _key_holder(each) for name, each in given.principals.items()}
    return Cryptosign(_source(given, KeyHolders(holders, key)))


def _tls(given: Any) -> Method:
    if given.type == dynamic.DYNAMIC:
        return PresentedCertificate(Dynamic(given.authenticator, given.authenticator_realm, TicketHolder))
    return Tls(
        tuple(
            CertificateHolder(name, each.role, frozenset(each.fingerprints), each.realm)
            for name, each in given.principals.items()
        )
    )


def _source(method: Any, static: Principals[P]) -> PrincipalSource[P]:
    if method.type == dynamic.DYNAMIC:
        return Dynamic(method.authenticator, method.authenticator_realm, static.kind, static.key)
    return static


def _anonymous(given: Any) -> Method:
    if given.type == dynamic.DYNAMIC:
        return Presented(Dynamic(given.authenticator, given.authenticator_realm, TicketHolder))
    return Anonymous(given.role, given.authid)


def _ticket_holder(given: Any) -> TicketHolder:
    return TicketHolder(given.role, given.realm, given.ticket, given.ticket_hash)


def _secret_holder(given: Any) -> SecretHolder:
    salted = None if given.salt is None else Salt(given.salt, given.iterations, given.keylen)
    return SecretHolder(given.role, given.secret, given.realm, salted)


def _verifier(given: Any) -> Verifier:
    return Verifier(
        role=given.role,
        kdf=given.kdf,
        salt=scram.in_base64(given.salt),
        iterations=given.iterations,
        stored_key=bytes.fromhex(given.stored_key),
        server_key=bytes.fromhex(given.server_key),
        realm=given.realm,
        memory=given.memory,
    )


def _key_holder(given: Any) -> KeyHolder:
    return KeyHolder(given.role, tuple(map(bytes.fromhex, given.authorized_keys)), given.realm)
