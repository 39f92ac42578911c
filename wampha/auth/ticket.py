"""Method `ticket` (advanced profile, "Ticket-based Authentication"): a password in the clear; use TLS."""

from __future__ import annotations

import hmac
from collections.abc import Iterable
from typing import ClassVar, Final

from cryptography.exceptions import InvalidKey
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from wampha.auth.decoys import Decoys
from wampha.auth.digests import Holder, stable_digest
from wampha.auth.principals import STATIC, AuthenticatorResponse, PrincipalSource
from wampha.auth.steps import (
    Authenticate,
    Compute,
    Grant,
    LoginRequest,
    Proved,
    RandomSource,
    SendChallenge,
    Steps,
    authid_missing,
    login_failed,
)

METHOD: Final = "ticket"
_MEMORY_KIB: Final = 19 * 1024  # with two iterations what OWASP recommends
TICKET_BYTES_MAX: Final = 4096  # longer ones are wrong; bounds what is hashed


class TicketHolder(Holder, frozen=True):
    """At most one of `ticket` and `hashed` is set; none if the ticket has been judged."""

    role: str
    realm: str | None = None
    ticket: str | None = None
    hashed: str | None = None  # argon2id, in the PHC string format
    shown_salt: ClassVar[str] = ""

    def shape(self, form: str) -> TicketHolder:
        """Keep only the cost of the hash, which shows in the time of a rejection."""
        if self.hashed is None:
            return TicketHolder("", ticket="")
        return TicketHolder("", hashed=f"{self.hashed.rsplit('$', 2)[0]}${'A' * 22}${'A' * 43}")

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[TicketHolder]) -> TicketHolder:
        """Return a decoy whose ticket takes as long to check as a real one."""
        return decoys.like(authid) or cls("", ticket="")

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> TicketHolder:
        """Return a principal without a ticket, because the authenticator has already checked it."""
        return cls(response.role, response.realm)


class Ticket:
    """Lets in who says the ticket of its authid."""

    def __init__(self, source: PrincipalSource[TicketHolder]) -> None:
        self.source: Final = source

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Ask for the ticket and compare it, unless who was asked for the principal has seen it already."""
        static = self.source.provider == STATIC
        if static and not claim.authid:
            raise authid_missing()
        answer: Authenticate = yield SendChallenge(METHOD, {})
        found = yield from self.source.find(claim, METHOD, ticket=answer.signature)
        said = answer.signature.encode(errors="replace")
        holder = found.principal
        if holder.hashed is not None:
            hashed = holder.hashed
            right = len(said) <= TICKET_BYTES_MAX and (yield Compute(lambda: verify(said, hashed)))
        else:
            right = holder.ticket is None or hmac.compare_digest(said, holder.ticket.encode())
        if not found.known or not right:
            raise login_failed("unknown authid" if not found.known else "wrong ticket")
        proved = Proved(METHOD, claim.authid or found.name, self.source.digest(holder))
        extra = claim.returned_extra() if static else found.extra
        grant = Grant(found.name, holder.role, METHOD, self.source.provider, extra, stable_digest(holder), proved)
        return grant.within(holder.realm)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """As those of the source."""
        return self.source.standings(name, realm)


def hashed(ticket: str, salt: bytes) -> str:
    """The argon2id hash of a ticket, in the PHC string format; `salt`: 16 random bytes. Takes some 50 ms."""
    function = Argon2id(salt=salt, length=32, iterations=2, lanes=1, memory_cost=_MEMORY_KIB)
    return function.derive_phc_encoded(ticket.encode())


def verify(ticket: bytes, hashed: str) -> bool:
    """Whether the argon2id hash (PHC string format) is the ticket's. Takes milliseconds to seconds."""
    try:
        Argon2id.verify_phc_encoded(ticket, hashed)
    except (InvalidKey, ValueError):
        return False
    return True
