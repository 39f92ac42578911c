"""The `ticket` method (advanced profile, "Ticket-based Authentication"): a password in clear text, so use TLS."""

from __future__ import annotations

import base64
import hmac
from collections.abc import Iterable
from functools import partial
from hashlib import pbkdf2_hmac, sha512
from typing import ClassVar, Final

import attrs
from cryptography.exceptions import InvalidKey
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from wampha.auth.decoys import Decoys
from wampha.auth.digests import Holder
from wampha.auth.principals import STATIC, AuthenticatorResponse, SourceMethod
from wampha.auth.signed_tickets import SignedTickets
from wampha.auth.steps import (
    Authenticate,
    Compute,
    LoginRequest,
    RandomSource,
    SendChallenge,
    Steps,
    authid_missing,
    login_failed,
)

METHOD: Final = "ticket"
_MEMORY_KIB: Final = 19 * 1024  # OWASP's recommendation for two iterations
TICKET_BYTES_MAX: Final = 4096  # longer tickets are rejected without hashing them
_QUICK: Final = ("$6$", "$7$101$")  # the defaults of Mosquitto 1 and 2.0 take 0.1 ms at most, less than a thread costs


class TicketHolder(Holder, frozen=True):
    """A principal with either `ticket` or `hashed`. It has neither if an authenticator checked the ticket."""

    role: str
    realm: str | None = None
    ticket: str | None = None
    hashed: str | None = None  # argon2id in the PHC string format, or a hash from `mosquitto_passwd`
    shown_salt: ClassVar[str] = ""

    def shape(self, form: str) -> TicketHolder:
        """Return a template for decoys (made-up principals for unknown names) that keeps only the hash's cost settings.

        Rejecting an unknown name then takes as long as rejecting a wrong ticket.
        """
        if self.hashed is None:
            return TicketHolder("", ticket="")
        return TicketHolder("", hashed=f"{self.hashed.rsplit('$', 2)[0]}${'A' * 22}${'A' * 43}")

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[TicketHolder]) -> TicketHolder:
        """Make up a principal for an unknown authid, whose ticket takes as long to check as a real one."""
        return decoys.like(authid) or cls("", ticket="")

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> TicketHolder:
        """Return a principal without a ticket, because the authenticator has already checked it."""
        return cls(response.role, response.realm)


@attrs.define(eq=False, repr=False)
class Ticket(SourceMethod[TicketHolder]):
    """Admits a client that sends its principal's ticket, or a signed one."""

    signed: SignedTickets | None = None

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        return (*self.source.current_digests(name, realm), *(self.signed.roles(name, realm) if self.signed else ()))

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Ask the client for its ticket. Compare it with the configured one, or pass it to the authenticator."""
        static = self.source.provider == STATIC
        signed = self.signed
        if static and not request.authid and signed is None:
            raise authid_missing()
        answer: Authenticate = yield SendChallenge(METHOD, {}, None if signed is None else signed.takes)
        if signed is not None and signed.takes(answer.signature):
            return (yield from signed.steps(answer.signature, request.realm))
        lookup = yield from self.source.find(request, METHOD, ticket=answer.signature)
        sent = answer.signature.encode(errors="replace")
        holder = lookup.principal
        if holder.hashed is not None:
            check = partial(verify, sent, holder.hashed)
            is_quick = holder.hashed.startswith(_QUICK)
            is_correct = len(sent) <= TICKET_BYTES_MAX and (check() if is_quick else (yield Compute(check)))
        else:
            is_correct = holder.ticket is None or hmac.compare_digest(sent, holder.ticket.encode())
        if not lookup.known or not is_correct:
            unknown = "unknown authid" if signed is None else "unknown authid, and the ticket is not a token"
            raise login_failed("wrong ticket" if lookup.known else unknown)
        name = request.authid or lookup.name
        extra = request.returned_extra() if static else lookup.extra
        return lookup.grant(METHOD, self.source.provider, name, self.source.digest(holder), extra)


def hashed(ticket: str, salt: bytes) -> str:
    """Return the ticket's argon2id hash in PHC string format. `salt` is 16 random bytes. Takes about 50 ms."""
    function = Argon2id(salt=salt, length=32, iterations=2, lanes=1, memory_cost=_MEMORY_KIB)
    return function.derive_phc_encoded(ticket.encode())


def verify(ticket: bytes, hashed: str) -> bool:
    """Return True if the ticket matches a hash that the configuration has admitted. Takes up to seconds."""
    if hashed.startswith(("$6$", "$7$")):  # Mosquitto's SHA-512 and PBKDF2
        *rounds, salt, expected = hashed[3:].split("$")
        raw = base64.b64decode(f"{salt}==")  # a decoy's base64 has no padding
        found = pbkdf2_hmac("sha512", ticket, raw, int(*rounds)) if rounds else sha512(ticket + raw).digest()
        return hmac.compare_digest(found, base64.b64decode(f"{expected}=="))
    try:
        Argon2id.verify_phc_encoded(ticket, hashed)
    except (InvalidKey, ValueError):
        return False
    return True
