"""The client side of WAMP authentication: build HELLO, answer CHALLENGE and verify WELCOME."""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
from collections.abc import Mapping
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from wampha.cli.client.target import Credentials

ITERATIONS_MAX: Final = 10_000_000  # limits the work that a router can demand from the client
_MEMORY_KIB_MAX: Final = 4 * 1024 * 1024
_ARGON2ID: Final = ("argon2id13", "argon2id-13")  # the name in the specification, and Autobahn's name


class LoginError(Exception):
    """The client rejects the router's CHALLENGE or WAMP-SCRAM server signature. The message says why."""


class Login:
    """The client's side of one WAMP login: it fills in HELLO, answers CHALLENGE and verifies WELCOME."""

    def __init__(self, credentials: Credentials, nonce: str | None = None) -> None:
        """Use a random WAMP-SCRAM nonce unless `nonce` is given."""
        self._credentials: Final = credentials
        self._nonce: Final = nonce or base64.b64encode(os.urandom(16)).decode()
        self._server_signature: str | None = None  # the WAMP-SCRAM server signature that WELCOME must carry

    def offer(self) -> dict[str, Any]:
        """Return the authentication arguments for HELLO."""
        method = self._credentials.method
        authid = self._credentials.authid
        if method == "anonymous":
            offered = {"authmethods": ["anonymous", "tls"]} if self._credentials.certificate else {}
            return {**offered, "authid": authid} if authid else offered
        return {"authmethods": [method], "authid": authid, "authextra": self._extra()}

    def _extra(self) -> dict[str, Any] | None:
        if self._credentials.method == "cryptosign":
            return {"pubkey": self._key().public_key().public_bytes_raw().hex(), "channel_binding": None}
        if self._credentials.method == "wamp-scram":
            return {"nonce": self._nonce, "channel_binding": None}
        return None

    def answer(self, method: str, extra: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
        """Answer a CHALLENGE: return the signature and extra for AUTHENTICATE. Raises LoginError."""
        if method != self._credentials.method:
            raise LoginError(f"the router asked for method {method}, which the client did not offer")
        try:
            return _ANSWERS[method](self, extra)
        except (KeyError, TypeError, ValueError) as error:
            raise LoginError(f"the router sent an invalid challenge: {type(error).__name__} {error}") from None

    def check(self, extra: Mapping[str, Any] | None) -> None:
        """Verify the WAMP-SCRAM server signature in WELCOME's authextra, or raise LoginError. Skip other methods."""
        if self._credentials.method != "wamp-scram":
            return
        if self._server_signature is None:
            raise LoginError("the router skipped the WAMP-SCRAM challenge; it may be an impostor")
        signature = (extra or {}).get("scram_server_signature") or (extra or {}).get("verifier") or ""
        if not hmac.compare_digest(str(signature).encode(), self._server_signature.encode()):
            raise LoginError("the router's WAMP-SCRAM signature is wrong or missing; it may be an impostor")

    def _key(self) -> Ed25519PrivateKey:
        assert self._credentials.key is not None
        return Ed25519PrivateKey.from_private_bytes(self._credentials.key)

    def _ticket(self, extra: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
        assert self._credentials.ticket is not None
        return self._credentials.ticket, {}

    def _wampcra(self, extra: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
        assert self._credentials.secret is not None
        secret = self._credentials.secret.encode()
        if extra.get("salt") is not None:
            rounds = _check_range(extra.get("iterations", 1000), ITERATIONS_MAX)
            length = _check_range(extra.get("keylen", 32), 64)
            secret = base64.b64encode(hashlib.pbkdf2_hmac("sha256", secret, extra["salt"].encode(), rounds, length))
        return base64.b64encode(hmac.digest(secret, extra["challenge"].encode(), "sha256")).decode(), {}

    def _cryptosign(self, extra: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
        challenge = bytes.fromhex(extra["challenge"])
        if len(challenge) != 32:  # never sign arbitrary data
            raise ValueError("the challenge must have 32 bytes")
        return self._key().sign(challenge).hex() + extra["challenge"], {}

    def _scram(self, extra: Mapping[str, Any]) -> tuple[str, dict[str, Any]]:
        """Return the client proof and extra for AUTHENTICATE (RFC 5802). Store the server signature to expect."""
        if not extra["nonce"].startswith(self._nonce):
            raise ValueError("the nonce does not start with the client's nonce")
        salted = self._salted(extra)
        name = str(self._credentials.authid).replace("=", "=3D").replace(",", "=2C")
        message = (
            f"n={name},r={self._nonce},r={extra['nonce']},s={extra['salt']},i={extra['iterations']},"
            f"c=biws,r={extra['nonce']}"
        ).encode()
        client = hmac.digest(salted, b"Client Key", "sha256")
        signature = hmac.digest(hashlib.sha256(client).digest(), message, "sha256")
        server = hmac.digest(hmac.digest(salted, b"Server Key", "sha256"), message, "sha256")
        self._server_signature = base64.b64encode(server).decode()
        proof = bytes(a ^ b for a, b in zip(client, signature, strict=True))
        return base64.b64encode(proof).decode(), {"nonce": extra["nonce"], "channel_binding": None, "cbind_data": None}

    def _salted(self, extra: Mapping[str, Any]) -> bytes:
        assert self._credentials.secret is not None
        password = self._credentials.secret.encode()
        salt = base64.b64decode(extra["salt"], validate=True)
        rounds = _check_range(extra["iterations"], ITERATIONS_MAX)
        if extra["kdf"] == "pbkdf2":
            return hashlib.pbkdf2_hmac("sha256", password, salt, rounds)
        if extra["kdf"] not in _ARGON2ID:
            raise ValueError(f"unknown kdf {extra['kdf']}")
        memory = _check_range(extra["memory"], _MEMORY_KIB_MAX)
        return Argon2id(salt=salt, length=32, iterations=rounds, lanes=1, memory_cost=memory).derive(password)


def _check_range(value: Any, maximum: int) -> int:
    if not isinstance(value, int) or not 0 < value <= maximum:
        raise ValueError(f"{value!r} is not between 1 and {maximum}")
    return value


_ANSWERS: Final = {
    "ticket": Login._ticket,
    "wampcra": Login._wampcra,
    "cryptosign": Login._cryptosign,
    "wamp-scram": Login._scram,
}
