"""Method `wamp-scram`, also called `scram` (advanced profile, "Salted Challenge Response Authentication Mechanism").

The router keeps what verifies a proof, and nothing from which one can be made. Both forms of the `c=` attribute are
accepted that are in use: RFC 5802's, and the bare channel binding that Autobahn|Python writes there.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from wampha.auth.decoys import Decoys
from wampha.auth.digests import Holder, stable_digest
from wampha.auth.principals import AuthenticatorResponse, PrincipalSource
from wampha.auth.steps import (
    CHANNEL_BINDINGS,
    TLS_SERVER_END_POINT,
    Authenticate,
    Grant,
    LoginRequest,
    Proved,
    RandomSource,
    SendChallenge,
    Steps,
    authid_missing,
    check_binding,
    login_failed,
)

_OF_WAMP: Final = "wamp-scram"  # the specification's method; the other is Autobahn's
METHODS: Final = (_OF_WAMP, "scram")
NONCE_LENGTH_MAX: Final = 256  # characters of a client's nonce; it stands in what is signed
PBKDF2: Final = "pbkdf2"
ARGON2ID: Final = "argon2id-13"  # Autobahn's word
_ARGON2ID_OF_WAMP: Final = "argon2id13"  # the specification's
KDFS: Final[Mapping[str, str]] = {PBKDF2: PBKDF2, ARGON2ID: ARGON2ID, _ARGON2ID_OF_WAMP: ARGON2ID}  # word -> ours
BINDINGS: Final = (*CHANNEL_BINDINGS, TLS_SERVER_END_POINT)
# Crossbar's salts. No hash here takes less than 8 bytes, and no base64 of a random salt looks like that.
_HEXADECIMAL: Final = re.compile(r"(?:[0-9a-f]{2}){8,}|(?:[0-9A-F]{2}){8,}")


class Verifier(Holder, frozen=True):
    """What stands for a password: `stored_key` and `server_key` are those of RFC 5802, 32 bytes each."""

    role: str
    kdf: str  # PBKDF2 or ARGON2ID
    salt: str  # base64
    iterations: int
    stored_key: bytes
    server_key: bytes
    realm: str | None = None
    memory: int | None = None  # KiB; of ARGON2ID only

    @property
    def shown_salt(self) -> str:
        return self.salt

    def shape(self, form: str) -> Verifier:
        """See `decoys.Shaped`; the challenge shows no role."""
        return Verifier("", self.kdf, form, self.iterations, b"", b"", memory=self.memory)

    @classmethod
    def decoy(cls, authid: str, decoys: Decoys[Verifier]) -> Verifier:
        shape = decoys.like(authid) or _USUAL
        salt = decoys.salt(_OF_WAMP, authid, shape.salt)
        return msgspec.structs.replace(shape, salt=salt, stored_key=decoys.noise("secret", authid, 32))

    @classmethod
    def from_response(cls, response: AuthenticatorResponse) -> Verifier:
        stored, server = bytes.fromhex(response.stored_key), bytes.fromhex(response.server_key)
        kdf = KDFS.get(response.kdf)
        if len(stored) != 32 or len(server) != 32 or kdf is None or not response.salt:
            raise ValueError("SCRAM needs `salt`, a known `kdf`, and `stored-key` and `server-key` of 32 bytes each")
        if kdf == ARGON2ID and response.memory is None:
            raise ValueError("argon2id needs `memory`")
        salt, memory = in_base64(response.salt), response.memory if kdf == ARGON2ID else None
        return cls(response.role, kdf, salt, response.iterations, stored, server, response.realm, memory)


# The shape of `wampha hash`, for decoys until an authenticator has shown a real one.
_USUAL: Final = Verifier("", ARGON2ID, "+/ 16", 2, b"", b"", memory=19 * 1024)


class _Binding(NamedTuple):
    """What a proof is bound to, as client and router must both see it."""

    kind: str
    data: bytes

    @classmethod
    def of(cls, claim: LoginRequest) -> _Binding | None:
        """What HELLO asks for, if anything; raises SessionRefused where that cannot be had.

        To go on without would be what a man in the middle wants.
        """
        kind = claim.extra.get("channel_binding")
        if not kind:
            return None
        check_binding(kind, BINDINGS)
        return cls(kind, claim.connection.channel_data(kind))

    def sent(self, extra: Mapping[str, Any]) -> bool:
        """Whether AUTHENTICATE shows the same."""
        data = extra.get("cbind_data")
        right = base64.b64encode(self.data)
        shown = data.encode(errors="replace") if isinstance(data, str) else b""
        return extra.get("channel_binding") == self.kind and hmac.compare_digest(shown, right)

    def text(self) -> str:
        """The value of the attribute `c` (RFC 5802, section 7)."""
        return base64.b64encode(f"p={self.kind},,".encode() + self.data).decode()


class Scram:
    """Lets in who proves to know the password of its authid, and proves to it that the router knows the verifier."""

    def __init__(self, source: PrincipalSource[Verifier], method: str) -> None:
        """`method`: one of `METHODS`."""
        self.source: Final = source
        self._method: Final = method

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """One round: the client's nonce, ours, its proof, ours (with the grant)."""
        first = claim.extra.get("nonce")
        if not claim.authid:
            raise authid_missing()
        if not isinstance(first, str) or not 0 < len(first) <= NONCE_LENGTH_MAX:
            raise login_failed("no nonce")
        binding = _Binding.of(claim)
        found = yield from self.source.find(claim, self._method)
        nonce = first + base64.b64encode(chance.bytes(24)).decode()
        answer: Authenticate = yield SendChallenge(self._method, self._challenge(claim, found.principal, nonce))
        message = _authenticated(claim.authid, found.principal, (first, nonce), answer, binding)
        if not found.known or message is None:
            raise login_failed(found.cause if not found.known else "wrong proof")
        proof = base64.b64encode(hmac.digest(found.principal.server_key, message, hashlib.sha256)).decode()
        grant = Grant(
            found.name,
            found.principal.role,
            self._method,
            self.source.provider,
            {**found.extra, "verifier": proof, "scram_server_signature": proof},
            stable_digest(found.principal),
            Proved(self._method, claim.authid, self.source.digest(found.principal)),
        )
        return grant.within(found.principal.realm)

    def _challenge(self, claim: LoginRequest, verifier: Verifier, nonce: str) -> Mapping[str, Any]:
        kdf = verifier.kdf
        if kdf == ARGON2ID and self._method == _OF_WAMP and not claim.says_argon2id_13:
            kdf = _ARGON2ID_OF_WAMP
        extra = {"nonce": nonce, "salt": verifier.salt, "kdf": kdf, "iterations": verifier.iterations}
        return extra if verifier.memory is None else {**extra, "memory": verifier.memory}

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """As those of the source."""
        return self.source.standings(name, realm)


