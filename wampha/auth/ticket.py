"""The `ticket` method (advanced profile, "Ticket-based Authentication"): a password in clear text, so use TLS."""

from __future__ import annotations

import base64
import hmac
from collections.abc import Generator, Iterable
from functools import partial
from hashlib import pbkdf2_hmac, sha512
from typing import Any, ClassVar, Final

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
        cost_settings = self.hashed.rsplit("$", 2)[0]
        salt = "A" * 22
        digest = "A" * 43
        return TicketHolder("", hashed=f"{cost_settings}${salt}${digest}")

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
        digests = tuple(self.source.current_digests(name, realm))
        if self.signed:
            digests += tuple(self.signed.roles(name, realm))
        return digests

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
        holder = lookup.principal
        # Check a decoy's ticket too, so that the time of the answer does not show which names exist.
        is_correct = yield from _check(answer.signature.encode(errors="replace"), holder)
        if not lookup.known and signed is not None:
            raise login_failed("unknown authid, and the ticket is not a token")
        if not lookup.known:
            raise login_failed("unknown authid")
        if not is_correct:
            raise login_failed("wrong ticket")
        name = request.authid or lookup.name
        extra = request.returned_extra() if static else lookup.extra
        return lookup.grant(METHOD, self.source.provider, name, self.source.digest(holder), extra)


def _check(sent: bytes, holder: TicketHolder) -> Generator[Compute, Any, bool]:
    """Return True if `sent` is the holder's ticket. A slow hash is computed in a thread."""
    if holder.hashed is None:
        if holder.ticket is None:  # an authenticator has checked it
            return True
        return hmac.compare_digest(sent, holder.ticket.encode())
    if len(sent) > TICKET_BYTES_MAX:
        return False
    if holder.hashed.startswith(_QUICK):
        return verify(sent, holder.hashed)
    is_correct: bool = yield Compute(partial(verify, sent, holder.hashed))
    return is_correct


def hashed(ticket: str, salt: bytes) -> str:
    """Return the ticket's argon2id hash in PHC string format. `salt` is 16 random bytes. Takes about 50 ms."""
    function = Argon2id(salt=salt, length=32, iterations=2, lanes=1, memory_cost=_MEMORY_KIB)
    return function.derive_phc_encoded(ticket.encode())


def _verify_mosquitto(ticket: bytes, hashed: str) -> bool:
    """Return True if the ticket matches `$6$salt$digest` (SHA-512) or `$7$rounds$salt$digest` (PBKDF2)."""
    *rounds, encoded_salt, encoded_digest = hashed[3:].split("$")
    salt = base64.b64decode(f"{encoded_salt}==")  # a decoy's base64 has no padding
    expected = base64.b64decode(f"{encoded_digest}==")
    if rounds:
        return hmac.compare_digest(pbkdf2_hmac("sha512", ticket, salt, int(rounds[0])), expected)
    return hmac.compare_digest(sha512(ticket + salt).digest(), expected)


def verify(ticket: bytes, hashed: str) -> bool:
    """Return True if the ticket matches a hash that the configuration has admitted. Takes up to seconds."""
    if hashed.startswith(("$6$", "$7$")):
        return _verify_mosquitto(ticket, hashed)
    try:
        Argon2id.verify_phc_encoded(ticket, hashed)
    except (InvalidKey, ValueError):
        return False
    return True
