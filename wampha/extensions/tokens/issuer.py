"""Apply one issuer's settings to a token: its signature, its times, and the name and role in its claims."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from wampha.auth.digests import stable_digest
from wampha.auth.steps import login_expired
from wampha.config.tokens import TokenIssuer, listed
from wampha.extensions.tokens.keys import Key, is_for_secret
from wampha.extensions.tokens.token import Token, refused, shown

AUTHID_CHARACTERS_MAX: Final = 255  # as for a principal
_KEYS_TRIED_MAX: Final = 8  # keys per token, if ids don't tell them apart
_TIME_S_MAX: Final = 10**11  # the year 5138; larger values are milliseconds by mistake
_KEY_HEADERS: Final = ("jku", "x5u", "jwk")
_SPACED: Final = (("scope",), ("scp",))  # these claims are lists, written as one string with spaces
_OTHER_TYPES: Final = frozenset(  # an issuer may sign these with the same keys, but they prove no login
    f"{name}+jwt"
    for name in (
        *("logout", "secevent", "token-introspection", "oauth-authz-req", "oauth-id-jag", "client-authentication"),
        *("dpop", "kb", "entity-statement", "trust-mark", "jwk-set", "statuslist", "rt", "refresh"),
    )
)


class Issuer:
    """An entry of the section `tokens`. Each check raises SessionRefused with its cause."""

    def __init__(self, section: TokenIssuer) -> None:
        self.section: Final = section
        self.names: Final = listed(section.issuer)
        self.roles: Final[dict[bytes, str]] = {}  # digest of a login -> its role
        self._digests: Final[dict[tuple[str, str | None], bytes]] = {}  # (audience, key of `roles`) -> digest
        for audience in listed(section.audience):
            for value, role, digest in _logins(section, audience):
                self._digests[audience, value] = digest
                self.roles[digest] = role

    def audience(self, token: Token) -> str | None:
        """Return the first accepted audience that the token has, or None."""
        path = listed(self.section.audience_claim)
        found: str | None = _first(listed(self.section.audience), token, path)
        return found

    def realms(self, token: Token) -> list[str]:
        """Return the only realms that the token may join, or an empty list if neither setting nor claim names any."""
        if self.section.realm is not None or self.section.realm_claim is None:
            return [*listed(self.section.realm)]
        return [each for each in _values(token, listed(self.section.realm_claim)) if isinstance(each, str)]

    def check_header(self, token: Token) -> None:
        for name in _KEY_HEADERS:
            if token.header.get(name) not in (None, self.section.jwks_url):
                raise refused(f"names its own key in the header {name}; only the issuer's configured keys count")
        if is_for_secret(token.algorithm) != (self.section.secret is not None):
            has = "public keys" if self.section.secret is None else "a secret"
            raise refused(f"has the algorithm {token.algorithm}, but its issuer is configured with {has}")

    def check_kind(self, token: Token) -> None:
        """Refuse a token that is meant for something other than a login (RFC 8725, sections 3.11 and 3.12)."""
        kind = token.header.get("typ")
        accepted = listed(self.section.types)
        if accepted and _media_type(kind) not in map(_media_type, accepted):
            raise refused(f"has the type {shown(kind)}, which `types` does not accept")
        if not accepted and _media_type(kind) in _OTHER_TYPES:
            raise refused(f"has the type {shown(kind)}, so it is not meant for a login")
        events = token.claims.get("events")  # RFC 8417: objects, named by URIs; the header `typ` is optional there
        if isinstance(events, dict) and any(_is_event(*each) for each in events.items()):
            raise refused("reports an event, such as a logout, so it is not meant for a login")

    def signing_key(self, keys: Sequence[Key], token: Token) -> Key | None:
        """Return the key that has signed the token, or None if it may be missing from `keys`."""
        kid = token.header.get("kid")
        named = [key for key in keys if kid is None or key.id in (kid, None)]
        fitting = [key for key in named if token.algorithm in key.algorithms]
        for key in fitting[:_KEYS_TRIED_MAX]:
            if key.verifies(token.algorithm, token.signed, token.signature):
                return key
        if not named:
            return None
        is_identified = kid is not None and any(key.id is not None for key in named)
        if self.section.fetches and not is_identified:  # the issuer may have a new key
            return None
        if not fitting:
            raise refused(f"has the algorithm {token.algorithm}, which does not fit the issuer's key")
        raise refused("has a wrong signature")

    def expires_ms(self, token: Token, now_ms: int) -> int:
        """Check the token's times, and return its expiry. The leeway does not apply to that: the session ends then."""
        expires_s = time_of(token, "exp")
        now_s = now_ms / 1000
        if expires_s is None:
            raise refused("has no exp claim, so it would never expire")
        if int(expires_s * 1000) <= now_ms:
            raise login_expired(f"the token expired {now_s - expires_s:.0f} s ago, by this node's clock")
        for name in ("nbf", "iat"):
            ahead_s = (time_of(token, name) or 0) - now_s
            if ahead_s > self.section.leeway_s:
                raise refused(f"is not valid yet: its {name} is {ahead_s:.0f} s ahead; check the clocks, or leeway_s")
        return int(expires_s * 1000)

    def authid(self, token: Token) -> str:
        path = listed(self.section.authid_claim)
        name = token.claim(path)
        if type(name) not in (str, int) or not str(name):
            raise refused(f"has no name in the claim {'.'.join(path)}")
        if path == ("email",) and token.claims.get("email_verified", True) not in (True, "true"):
            raise refused("has an e-mail address that the issuer has not verified")
        authid = f"{self.section.authid_prefix}{name}"
        if len(authid) > AUTHID_CHARACTERS_MAX or not authid.isprintable():
            raise refused(f"has a name with control characters, or more than {AUTHID_CHARACTERS_MAX} characters")
        return authid

    def check_claims(self, token: Token, realm: str) -> None:
        section = self.section
        for name, wanted in section.require.items():
            if _first(listed(wanted), token, (name,)) is None:
                raise refused(f"has {name} {shown(token.claims.get(name))}, which `require` does not accept")
        if section.realm not in (None, realm):
            raise refused(f"is only for realm {section.realm!r}")
        path = listed(section.realm_claim)
        if path and _first((realm,), token, path) is None:
            raise refused(f"has {'.'.join(path)} {shown(token.claim(path))}, which does not name realm {realm!r}")

    def digest(self, token: Token, audience: str) -> bytes:
        """Return the digest of the token's login, which is a key of `roles`."""
        path = listed(self.section.role_claim)
        value = _first(self.section.roles, token, path) if path else None
        digest = self._digests.get((audience, value))
        if digest is None:
            raise refused(f"has {'.'.join(path)} {shown(token.claim(path))}, which matches no entry of `roles`")
        return digest


