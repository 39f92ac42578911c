"""Build and parse resume tokens: `NODE:SECRET`, or `NODE:SECRET.COOKIE.AUTHENTICATOR`.

The last two parts are digests in hexadecimal, and either may be empty. They name the login cookie whose logout ends the
session, and the authenticator that admitted it. The cluster keeps a digest of the whole token, so a client cannot
change them, and every node can read them after the session's node has died.

SECRET starts with `v` if the router has verified the session's name.
"""

from __future__ import annotations

import hashlib
from typing import Final

_VERIFIED: Final = "v"  # not a hexadecimal digit


def make_token(node: str, secret: str, cookie: bytes, authenticator: bytes, *, verified: bool = False) -> str:
    secret = _VERIFIED + secret if verified else secret
    return f"{node}:{secret}.{cookie.hex()}.{authenticator.hex()}" if cookie or authenticator else f"{node}:{secret}"


def digest_of(token: str) -> bytes:
    """Return the token's hash, which the cluster stores instead of the token."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def home_of(token: str) -> str:
    """Return the name of the node that issued the token; arbitrary text for an invalid token."""
    return token.rpartition(":")[0]


def has_verified_name(token: str) -> bool:
    return token.rpartition(":")[2].startswith(_VERIFIED)


def cookie_of(token: str) -> bytes:
    return _part(token, 1)


def authenticator_of(token: str) -> bytes:
    return _part(token, 2)


def _part(token: str, place: int) -> bytes:
    try:
        return bytes.fromhex(token.rpartition(":")[2].split(".", 3)[place])
    except (IndexError, ValueError):
        return b""
