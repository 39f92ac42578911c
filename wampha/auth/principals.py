"""The principals of one method: who may log in by it, from the configuration or from a dynamic authenticator.

An unknown authid gets the challenge of a decoy (`decoys.py`), and then the same rejection as a wrong secret.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping
from typing import Annotated, Any, Final, Generic, NamedTuple, Protocol, Self, TypeVar

import msgspec

from wampha.auth.decoys import Decoys, Shaped
from wampha.auth.digests import stable_digest
from wampha.auth.steps import LoginRequest, Step, authid_missing, login_failed

STATIC: Final = "static"
ROUTER_AUTHID: Final = "wampha"  # of the router's own sessions
# Limits for the PBKDF2 parameters: a few seconds of work, and a key longer than any hash.
ITERATIONS_MAX: Final = 10_000_000
KEY_BYTES_MAX: Final = 1024


class AuthenticatorResponse(
    msgspec.Struct, kw_only=True, rename={"stored_key": "stored-key", "server_key": "server-key"}
):
    """What an authenticator says of a principal; keys that are not known here are passed over."""

    role: str
    realm: str | None = None
    authid: str | None = None
    extra: dict[str, Any] | None = None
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
    """What every principal has, whatever proves it."""

    @property
    def realm(self) -> str | None:
        """The only realm that it may join, and does, whatever it asks for; None for every one that has the role."""

    def standings(self) -> tuple[bytes, ...]:
        """See `standing.Holder`."""

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[Self]) -> Self:
        """Make up a principal for an unknown authid. No client has its credentials."""

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> Self:
        """Build the principal that an authenticator describes. Raise ValueError if its credentials are missing."""


P = TypeVar("P", bound=Principal)


class PrincipalLookup(NamedTuple, Generic[P]):
    """What is known of who claims to be `authid`."""

    authid: str | None
    principal: P  # of a stranger: what decides how the challenge looks
    known: bool
    extra: Mapping[str, Any] = {}  # WELCOME.Details.authextra
    claimed: bool = False  # `authid` is the client's choice: an authenticator has answered without a name
    cause: str = "unknown authid"  # for the log, if it is not `known`

    @property
    def name(self) -> str:
        """The authid that the session will have; raises SessionRefused if there is none, or it is the router's."""
        if not self.authid:
            raise authid_missing("no authid, neither in HELLO nor in what the authenticator answers")
        if self.claimed and self.authid == ROUTER_AUTHID:
            raise login_failed(
                "the client claims the router's authid, and the authenticator's answer does not confirm it"
            )
        return self.authid


class PrincipalSource(Protocol[P]):
    """Where a method finds its principals."""

    @property
    def provider(self) -> str:
        """WELCOME.Details.authprovider of those found here."""

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """Steps that end with what is known of the claim; `more` is what the client has said since HELLO."""

    def digest(self, principal: P) -> bytes:
        """The standing of one that has just proved it."""

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """Those that a session of this principal may have to go on; nobody is asked."""


class Principals(Generic[P]):
    """The principals of one method by authid."""

    provider: Final = STATIC

    def __init__(self, by_authid: Mapping[str, P], key: bytes, kind: type[P]) -> None:
        """`key`: see `Decoys`."""
        self.key: Final = key
        self.kind: Final = kind
        self._by_authid: Final = dict(by_authid)
        self._decoys: Final[Decoys[P]] = Decoys(key)
        for authid, principal in by_authid.items():
            self._decoys.add(authid, principal)

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """What is known, without asking anybody; raises SessionRefused without an authid."""
        if not claim.authid:
            raise authid_missing()
        known = self._by_authid.get(claim.authid)
        decoy = self.kind.decoy(claim.authid, self._decoys)  # for those who are known too: it takes some microseconds
        return PrincipalLookup(claim.authid, known or decoy, known is not None)
        yield  # a generator, like all sources

    def digest(self, principal: P) -> bytes:
        """Of all that is known of it."""
        return stable_digest(principal)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """Those of the present principal of this name, if there is one."""
        principal = self.known(name, realm)
        return () if principal is None else principal.standings()

    def known(self, authid: str, realm: str) -> P | None:
        """The principal of this authid, if it may be in the realm."""
        principal = self._by_authid.get(authid)
        if principal is None or principal.realm not in (None, realm):
            return None
        return principal
