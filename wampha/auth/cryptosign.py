"""The `cryptosign` method (advanced profile, "Cryptosign-based Authentication"): an Ed25519 signature."""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Generator, Iterable, Mapping
from typing import Any, ClassVar, Final

import msgspec
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from wampha.auth.decoys import Decoys
from wampha.auth.digests import Holder, stable_digest
from wampha.auth.principals import STATIC, AuthenticatorResponse, PrincipalLookup, Principals, SourceMethod
from wampha.auth.steps import (
    CHANNEL_BINDINGS,
    TLS_UNIQUE,
    Authenticate,
    LoginRequest,
    RandomSource,
    SendChallenge,
    Step,
    Steps,
    check_binding,
    login_failed,
)

METHOD: Final = "cryptosign"
_SIGNATURE_BYTES: Final = 64  # the client appends the signed message to the signature
_MESSAGE_BYTES: Final = 32


class KeyHolder(Holder, frozen=True):
    """A principal with public keys of 32 bytes each. Any one of them is enough to log in."""

    role: str
    keys: tuple[bytes, ...]
    realm: str | None = None
    shown_salt: ClassVar[str] = ""

    def shape(self, form: str) -> KeyHolder:
        """Return the template for decoys (made-up principals for unknown names).

        It is always the same, because a cryptosign challenge reveals nothing about the principal.
        """
        return KeyHolder("", ())

    def current_digests(self) -> tuple[bytes, ...]:
        return tuple(stable_digest(self.with_only(key)) for key in self.keys)

    def with_only(self, key: bytes) -> KeyHolder:
        return msgspec.structs.replace(self, keys=(key,))

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[KeyHolder]) -> KeyHolder:
        return cls("", ())

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> KeyHolder:
        keys = tuple(map(bytes.fromhex, [*response.authorized_keys, *([response.pubkey] if response.pubkey else [])]))
        if not keys:
            raise ValueError("`pubkey` or `authorized_keys` is missing")
        return cls(response.role, keys, response.realm)


class KeyHolders(Principals[KeyHolder]):
    """The cryptosign principals from the configuration."""

    def __init__(self, by_authid: Mapping[str, KeyHolder], key: bytes) -> None:
        super().__init__(by_authid, key, KeyHolder)
        owners: dict[str, list[str]] = {}
        for authid, holder in by_authid.items():
            for each in holder.keys:
                owners.setdefault(each.hex(), []).append(authid)
        self._owners: Final = {each: authids[0] for each, authids in owners.items() if len(authids) == 1}

    def find(self, request: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[KeyHolder]]:
        """Find the principal by HELLO's authid. Without one, find the only principal that has HELLO's public key.

        If there is none, return a decoy: a made-up principal whose login fails like one with a wrong key.
        """
        authid = request.authid or self._owners.get(str(request.extra.get("pubkey")).lower())
        named = msgspec.structs.replace(request, authid=authid or "?")
        return (yield from super().find(named, method, **more))


class Cryptosign(SourceMethod[KeyHolder]):
    """Admits a client that signs the challenge with one of its principal's keys."""

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Have the client sign 32 random bytes, XORed with the TLS channel's id if it asks for a channel binding."""
        pubkey = _from_hex(request.extra.get("pubkey"), _MESSAGE_BYTES)
        if pubkey is None and (self.source.provider == STATIC or request.extra.get("pubkey") is not None):
            raise login_failed("no pubkey")
        binding = request.extra.get("channel_binding")
        # null or "" means no binding. If the requested binding is unavailable, the login fails: falling back to none
        # would help a man in the middle.
        channel = _channel_id(request, binding) if binding else bytes(_MESSAGE_BYTES)
        lookup = yield from self.source.find(request, METHOD)
        challenge = rng.bytes(_MESSAGE_BYTES)
        answer: Authenticate = yield SendChallenge(METHOD, {"challenge": challenge.hex(), "channel_binding": binding})
        signed = _from_hex(answer.signature, _SIGNATURE_BYTES + _MESSAGE_BYTES)
        expected = bytes(a ^ b for a, b in zip(challenge, channel, strict=True))
        principal = lookup.principal
        candidates = principal.keys if pubkey is None else (pubkey,)  # with an authenticator, the authid is enough
        key = (
            None
            if signed is None
            else _signer(candidates, signed[:_SIGNATURE_BYTES], signed[_SIGNATURE_BYTES:], expected)
        )
        if not lookup.known:
            raise login_failed(lookup.cause, may_retry=lookup.may_retry)
        if key is None:
            raise login_failed("wrong signature")
        if key not in principal.keys:
            raise login_failed("unknown key")
        return lookup.grant(METHOD, self.source.provider, lookup.name, self.source.digest(principal.with_only(key)))


def _channel_id(request: LoginRequest, binding: Any) -> bytes:
    """Return the TLS channel's 32-byte id. `tls-unique` varies in length, so WAMP clients use its SHA-256."""
    check_binding(binding, CHANNEL_BINDINGS)
    data = request.connection.channel_data(binding)
    return hashlib.sha256(data).digest() if binding == TLS_UNIQUE else data


def _signer(keys: Iterable[bytes], signature: bytes, signed: bytes, expected: bytes) -> bytes | None:
    """Return the key that made the signature, or None if none did or the client signed the wrong message."""
    if not hmac.compare_digest(signed, expected):
        return None
    return next((key for key in keys if _verify(key, signature, expected)), None)


def _verify(key: bytes, signature: bytes, signed: bytes) -> bool:
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, signed)
    except (InvalidSignature, ValueError):
        return False
    return True


def _from_hex(text: object, length: int) -> bytes | None:
    """Decode a hex string of exactly `length` bytes. Return None for any other value."""
    if not isinstance(text, str) or len(text) != 2 * length:
        return None
    try:
        return bytes.fromhex(text)
    except ValueError:
        return None
