"""Method `wampcra` (advanced profile, "Challenge Response Authentication"): HMAC-SHA256 by a shared secret.

With a salt, clients sign by a key that they derive from their password. Two kinds of principals are in use: some have
that key as their secret, others the password itself. The router cannot tell which, and takes the signature of either.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
from collections.abc import Iterable
from functools import partial
from typing import Final

import msgspec

from wampha.auth.decoys import Decoys
from wampha.auth.digests import Holder, stable_digest
from wampha.auth.principals import AuthenticatorResponse, PrincipalSource
from wampha.auth.steps import (
    Authenticate,
    Compute,
    Grant,
    LoginRequest,
    Proved,
    RandomSource,
    SendChallenge,
    Steps,
    login_failed,
)

METHOD: Final = "wampcra"


class Salt(msgspec.Struct, frozen=True):
    """How the client derives the secret from its password by PBKDF2."""

    salt: str
    iterations: int
    keylen: int  # bytes


class SecretHolder(Holder, frozen=True):
    """`secret`: shared with the client; with a salt it may also be the key in base64 that the client derives."""

    role: str
    secret: str
    realm: str | None = None
    salted: Salt | None = None

    @property
    def shown_salt(self) -> str:
        return self.salted.salt if self.salted else ""

    def shape(self, form: str) -> SecretHolder:
        """See `decoys.Shaped`."""
        return SecretHolder(self.role, "", salted=self.salted and msgspec.structs.replace(self.salted, salt=form))

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[SecretHolder]) -> SecretHolder:
        shape = decoys.like(authid) or cls("user", "")
        salted = shape.salted
        if salted is not None:
            salted = msgspec.structs.replace(salted, salt=decoys.salt(METHOD, authid, salted.salt))
        return cls(shape.role, decoys.noise("secret", authid, 32).hex(), salted=salted)

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> SecretHolder:
        if not response.secret:
            raise ValueError("`secret` is missing")
        salted = None if response.salt is None else Salt(response.salt, response.iterations, response.keylen)
        return cls(response.role, response.secret, response.realm, salted)


class WampCra:
    """Lets in who signs the challenge by the secret of its authid."""

    def __init__(self, source: PrincipalSource[SecretHolder]) -> None:
        self.source: Final = source

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Have a challenge signed that nobody has seen before."""
        found = yield from self.source.find(claim, METHOD)
        authid, holder = found.name, found.principal
        challenge = json.dumps(
            {
                "authid": authid,
                "authrole": holder.role,
                "authmethod": METHOD,
                "authprovider": self.source.provider,
                "nonce": chance.bytes(32).hex(),
                "timestamp": chance.utc(),
                "session": claim.session,
            }
        )
        extra = {"challenge": challenge}
        if holder.salted is not None:
            extra |= msgspec.structs.asdict(holder.salted)
        answer: Authenticate = yield SendChallenge(METHOD, extra)
        signed = answer.signature.encode(errors="replace")
        right = hmac.compare_digest(signed, _signature(holder.secret, challenge))
        if holder.salted is not None and not right:  # so that every refusal takes equally long
            key = yield Compute(partial(derived, holder.secret, holder.salted), telltale=True)
            right = hmac.compare_digest(signed, _signature(key, challenge))
        if not found.known or not right:
            raise login_failed(found.cause if not found.known else "wrong signature")
        proved = Proved(METHOD, claim.authid or authid, self.source.digest(holder))
        grant = Grant(authid, holder.role, METHOD, self.source.provider, found.extra, stable_digest(holder), proved)
        return grant.within(holder.realm)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """As those of the source."""
        return self.source.standings(name, realm)


def derived(password: str, salt: Salt) -> str:
    """The key that clients derive from a password: PBKDF2 with SHA-256, in base64."""
    given = password.encode(errors="replace"), salt.salt.encode(errors="replace")
    return base64.b64encode(hashlib.pbkdf2_hmac("sha256", *given, salt.iterations, salt.keylen)).decode()


def _signature(secret: str, challenge: str) -> bytes:
    return base64.b64encode(hmac.digest(secret.encode(errors="replace"), challenge.encode(), hashlib.sha256))
