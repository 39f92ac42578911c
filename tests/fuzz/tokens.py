"""Placeholders for existing ids, which an input cannot know. They are replaced before the input is sent.

An input then has the same meaning in every run, whatever ids the core has generated. An id replaces a two-byte number,
which all three formats allow anywhere. A replaced string keeps its length.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from struct import pack
from typing import Final

from wampha.messages.payload import Family

ID_FIRST: Final = 61000
NAMES: Final = (
    # the client's own latest ids
    *("request", "session", "subscription", "registration", "invocation", "publication", "call"),
    *("bystander", "bystanders_subscription", "bystanders_registration", "elsewhere"),
    *("first_subscription", "first_registration", "first_invocation", "stranger"),
)
TOKENS: Final = tuple(range(ID_FIRST, ID_FIRST + len(NAMES)))
SAME: Final = {"resume_token": "token:" * 11}
"""String placeholders by name. A value replaces its placeholder only if both have the same length."""

_FIRST: Final = pack(">H", ID_FIRST)
_LAST: Final = bytes((_FIRST[1] + len(NAMES) - 1,))
_RANGE: Final = b"[" + re.escape(_FIRST[1:]) + b"-" + re.escape(_LAST) + b"]"
_MAYBE: Final = {Family.JSON: b"610", Family.MSGPACK: b"\xcd" + _FIRST[:1], Family.CBOR: b"\x19" + _FIRST[:1]}
_FOUND: Final = {
    Family.JSON: re.compile(rb"(?<![\d.])610[01]\d(?![\d.])"),
    Family.MSGPACK: re.compile(b"\xcd" + re.escape(_FIRST[:1]) + _RANGE, re.DOTALL),
    Family.CBOR: re.compile(b"\x19" + re.escape(_FIRST[:1]) + _RANGE, re.DOTALL),
}


def with_ids(family: Family, data: bytes, known: Callable[[str], int]) -> bytes:
    """Replace the id placeholders in a message with real ids."""
    if _MAYBE[family] not in data:
        return data
    return _FOUND[family].sub(lambda found: _written(family, found[0], known), data)


def _written(family: Family, token: bytes, known: Callable[[str], int]) -> bytes:
    number = int(token) if family is Family.JSON else int.from_bytes(token[1:], "big")
    if not 0 <= number - ID_FIRST < len(NAMES):
        return token
    value = known(NAMES[number - ID_FIRST])
    if family is Family.JSON:
        return b"%d" % value
    return (b"\xcf" if family is Family.MSGPACK else b"\x1b") + pack(">Q", value)
