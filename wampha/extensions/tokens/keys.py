"""Read an issuer's keys. A key's type decides its algorithms, so a token cannot choose a weaker or a different one."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

import jwt
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_public_key
from jwt.algorithms import RSAAlgorithm

from wampha.auth.digests import stable_digest

KEYS_MAX: Final = 100  # per issuer
_RSA_BITS: Final = range(2048, 8193)  # smaller keys are weak, and larger ones slow
_FIELD_CHARACTERS_MAX: Final = 2000  # of a key's member; the largest RSA modulus has 1366
_RSA: Final = frozenset(("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"))
_CURVES: Final = {"secp256r1": "ES256", "secp384r1": "ES384", "secp521r1": "ES512"}
_EDWARDS: Final = {"Ed25519": "EdDSA", "Ed448": "EdDSA"}  # RFC 9864's names -> PyJWT's
_HMAC: Final = frozenset(("HS256", "HS384", "HS512"))
ALGORITHMS: Final = _RSA | _HMAC | {*_CURVES.values(), *_EDWARDS, "EdDSA"}
_SECRET_ENDS: Final = (b"", b"\n", b"\r\n")
_READERS: Final = {"RSA": "RS256", "EC": "ES256", "OKP": "EdDSA"}  # key type -> an algorithm that reads it
_PUBLIC_FIELDS: Final = ("kty", "kid", "alg", "crv", "n", "e", "x", "y")
_PEM: Final = re.compile(r"-----BEGIN ([A-Z ]+)-----.*?-----END \1-----", re.DOTALL)
UNUSABLE: Final = "has no usable signing key (RSA with 2048 to 8192 bits, P-256, P-384, P-521, Ed25519 or Ed448)"

Jwk = dict[str, str]


class KeysUnusable(Exception):
    """The keys cannot be fetched or read. The message says why, and quotes no key."""


class Key(NamedTuple):
    id: str | None  # a key without an id is tried for every token
    algorithms: frozenset[str]
    material: Any
    fingerprint: bytes  # the same for each form and id of the key; nodes compare it, also during an upgrade

    @classmethod
    def of(cls, key_id: str | None, algorithms: frozenset[str], material: Any) -> Key:
        if isinstance(material, bytes):
            encoded = material
        else:
            encoded = material.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        # HMAC replaces a long secret with its plain hash, so that hash could sign tokens.
        return cls(key_id, algorithms, material, stable_digest(("signing key", encoded)))

    def __repr__(self) -> str:
        return f"<Key {self.id!r}>"

    def verifies(self, algorithm: str, signed: bytes, signature: bytes) -> bool:
        """Return True if the signature is right. `algorithm` must be one of this key's.

        A secret also counts with a final line break. `{file: ...}` removes that, but a signer may use the whole file.
        """
        verifier = jwt.get_algorithm_by_name(_EDWARDS.get(algorithm, algorithm))
        if isinstance(self.material, bytes):
            return any(verifier.verify(signed, self.material + end, signature) for end in _SECRET_ENDS)
        return bool(verifier.verify(signed, self.material, signature))


def is_for_secret(algorithm: str) -> bool:
    return algorithm in _HMAC


def secret_keys(secrets: Iterable[str]) -> tuple[Key, ...]:
    return tuple(Key.of(None, _HMAC, each.encode(errors="replace")) for each in secrets)


def read_keys(text: str) -> tuple[Key, ...]:
    """Read a JWKS, one JWK, or PEM keys and certificates. Raises KeysUnusable."""
    text = text.strip()
    if "PRIVATE KEY-----" in text:
        raise KeysUnusable("contains a private key; export the public one with: openssl pkey -pubout")
    try:
        if text.startswith("{"):
            document = json.loads(text)
            return _usable(keys_of(public_jwks({"keys": [document]} if "kty" in document else document)))
        found = [_from_pem(each[1], each[0].encode()) for each in _PEM.finditer(text)]
    except (ValueError, RecursionError, UnsupportedAlgorithm):
        found = []
    if not found:
        raise KeysUnusable("should be a JWKS, or public keys or certificates in PEM; to read a file, use {file: PATH}")
    return _usable(Key.of(None, _algorithms(each), each) for each in found[:KEYS_MAX])


def _from_pem(label: str, pem: bytes) -> Any:
    return x509.load_pem_x509_certificate(pem).public_key() if label == "CERTIFICATE" else load_pem_public_key(pem)


def public_jwks(document: Any) -> list[Jwk]:
    """Return the public parts of the signing keys in a parsed JWKS or map of certificates. Raises KeysUnusable."""
    entries = document.get("keys", _certified_jwks(document)) if isinstance(document, dict) else None
    if not isinstance(entries, list):
        raise KeysUnusable('is not a JWKS: it has no list "keys"')
    signing = [each for each in entries if isinstance(each, dict) and _signs(each)]
    if len(signing) > KEYS_MAX:
        raise KeysUnusable(f"has more than {KEYS_MAX} signing keys")
    return [{name: each[name] for name in _PUBLIC_FIELDS if _is_short_text(each.get(name))} for each in signing]


def _certified_jwks(document: Mapping[str, Any]) -> list[Any] | None:
    """Convert Google's map from key ids to RSA certificates in PEM. Return None for any other document."""
    if len(document) > KEYS_MAX:
        return None
    try:
        keys = {kid: _from_pem("CERTIFICATE", str(pem).encode()) for kid, pem in document.items()}
        return [{**RSAAlgorithm.to_jwk(key, as_dict=True), "kid": kid} for kid, key in keys.items()] or None
    except (jwt.PyJWTError, ValueError, AttributeError, UnsupportedAlgorithm):
        return None


def _signs(jwk: Mapping[str, Any]) -> bool:
    operations = jwk.get("key_ops")
    return jwk.get("use") in (None, "sig") and (not isinstance(operations, list) or "verify" in operations)


def _is_short_text(value: object) -> bool:
    return isinstance(value, str) and len(value) <= _FIELD_CHARACTERS_MAX and value.isprintable()


def keys_of(jwks: Iterable[Jwk]) -> tuple[Key, ...]:
    """Build the keys from the result of `public_jwks`, skipping unusable ones."""
    return tuple(key for key in map(_from_jwk, jwks) if key is not None and key.algorithms)


def _from_jwk(jwk: Jwk) -> Key | None:
    try:
        material = jwt.get_algorithm_by_name(_READERS[jwk["kty"]]).from_jwk(jwk)
    except (jwt.PyJWTError, LookupError, ValueError, TypeError, OverflowError, UnsupportedAlgorithm):
        return None
    algorithms = _algorithms(material)
    named = jwk.get("alg")
    if named is not None and not ("EdDSA" in algorithms and named in algorithms):
        algorithms &= {named}
    return Key.of(jwk.get("kid"), algorithms, material)


def _algorithms(key: object) -> frozenset[str]:
    if isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS:
        return _RSA
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _CURVES:
        return frozenset((_CURVES[key.curve.name],))
    if isinstance(key, ed25519.Ed25519PublicKey):
        return frozenset(("EdDSA", "Ed25519"))
    return frozenset(("EdDSA", "Ed448") if isinstance(key, ed448.Ed448PublicKey) else ())


def _usable(keys: Iterable[Key]) -> tuple[Key, ...]:
    usable = tuple(key for key in keys if key.algorithms)
    if not usable:
        raise KeysUnusable(UNUSABLE)
    return usable
