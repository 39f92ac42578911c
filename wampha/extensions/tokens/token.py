"""Take a JSON Web Token apart. Nothing in it can be trusted until its signature is checked."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import jwt
from jwt.utils import base64url_decode

from wampha.auth.steps import login_failed
from wampha.errors import SessionRefused
from wampha.extensions.tokens.keys import ALGORITHMS

TOKEN_BYTES_MAX: Final = 32 * 1024  # Entra ID's tokens reach 11 KB with its maximum of 200 groups
_CLAIM_SHOWN_MAX: Final = 200  # characters of a claim in a message
# The header is a JSON object in base64, so it starts with `ey` or `ew`.
_FORM: Final = re.compile(r"\s{0,9}(?i:bearer )?e[wy][\w=-]{10,}+\.(?:[\w=-]{0,999}\.|[\w=-]{1000})", re.ASCII)
_BEARER: Final = re.compile("^bearer ", re.IGNORECASE)
_ENCRYPTED_DOTS: Final = 4


class Token(NamedTuple):
    header: Mapping[str, Any]
    claims: Mapping[str, Any]
    signed: bytes
    signature: bytes

    def __repr__(self) -> str:
        return "<Token>"

    @property
    def algorithm(self) -> str:
        return str(self.header["alg"])

    def claim(self, path: Sequence[str]) -> Any:
        """Return the claim at this path of names, or None."""
        value: Any = self.claims
        for name in path:
            value = value.get(name) if isinstance(value, dict) else None
        return value


def looks_like_token(ticket: str) -> bool:
    return _FORM.match(ticket) is not None


def parse(ticket: str) -> Token:
    """Return the token's parts. Raise SessionRefused if it is malformed or has no acceptable signature algorithm."""
    if len(ticket) > TOKEN_BYTES_MAX:
        raise refused(f"is longer than {TOKEN_BYTES_MAX} bytes; let the issuer put fewer groups into it")
    text = _BEARER.sub("", ticket.strip())
    if not looks_like_token(text) or not text.isascii():
        raise refused("is not a JWT; some providers issue an opaque access token unless the client names an audience")
    if text.count(".") == _ENCRYPTED_DOTS:
        raise refused("is encrypted (JWE); ask the provider for a signed token with this router's audience")
    try:
        parts = jwt.api_jws.decode_complete(text, options={"verify_signature": False})
        header = base64url_decode(text.partition(".")[0])
        _, claims = (json.loads(each.decode("utf-8-sig")) for each in (header, parts["payload"]))  # RFC 8725, 3.7
    except (jwt.PyJWTError, ValueError, RecursionError):  # the library's message may quote the token
        raise refused("is malformed, cut short or not in UTF-8, or has an unknown critical header") from None
    if not isinstance(claims, dict):
        raise refused("has no claims")
    algorithm = parts["header"].get("alg")
    if not isinstance(algorithm, str) or algorithm not in ALGORITHMS:
        raise refused(f"has the algorithm {shown(algorithm)}, which is never accepted")
    return Token(parts["header"], claims, text.rpartition(".")[0].encode(), parts["signature"])


def refused(cause: str) -> SessionRefused:
    """Return the error for a bad token. `cause` continues the words "the token", and only the log shows it."""
    return login_failed(f"the token {cause}")


def shown(value: object) -> str:
    """Return a claim or header for a message: quoted, escaped and short."""
    is_flat = not isinstance(value, dict | list) or not any(isinstance(each, dict | list) for each in value)
    text = repr(value) if is_flat and not isinstance(value, dict) else "{...}"
    return text if len(text) <= _CLAIM_SHOWN_MAX else text[:_CLAIM_SHOWN_MAX] + "..."
