"""The principals of one method: who may log in by it, from the configuration or from a dynamic authenticator.

Whoever asks for an unknown authid gets the same challenge as for a known one, always the same one for the same
authid, and then the same refusal: so nobody learns who exists.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable, Generator, Iterable, Mapping
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeVar

from wampha.auth.standing import standing
from wampha.auth.steps import LoginRequest, Step, failed, unnamed

STATIC: Final = "static"
ROUTER_AUTHID: Final = "wampha"  # of the router's own sessions


class Principal(Protocol):
    """What every principal has, whatever proves it."""

    @property
    def role(self) -> str:
        """The role of its sessions."""

    @property
    def realm(self) -> str | None:
        """The only realm that it may join, and does, whatever it asks for; None for every one that has the role."""

    def standings(self) -> tuple[bytes, ...]:
        """See `standing.Holder`."""


P = TypeVar("P", bound=Principal)
Stranger = Callable[[str, "Principals[P]"], P]  # of an authid, and the others for their shape and noise


class PrincipalLookup(NamedTuple, Generic[P]):
    """What is known of who claims to be `authid`."""

    authid: str | None
    principal: P  # of a stranger: what decides how the challenge looks
    known: bool
    extra: Mapping[str, Any] = {}  # WELCOME.Details.authextra
    claimed: bool = False  # `authid` is the client's choice: an authenticator has answered without a name

    @property
    def name(self) -> str:
        """The authid that the session will have; raises SessionRefused if there is none, or it is the router's."""
        if not self.authid:
            raise unnamed("no authid, neither in HELLO nor in what the authenticator answers")
        if self.claimed and self.authid == ROUTER_AUTHID:
            raise failed("the client claims the router's authid, and the authenticator's answer does not confirm it")
        return self.authid


class PrincipalSource(Protocol[P]):
    """Where a method finds its principals."""

    @property
    def provider(self) -> str:
        """WELCOME.Details.authprovider of those found here."""

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """Steps that end with what is known of the claim; `more` is what the client has said since HELLO."""

    def mark(self, principal: P) -> bytes:
        """The standing of one that has just proved it."""

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """Those that a session of this principal may have to go on; nobody is asked."""


class Principals(Generic[P]):
    """The principals of one method by authid."""

    provider: Final = STATIC

    def __init__(self, by_authid: Mapping[str, P], key: bytes, stranger: Stranger[P]) -> None:
        """`key`: random, as long as the process lives; what strangers are shown comes from it.

        `stranger` makes what stands for an unknown authid.
        """
        self._stranger: Final = stranger
        self._by_authid: Final = dict(by_authid)
        self._shapes: Final = tuple(by_authid.values())
        self._key: Final = key

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """What is known, without asking anybody; raises SessionRefused without an authid."""
        if not claim.authid:
            raise unnamed()
        known = self._by_authid.get(claim.authid)
        stranger = self._stranger(claim.authid, self)  # for those who are known too: it takes some microseconds
        return PrincipalLookup(claim.authid, known or stranger, known is not None)
        yield  # a generator, like all sources

    def mark(self, principal: P) -> bytes:
        """Of all that is known of it."""
        return standing(principal)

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

    def like(self, authid: str) -> P | None:
        """Some principal whose kind of challenge a stranger of that authid is shown; None if there are none."""
        if not self._shapes:
            return None
        return self._shapes[int.from_bytes(self.noise(authid, 8), "big") % len(self._shapes)]

    def noise(self, authid: str, length: int) -> bytes:
        """At most 32 bytes in place of a stranger's salt or key: always the same, never to be foreseen."""
        return hmac.digest(self._key, authid.encode(errors="replace"), hashlib.sha256)[:length]
