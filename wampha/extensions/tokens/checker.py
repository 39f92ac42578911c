"""Decide a login with a token: find its issuer, wait for its key if necessary, and return the grant."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

import attrs

from wampha.auth.principals import ROUTER_AUTHID
from wampha.auth.signed_tickets import PROVIDER
from wampha.auth.steps import CallProcedure, Grant, Proved, Step, Steps, login_unavailable
from wampha.auth.ticket import METHOD as TICKET
from wampha.config.schema import Settings
from wampha.config.tokens import TokenIssuer, listed
from wampha.config.yaml_document import PathInFile
from wampha.errors import SessionRefused
from wampha.extensions.tokens.issuer import Issuer, time_of
from wampha.extensions.tokens.keys import Key, is_for_secret, read_keys, secret_keys
from wampha.extensions.tokens.token import Token, looks_like_token, parse, refused, shown
from wampha.system.logger import Logger

WAIT_PREFIX: Final = "wampha.tokens.keys."  # with an issuer's name, a local procedure that answers when its keys change
_KEY_WAITS_MAX: Final = 2  # one for the other nodes' answer, and one for the provider's
_log: Final = Logger(namespace="wampha.tokens")


class Keys(Protocol):
    """The keys of one issuer."""

    @property
    def current(self) -> Sequence[Key]: ...

    def refresh(self) -> bool:
        """Start to look for newer keys, unless that was just done. Return True while a search is running."""

    def doubt(self, age_s: float) -> str | None:
        """Return why a key that the issuer already used `age_s` seconds ago may be missing, or None if it cannot be."""


@attrs.frozen(repr=False)
class FixedKeys:
    """Keys that never change, such as those in the configuration."""

    current: Sequence[Key]

    @classmethod
    def of(cls, section: TokenIssuer) -> FixedKeys:
        """Read the section's secrets or public keys. Raises KeysUnusable."""
        return cls(read_keys(section.public_keys) if section.public_keys else secret_keys(listed(section.secret)))

    def refresh(self) -> bool:
        return False

    def doubt(self, age_s: float) -> str | None:
        return None


