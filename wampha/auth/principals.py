"""Looks up the principals (users) of one authentication method, in the configuration or from an authenticator.

An unknown authid gets the challenge of a decoy (`decoys.py`), and then the same rejection as a wrong secret.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping
from typing import Annotated, Any, Final, NamedTuple, Protocol, Self

import attrs
import msgspec

from wampha.auth.decoys import Decoys, Shaped
from wampha.auth.digests import stable_digest
from wampha.auth.steps import Grant, LoginRequest, Proved, Step, authid_missing, login_failed

STATIC: Final = "static"
ROUTER_AUTHID: Final = "wampha"  # of the router's own sessions
# Limits for the PBKDF2 parameters: a few seconds of work, and a key longer than any hash.
ITERATIONS_MAX: Final = 10_000_000
KEY_BYTES_MAX: Final = 1024
_LIFETIME_S_MAX: Final = 10**10  # 300 years


class AuthenticatorResponse(
    msgspec.Struct, kw_only=True, rename={"stored_key": "stored-key", "server_key": "server-key"}
):
    """An authenticator's description of a principal. Unknown keys are ignored."""

    role: str
    realm: str | None = None
    authid: str | None = None
    extra: dict[str, Any] | tuple[()] | None = None  # PHP writes an empty map as `[]`
    expires_in_s: Annotated[float, msgspec.Meta(ge=-_LIFETIME_S_MAX, le=_LIFETIME_S_MAX)] | None = None
    secret: str = ""
    salt: str | None = None
    iterations: Annotated[int, msgspec.Meta(ge=1, le=ITERATIONS_MAX)] = 1000
    keylen: Annotated[int, msgspec.Meta(ge=1, le=KEY_BYTES_MAX)] = 32
    kdf: str = "pbkdf2"
    memory: int | None = None
    stored_key: str = ""
    server_key: str = ""
    pubkey: str | None = None
    authorized_keys: list[str] = []


class Principal(Shaped, Protocol):
    @property
    def realm(self) -> str | None:
        """The realm that the principal always joins, whatever HELLO asks for. None: any realm that has its role."""

    def current_digests(self) -> tuple[bytes, ...]:
        """Return a hash of role, realm and credential for each credential that is enough to log in."""

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[Self]) -> Self:
        """Make up a principal for an unknown authid, so that its login looks real until it is rejected."""

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> Self:
        """Build the principal that an authenticator describes. Raise ValueError if its credentials are missing."""


class PrincipalLookup[P: Principal](NamedTuple):
    authid: str | None
    principal: P  # a decoy if the authid is unknown
    known: bool
    extra: Mapping[str, Any] = {}  # WELCOME.Details.authextra
    unverified: bool = False  # the authenticator returned no authid, so `authid` comes from the client
    cause: str = "unknown authid"  # for the log, if `known` is False
    expires_ms: int = 0  # see `Proved`
    may_retry: bool = False  # `known` is False because the authenticator has crashed

    @property
    def name(self) -> str:
        """The session's authid. Raises SessionRefused if there is none.

        Also raises if the client asked for the router's own authid, `wampha`, and the authenticator named none.
        """
        if not self.authid:
            raise authid_missing("no authid in HELLO or in the authenticator's response")
        if self.unverified and self.authid == ROUTER_AUTHID:
            raise login_failed(
                "the client claims the router's authid, but the authenticator did not return that authid"
            )
        return self.authid

    def grant(
        self, method: str, provider: str, name: str, digest: bytes, extra: Mapping[str, Any] | None = None
    ) -> Grant:
        """Return the grant of a client that has shown the principal's credentials. Raises SessionRefused like `name`.

        `name` and `digest` are those of `Proved`. `extra` replaces the lookup's own.
        """
        principal = self.principal
        proved = Proved(method, name, digest, self.expires_ms)
        extra = self.extra if extra is None else extra
        credential_digest = stable_digest(principal)
        verified = not self.unverified
        grant = Grant(self.name, principal.role, method, provider, extra, credential_digest, proved, verified)
        return grant.within(principal.realm)


class PrincipalSource[P: Principal](Protocol):
    @property
    def provider(self) -> str:
        """The value of WELCOME.Details.authprovider for these principals."""

    def find(self, request: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """Look up the request's authid, yielding any steps needed. `more` adds to an authenticator's `details`."""

    def digest(self, principal: P) -> bytes:
        """Return the hash that a new session stores, to detect later changes of its principal's role or credentials."""

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        """Return the current hashes of the principal's role and credentials, without calling an authenticator.

        After a reload or resume, a session continues only if the hash from its login is among them.
        """


@attrs.define(eq=False, repr=False)
class SourceMethod[P: Principal]:
    """The base class of methods that get their principals from a `PrincipalSource`."""

    source: PrincipalSource[P]

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        return self.source.current_digests(name, realm)


class Principals[P: Principal]:
    """The principals that the configuration lists for a method, by authid."""

    provider: Final = STATIC

    def __init__(self, by_authid: Mapping[str, P], key: bytes, kind: type[P]) -> None:
        """`key` is the secret behind challenges for unknown names. `kind` is the method's class of principals."""
        self.key: Final = key
        self.kind: Final = kind
        self._by_authid: Final = dict(by_authid)
        self._decoys: Final[Decoys[P]] = Decoys(key)
        for authid, principal in by_authid.items():
            self._decoys.add(authid, principal)

    def find(self, request: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """Return the principal with the request's authid. Raise SessionRefused if the request has no authid.

        For an unknown authid, return a decoy: a made-up principal whose login fails like one with a wrong secret.
        """
        if not request.authid:
            raise authid_missing()
        known = self._by_authid.get(request.authid)
        decoy = self.kind.decoy(request.authid, self._decoys)  # also for known authids, so that timing reveals nothing
        return PrincipalLookup(request.authid, known or decoy, known is not None)
        yield  # a generator, like all sources

    def digest(self, principal: P) -> bytes:
        return stable_digest(principal)

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        principal = self.known(name, realm)
        return () if principal is None else principal.current_digests()

    def known(self, authid: str, realm: str) -> P | None:
        """Return the principal with this authid, or None if there is none or it is bound to another realm."""
        principal = self._by_authid.get(authid)
        if principal is None or principal.realm not in (None, realm):
            return None
        return principal
