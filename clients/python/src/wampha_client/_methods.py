"""The login methods of WAMP's advanced profile. An instance serves one login."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets
from importlib import import_module
from typing import Any, ClassVar, Final


class Method:
    """A login without a challenge."""

    name: ClassVar[str] = ""

    def __init__(self, authid: str | None, secret: str) -> None:
        self._secret: Final = secret
        self.hello: Final[dict[str, Any]] = {"authmethods": [self.name]} if self.name else {}  # details of HELLO
        if authid:
            self.hello["authid"] = authid

    def answer(self, challenge: dict[str, Any]) -> str:
        """Return the signature for AUTHENTICATE."""
        raise NotImplementedError

    def check(self, welcome: dict[str, Any]) -> None:
        """Raise ValueError if the router has not proved who it is."""


class Ticket(Method):
    name = "ticket"

    def __init__(self, authid: str | None, secret: str) -> None:
        super().__init__(authid or "token", secret)

    def answer(self, challenge: dict[str, Any]) -> str:
        return self._secret


class WampCra(Method):
    name = "wampcra"

    def answer(self, challenge: dict[str, Any]) -> str:
        key = self._secret.encode()
        if salt := challenge.get("salt"):
            derived = hashlib.pbkdf2_hmac("sha256", key, salt.encode(), challenge["iterations"], challenge["keylen"])
            key = base64.b64encode(derived)
        return _text(hmac.digest(key, challenge["challenge"].encode(), "sha256"))


class Scram(Method):
    """WAMP-SCRAM (RFC 5802), without a channel binding."""

    name = "wamp-scram"

    def __init__(self, authid: str | None, secret: str) -> None:
        if not authid:
            raise TypeError("`password` needs an `authid`.")
        super().__init__(authid, secret)
        self._name: Final = authid.replace("=", "=3D").replace(",", "=2C")
        self._nonce: Final = _text(secrets.token_bytes(18))
        self._verifier = ""
        self.hello["authextra"] = {"nonce": self._nonce}

    def answer(self, challenge: dict[str, Any]) -> str:
        nonce = challenge["nonce"]
        salt = challenge["salt"]
        iterations = challenge["iterations"]
        if not nonce.startswith(self._nonce):
            raise ValueError("The router has changed the client's nonce.")
        if challenge["kdf"] == "pbkdf2":
            salted = hashlib.pbkdf2_hmac("sha256", self._secret.encode(), base64.b64decode(salt), iterations)
        else:
            cost = {"iterations": iterations, "memory_cost": challenge["memory"], "lanes": 1}
            argon2 = _cryptography("kdf.argon2").Argon2id(salt=base64.b64decode(salt), length=32, **cost)
            salted = argon2.derive(self._secret.encode())
        signed = f"n={self._name},r={self._nonce},r={nonce},s={salt},i={iterations},c=biws,r={nonce}".encode()
        key = hmac.digest(salted, b"Client Key", "sha256")
        signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
        self._verifier = _text(hmac.digest(hmac.digest(salted, b"Server Key", "sha256"), signed, "sha256"))
        return _text(bytes(one ^ other for one, other in zip(key, signature, strict=True)))

    def check(self, welcome: dict[str, Any]) -> None:
        if welcome.get("authmethod") in self.hello["authmethods"][:-1]:  # an earlier method has admitted the client
            return
        if not self._verifier or (welcome.get("authextra") or {}).get("verifier") != self._verifier:
            raise ValueError("The router has not proved that it knows the password. Check the URL.")


class Cryptosign(Method):
    name = "cryptosign"

    def __init__(self, authid: str | None, secret: str) -> None:
        if not re.fullmatch(r"[0-9a-fA-F]{64}", secret):
            raise ValueError("`private_key` must be an Ed25519 key of 64 hexadecimal digits.")
        super().__init__(authid, secret)
        keys = _cryptography("asymmetric.ed25519").Ed25519PrivateKey
        self._key: Final = keys.from_private_bytes(bytes.fromhex(secret))
        self.hello["authextra"] = {"pubkey": self._key.public_key().public_bytes_raw().hex()}

    def answer(self, challenge: dict[str, Any]) -> str:
        signed = bytes.fromhex(challenge["challenge"])
        if len(signed) != 32:  # never sign arbitrary data
            raise ValueError("The challenge must have 32 bytes.")
        return bytes(self._key.sign(signed) + signed).hex()


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _cryptography(module: str) -> Any:
    try:
        return import_module(f"cryptography.hazmat.primitives.{module}")
    except ImportError:
        raise ImportError("This login needs the package cryptography. Install wampha-client[login].") from None