class TokenChecker:
    """Checks tokens against one configuration (`auth.signed_tickets.Checker`)."""

    is_signed = staticmethod(looks_like_token)

    def __init__(self, settings: Settings, keys: Mapping[str, Keys], wall_ms: Callable[[], int]) -> None:
        """`settings` are those of the whole node. `keys` has an entry for each name in their section `tokens`."""
        self._issuers: Final = {name: Issuer(section) for name, section in settings.tokens.items()}
        self._keys: Final = keys
        self._warned: Final[set[str]] = set()  # the issuers whose short secret the log has reported
        self._wall_ms: Final = wall_ms
        self._reserved: Final = frozenset(_configured_names(settings))
        self._prefixes: Final = sorted({each.authid_prefix for each in settings.tokens.values()}, key=len, reverse=True)

    def preview(self, settings: Settings) -> TokenChecker:
        return TokenChecker(settings, {}, self._wall_ms)

    def admits_like(self, other: TokenChecker) -> bool:
        """Return True if every login that `other` granted is valid here too, and the reverse."""
        roles = [{name: issuer.roles for name, issuer in each._issuers.items()} for each in (self, other)]
        return roles[0] == roles[1] and self._reserved == other._reserved

    def roles(self, issuers: Sequence[str], authid: str, realm: str) -> Mapping[bytes, str]:
        found: dict[bytes, str] = {}
        for issuer in filter(None, map(self._issuers.get, issuers)):
            if self._name_problem(issuer, authid) is None:
                found |= issuer.roles
        return found

    def fingerprints(self, issuers: Sequence[str], digest: bytes) -> tuple[bytes, ...]:
        return tuple(key.fingerprint for keys in self._keys_for(issuers, digest) for key in keys.current)

    def refresh_keys(self, issuers: Sequence[str], digest: bytes) -> bool:
        return any(keys.refresh() for keys in self._keys_for(issuers, digest))

    def _keys_for(self, issuers: Sequence[str], digest: bytes) -> Iterator[Keys]:
        for name, issuer in self._issuers.items():
            if name in issuers and digest in issuer.roles:
                yield self._keys[name]

    def steps(self, issuers: Sequence[str], ticket: str, realm: str) -> Steps:
        token = parse(ticket)
        name, audience = self.issuer_of(issuers, token)
        issuer = self._issuers[name]
        issuer.check_header(token)
        issuer.check_kind(token)
        key = issuer.signing_key(self._keys[name].current, token)
        if key is None:
            issuer.expires_ms(token, self._wall_ms())  # an expired token's key may be retired; don't look for it
            key = yield from self._await_key(name, token)
        expires_ms = issuer.expires_ms(token, self._wall_ms())
        authid = issuer.authid(token)
        if problem := self._name_problem(issuer, authid):
            raise refused(f"claims the name {shown(authid)}, which {problem}")
        issuer.check_claims(token, realm)
        digest = issuer.digest(token, audience)
        self._warn_of_short_secret(name, token.algorithm)
        proved = Proved(TICKET, authid, digest, expires_ms)
        return Grant(
            authid,
            issuer.roles[digest],
            TICKET,
            PROVIDER,
            credential_digest=digest,
            proved=proved,
            verified=True,
            signing_keys=(key.fingerprint,),
        )

    def realms(self, issuers: Sequence[str], ticket: str) -> Sequence[str]:
        try:
            token = parse(ticket)
            return self._issuers[self.issuer_of(issuers, token)[0]].realms(token)
        except SessionRefused:
            return ()

    def _warn_of_short_secret(self, name: str, algorithm: str) -> None:
        """Warn once if a secret is shorter than the algorithm's hash. Only a token shows which algorithm is in use."""
        if is_for_secret(algorithm) and name not in self._warned:
            needed = int(algorithm.removeprefix("HS")) // 8  # RFC 7518, section 3.2
            if all(len(key.material) < needed for key in self._keys[name].current):
                self._warned.add(name)
                message = "tokens.{name}.secret is too short for {algorithm}; use {needed} characters, or HS256"
                _log.warn(message, name=name, algorithm=algorithm, needed=needed)

    def issuer_of(self, names: Sequence[str], token: Token) -> tuple[str, str]:
        """Return the first of `names` whose issuer and audience the token has, and that audience."""
        claimed = token.claims.get("iss")
        known = {name: self._issuers[name] for name in names if name in self._issuers}
        matching = {name: issuer for name, issuer in known.items() if claimed in issuer.names}
        if not matching:
            accepted = [issuer.names[0] for issuer in known.values()]
            raise refused(f"has the issuer {shown(claimed)}; accepted here: {shown(accepted)}")
        for name, issuer in matching.items():
            if (audience := issuer.audience(token)) is not None:
                return name, audience
        sections = [issuer.section for issuer in matching.values()]
        found = token.claim(listed(sections[0].audience_claim))
        accepted = [each for section in sections for each in listed(section.audience)]
        raise refused(f"has the audience {shown(found)}; accepted here: {shown(accepted)}")

    def _await_key(self, name: str, token: Token) -> Generator[Step, Any, Key]:
        """Wait until the issuer's keys verify the token. Refuse it for good only if its key surely does not exist."""
        issuer = self._issuers[name]
        keys = self._keys[name]
        arrived_ms = self._wall_ms()
        for _ in range(_KEY_WAITS_MAX):
            if not keys.refresh():
                break
            result = yield CallProcedure("", WAIT_PREFIX + name, ())
            if result.error is not None:
                raise login_unavailable(f"too many logins wait for the keys of tokens.{name}")
            if key := issuer.signing_key(keys.current, token):
                return key
        issued_s = time_of(token, "iat")
        existed_ms = arrived_ms if issued_s is None else min(arrived_ms, (issued_s + issuer.section.leeway_s) * 1000)
        unknown = f"is signed with an unknown key (kid {shown(token.header.get('kid'))})"
        if doubt := keys.doubt((self._wall_ms() - existed_ms) / 1000):
            raise login_unavailable(f"the token {unknown}, and {doubt}")
        raise refused(unknown)

    def _name_problem(self, issuer: Issuer, authid: str) -> str | None:
        """Return why the issuer cannot give this authid, or None. A name belongs to the longest prefix that it has."""
        if authid in self._reserved:
            return "belongs to the router, or to a principal, component or operator in the configuration"
        prefix = next((each for each in self._prefixes if authid.startswith(each)), None)
        return None if prefix == issuer.section.authid_prefix else "has the authid_prefix of another issuer"


def issuer_lists(settings: Settings) -> Iterator[tuple[PathInFile, Sequence[str]]]:
    """Yield the entries of `tokens` that each listener, path or the dashboard accepts, with their place in the file."""
    for path, auth in settings.auth_sections():
        if auth.ticket and auth.ticket.tokens:
            yield (*path, "ticket", "tokens"), auth.ticket.tokens
    if settings.monitoring and settings.monitoring.auth and settings.monitoring.auth.tokens:
        yield ("monitoring", "auth", "tokens"), tuple(settings.monitoring.auth.tokens)


def _configured_names(settings: Settings) -> Iterator[str]:
    yield ROUTER_AUTHID
    yield from (component.authid or component.name for component in settings.components)
    if settings.monitoring and settings.monitoring.auth:
        yield from settings.monitoring.auth.operators
    for _, auth in settings.auth_sections():
        if auth.anonymous and auth.anonymous.authid:
            yield auth.anonymous.authid
        for method in filter(None, (auth.ticket, auth.wampcra, auth.scram, auth.cryptosign, auth.tls)):
            yield from getattr(method, method.LISTED)
