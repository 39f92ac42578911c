"""The digest by which two sites compare a retained value (protocol rule 644). All releases must compute it alike."""

from __future__ import annotations

import hashlib
from typing import Final

from wampha.messages.payload import Family, Payload, Untranscodable

_DIGEST_BYTES: Final = 8
_NO_ARGS: Final = b"\x80"
_NO_KWARGS: Final = b"\xa0"


def value_digest(payload: Payload) -> bytes:
    """Return a digest that depends neither on the payload's format, nor on empty `args` and `kwargs`."""
    try:
        data = payload.readable(takes_binary=False).data_in(Family.CBOR) or _NO_ARGS
    except Untranscodable:
        data = payload.data
    if payload.count < 2:
        data += _NO_KWARGS
    return hashlib.blake2b(data, digest_size=_DIGEST_BYTES).digest()
