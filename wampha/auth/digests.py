"""Digests of principals, which show whether an earlier login would still succeed.

A digest covers the principal's role, realm, and secret or key. A session stores the digest that it logged in with
(`steps.Proved.credential_digest`), and ends when its principal no longer has that digest. Principals from an
authenticator share one constant digest, so a change there ends no session. For a cookie or resume token, the cluster
stores *evidence*: an HMAC of the digest, keyed with the cookie or token, which reveals nothing about the principal.

The evidence of a login that expires ends with that time (rule 131).

Digests are stored, and shared with other releases. They cover the names and order of a principal's fields, so never
rename, add or reorder those.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable
from typing import Any, Final

import msgspec

_BYTES: Final = 16
# Shared by all principals from an authenticator, because the router cannot know what it would answer now.
DYNAMIC_DIGEST: Final = b"asked"

DigestMatcher = Callable[[bytes], bool]  # returns True for the digest of the original login


class Holder(msgspec.Struct, frozen=True):
    """The base class of principals: users who hold a secret, key or certificate."""

    def current_digests(self) -> tuple[bytes, ...]:
        """Return a hash of role, realm and credential for each credential that is enough to log in."""
        return (stable_digest(self),)


def stable_digest(value: Any) -> bytes:
    """Return a 16-byte digest of a principal or other value. It changes when any field changes."""
    return hashlib.sha256(msgspec.msgpack.encode(value)).digest()[:_BYTES]


def evidence(secret: str, digest: bytes, expires_ms: int = 0) -> bytes:
    """Return the 16-byte HMAC of a principal's digest, keyed with a cookie or resume token, and the login's expiry."""
    return with_expiry(hmac.digest(secret.encode(errors="replace"), digest, hashlib.sha256), expires_ms)


def with_expiry(proof: bytes, expires_ms: int) -> bytes:
    """Return the evidence `proof` with another expiry; with 0, without one."""
    return proof[:_BYTES] + (expires_ms.to_bytes(8) if expires_ms else b"")


def expiry_of(proof: bytes) -> int:
    """Return the expiry in the evidence `proof`, in milliseconds since 1970, or 0 if it has none."""
    return int.from_bytes(proof[_BYTES:])


def has_expired(expires_ms: int, wall_ms: Callable[[], int]) -> bool:
    return expires_ms != 0 and expires_ms <= wall_ms()


def matches_digest(digest: bytes) -> DigestMatcher:
    """Return a function that compares its argument with `digest`, in constant time."""
    return lambda other: hmac.compare_digest(other, digest)


def matches_evidence(secret: str, proof: bytes) -> DigestMatcher:
    """Return a function that checks whether the HMAC of its argument, keyed with `secret`, equals `proof`."""
    return lambda other: hmac.compare_digest(evidence(secret, other), proof[:_BYTES])
