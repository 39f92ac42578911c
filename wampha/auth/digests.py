"""Whether authentication would yield the same again.

A *standing* is a digest of all of a principal by which it is let in: role, realm, secret or key. A session remembers
the one by which it came (`steps.Proved`), and ends when it is none of its principal any more. Who may come back later,
by a cookie or a token, is remembered by a digest of that secret and the standing together, which tells nobody who sees
it anything about the principal.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable
from typing import Any, Final

import msgspec

_BYTES: Final = 16
# Of all whom an authenticator lets in: what it would say now is not known.
DYNAMIC_DIGEST: Final = b"asked"

DigestMatcher = Callable[[bytes], bool]  # whether this is the standing of that time


class Holder(msgspec.Struct, frozen=True):
    """A principal: whoever has something that proves it."""

    def standings(self) -> tuple[bytes, ...]:
        """Its standing, or those of all that would do alone."""
        return (stable_digest(self),)


def stable_digest(principal: Any) -> bytes:
    """16 bytes that change when anything of the principal does."""
    return hashlib.sha256(msgspec.msgpack.encode(principal)).digest()[:_BYTES]


def evidence(secret: str, standing: bytes) -> bytes:
    """16 bytes by secret and standing together."""
    return hmac.digest(secret.encode(errors="replace"), standing, hashlib.sha256)[:_BYTES]


def matches_digest(standing: bytes) -> DigestMatcher:
    """Compares with a standing."""
    return lambda other: hmac.compare_digest(other, standing)


def matches_evidence(secret: str, proof: bytes) -> DigestMatcher:
    """Compares with the standing that, with this secret, makes the evidence `proof`."""
    return lambda other: hmac.compare_digest(evidence(secret, other), proof)
