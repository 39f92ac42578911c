"""The `wampcra` method (advanced profile, "Challenge Response Authentication"): HMAC-SHA256 with a shared secret.

With a salt, a client signs with a key that it derives from its password. A principal's secret may be that key or the
password itself. The router cannot tell which, so it accepts a signature made with the secret itself, or with the key
derived from the secret.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
from functools import partial
from typing import Final

import msgspec

from wampha.auth.decoys import Decoys
from wampha.auth.digests import Holder
from wampha.auth.principals import AuthenticatorResponse, SourceMethod
from wampha.auth.steps import (
    Authenticate,
    Compute,
    LoginRequest,
    RandomSource,
    SendChallenge,
    Steps,
    login_failed,
)

METHOD: Final = "wampcra"


class Salt(msgspec.Struct, frozen=True):
    """The PBKDF2 parameters with which a client derives its key from the password."""

    salt: str
    iterations: int
    keylen: int  # bytes


class SecretHolder(Holder, frozen=True):
    """A principal with a shared secret. With a salt, `secret` may also be the derived key in base64."""

    role: str
    secret: str
    realm: str | None = None
    salted: Salt | None = None

    @property
    def shown_salt(self) -> str:
        return self.salted.salt if self.salted else ""

    def shape(self, form: str) -> SecretHolder:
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


class WampCra(SourceMethod[SecretHolder]):
    """Admits a client that signs the challenge with its principal's secret."""

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        lookup = yield from self.source.find(request, METHOD)
        authid = lookup.name
        holder = lookup.principal
        challenge = json.dumps(
            {
                "authid": authid,
                "authrole": holder.role,
                "authmethod": METHOD,
                "authprovider": self.source.provider,
                "nonce": rng.bytes(32).hex(),
                "timestamp": rng.utc(),
                "session": request.session,
            }
        )
        extra = {"challenge": challenge}
        if holder.salted is not None:
            extra |= msgspec.structs.asdict(holder.salted)
        answer: Authenticate = yield SendChallenge(METHOD, extra)
        signed = answer.signature.encode(errors="replace")
        is_correct = hmac.compare_digest(signed, _signature(holder.secret, challenge))
        if holder.salted is not None and not is_correct:  # also for decoys, so that all rejections take equally long
            key = yield Compute(partial(derived, holder.secret, holder.salted), telltale=True)
            is_correct = hmac.compare_digest(signed, _signature(key, challenge))
        if not lookup.known or not is_correct:
            raise login_failed(lookup.cause if not lookup.known else "wrong signature", may_retry=lookup.may_retry)
        return lookup.grant(METHOD, self.source.provider, request.authid or authid, self.source.digest(holder))


def derived(password: str, salt: Salt) -> str:
    """Return the key that clients derive from a password: PBKDF2 with SHA-256, in base64."""
    given = password.encode(errors="replace"), salt.salt.encode(errors="replace")
    return base64.b64encode(hashlib.pbkdf2_hmac("sha256", *given, salt.iterations, salt.keylen)).decode()


def _signature(secret: str, challenge: str) -> bytes:
    return base64.b64encode(hmac.digest(secret.encode(errors="replace"), challenge.encode(), hashlib.sha256))