def _logins(section: TokenIssuer, audience: str) -> Iterator[tuple[str | None, str, bytes]]:
    """Yield each way to get a role: the claim's value (None for the default), the role, and the login's digest.

    A digest covers the settings that decided the login, and so the earlier entries of `roles` too. It omits the keys,
    which rotate. Cookies and resume tokens depend on it, so never change it.
    """
    claims = (section.audience_claim, section.authid_claim, section.role_claim, section.realm_claim)
    required = sorted((name, listed(value)) for name, value in section.require.items())
    issuer = listed(section.issuer)[0]
    digest = stable_digest((issuer, audience, [*map(listed, claims)], section.authid_prefix, section.realm, required))
    if section.types is not None:
        digest = stable_digest((digest, listed(section.types)))
    for value, role in (*section.roles.items(), (None, section.role)):
        if role is not None:
            yield value, role, stable_digest((digest, value, role))
        digest = stable_digest((digest, value))


def _first(wanted: Iterable[Any], token: Token, path: tuple[str, ...]) -> Any:
    """Return the first wanted value that the claim is or contains, or None."""
    present = {(type(each), each) for each in _values(token, path) if isinstance(each, str | int)}  # True is not 1
    return next((each for each in wanted if (type(each), each) in present), None)


def _values(token: Token, path: tuple[str, ...]) -> Iterable[Any]:
    """Return the values that a claim is or contains. An object contains its keys."""
    claim = token.claim(path)
    if isinstance(claim, str) and path in _SPACED:
        return claim.split()
    return claim if isinstance(claim, list | dict) else (claim,)


def _media_type(kind: object) -> str:
    """Return a value of the header `typ` in one spelling (RFC 7515, section 4.1.9)."""
    if not isinstance(kind, str):
        return ""
    without_parameters = kind.partition(";")[0]
    return without_parameters.strip().lower().removeprefix("application/")


def _is_event(name: str, value: object) -> bool:
    return name.startswith(("http://", "https://", "urn:")) and isinstance(value, dict)


def time_of(token: Token, name: str) -> float | None:
    """Return a time claim in seconds since 1970, or None if it is absent."""
    value = token.claims.get(name)
    if value is not None and (type(value) not in (int, float) or not 0 <= value < _TIME_S_MAX):
        raise refused(f"has {name} {shown(value)}, which is not a time in seconds since 1970")
    return value