def in_base64(salt: str) -> str:
    """A salt as clients get it, from base64 or from hexadecimal digits; raises ValueError for anything else."""
    if _HEXADECIMAL.fullmatch(salt) is not None:
        return base64.b64encode(bytes.fromhex(salt)).decode()
    if not base64.b64decode(salt, validate=True):
        raise ValueError("there is no salt")
    return salt


def _authenticated(
    authid: str, verifier: Verifier, nonces: tuple[str, str], answer: Authenticate, bound: _Binding | None
) -> bytes | None:
    """The AuthMessage that the answer proves, or None if it proves none; `nonces`: the client's, and both together."""
    first, nonce = nonces
    if answer.extra.get("nonce", nonce) != nonce:
        return None
    if not bound.sent(answer.extra) if bound else answer.extra.get("channel_binding"):
        return None
    try:
        proof = base64.b64decode(answer.signature, validate=True)
    except (binascii.Error, ValueError):
        return None
    if len(proof) != hashlib.sha256().digest_size:
        return None
    name = authid.replace("=", "=3D").replace(",", "=2C")
    # RFC 5802 "c=" is base64 of "n,,"; Autobahn|Python leaves it empty, and the name as it is.
    for subject, binding in ((name, bound.text()),) if bound else ((name, "biws"), (authid, "")):
        text = f"n={subject},r={first},r={nonce},s={verifier.salt},i={verifier.iterations},c={binding},r={nonce}"
        message = text.encode(errors="replace")
        signature = hmac.digest(verifier.stored_key, message, hashlib.sha256)
        key = bytes(a ^ b for a, b in zip(proof, signature, strict=True))
        if hmac.compare_digest(hashlib.sha256(key).digest(), verifier.stored_key):
            return message
    return None
