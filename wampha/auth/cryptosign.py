"""Method `cryptosign` (advanced profile, "Cryptosign-based Authentication"): an Ed25519 signature by a known key."""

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
from wampha.auth.principals import STATIC, AuthenticatorResponse, PrincipalLookup, Principals, PrincipalSource
from wampha.auth.steps import (
    CHANNEL_BINDINGS,
    TLS_UNIQUE,
    Authenticate,
    Grant,
    LoginRequest,
    Proved,
    RandomSource,
    SendChallenge,
    Step,
    Steps,
    check_binding,
    login_failed,
)

METHOD: Final = "cryptosign"
_SIGNATURE: Final = 64  # bytes; the signed 32 bytes follow it
_MESSAGE: Final = 32


class KeyHolder(Holder, frozen=True):
    """`keys`: the public keys of which any one will do, 32 bytes each."""

    role: str
    keys: tuple[bytes, ...]
    realm: str | None = None
    shown_salt: ClassVar[str] = ""

    def shape(self, form: str) -> KeyHolder:
        """All challenges look alike."""
        return KeyHolder("", ())

    def standings(self) -> tuple[bytes, ...]:
        """One for each key."""
        return tuple(stable_digest(self.with_only(key)) for key in self.keys)

    def with_only(self, key: bytes) -> KeyHolder:
        """As if it had no other key."""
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
    """Those of the configuration; without authid, the owner of the client's key is meant, if it has only one."""

    def __init__(self, by_authid: Mapping[str, KeyHolder], key: bytes) -> None:
        super().__init__(by_authid, key, KeyHolder)
        owners: dict[str, list[str]] = {}
        for authid, holder in by_authid.items():
            for each in holder.keys:
                owners.setdefault(each.hex(), []).append(authid)
        self._owners: Final = {each: authids[0] for each, authids in owners.items() if len(authids) == 1}

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[KeyHolder]]:
        """As `Principals` does; who has neither a name nor a known key is a stranger."""
        authid = claim.authid or self._owners.get(str(claim.extra.get("pubkey")).lower())
        named = msgspec.structs.replace(claim, authid=authid or "?")
        return (yield from super().find(named, method, **more))


class Cryptosign:
    """Lets in who signs the challenge by a key that belongs to its authid."""

    def __init__(self, source: PrincipalSource[KeyHolder]) -> None:
        self.source: Final = source

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Have 32 random bytes signed, XORed with the TLS channel's own if the client asks for that."""
        shown = _bytes(claim.extra.get("pubkey"), _MESSAGE)
        if shown is None and (self.source.provider == STATIC or claim.extra.get("pubkey") is not None):
            raise login_failed("no pubkey")
        binding = claim.extra.get("channel_binding")
        # Who wants none says so by null, or by nothing in quotes. Who wants it and cannot have it is refused: to go on
        # without would be what a man in the middle wants.
        channel = _channel_id(claim, binding) if binding else bytes(_MESSAGE)
        found = yield from self.source.find(claim, METHOD)
        challenge = chance.bytes(_MESSAGE)
        answer: Authenticate = yield SendChallenge(METHOD, {"challenge": challenge.hex(), "channel_binding": binding})
        signed = _bytes(answer.signature, _SIGNATURE + _MESSAGE)
        expected = bytes(a ^ b for a, b in zip(challenge, channel, strict=True))
        principal = found.principal
        tried = principal.keys if shown is None else (shown,)  # an authenticator may know whose key it is by the authid
        key = None if signed is None else _signer(tried, signed[:_SIGNATURE], signed[_SIGNATURE:], expected)
        if not found.known:
            raise login_failed(found.cause)
        if key is None:
            raise login_failed("wrong signature")
        if key not in principal.keys:
            raise login_failed("unknown key")
        proved = Proved(METHOD, found.name, self.source.digest(principal.with_only(key)))
        provider, extra = self.source.provider, found.extra
        grant = Grant(found.name, principal.role, METHOD, provider, extra, stable_digest(principal), proved)
        return grant.within(principal.realm)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """As those of the source."""
        return self.source.standings(name, realm)


def _channel_id(claim: LoginRequest, binding: Any) -> bytes:
    """32 bytes: of `tls-unique`, which may be shorter or longer, the SHA-256, as WAMP's clients do it."""
    check_binding(binding, CHANNEL_BINDINGS)
    data = claim.connection.channel_data(binding)
    return hashlib.sha256(data).digest() if binding == TLS_UNIQUE else data


def _signer(keys: Iterable[bytes], signature: bytes, signed: bytes, expected: bytes) -> bytes | None:
    """The key that has made the signature, if it is of what was expected."""
    if not hmac.compare_digest(signed, expected):
        return None
    return next((key for key in keys if _verify(key, signature, expected)), None)


def _verify(key: bytes, signature: bytes, signed: bytes) -> bool:
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, signed)
    except (InvalidSignature, ValueError):
        return False
    return True


def _bytes(text: object, length: int) -> bytes | None:
    """The bytes of so many hexadecimal digits, or None for anything else."""
    if not isinstance(text, str) or len(text) != 2 * length:
        return None
    try:
        return bytes.fromhex(text)
    except ValueError:
        return None
