"""WAMP's JSON, in which a string of NUL and base64 is a binary value."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import cache, partial
from typing import Any, Final

from wampha_client._host import LOG
from wampha_client._values import Encoder

_BINARY: Final = re.compile(r'"(?<!\\")\\u0000')  # the start of such a string


def encode_payload(args: Sequence[Any], kwargs: Mapping[str, Any], encoder: Encoder | None = None) -> str:
    """Return the last elements of a message. Raises TypeError or ValueError if JSON cannot express a value."""
    check_names(kwargs)
    binaries = 0

    def convert(value: object) -> object:
        nonlocal binaries
        if isinstance(value, bytes | bytearray | memoryview):
            binaries += 1
            return "\0" + base64.b64encode(value).decode()
        if isinstance(value, Decimal):
            return str(value)
        if encoder is not None and (encoded := encoder(value)) is not value:
            return encoded
        advice = "Convert it first, or in the client's `encoder`."
        raise TypeError(f"JSON cannot carry a value of type {type(value).__name__}. {advice}")

    elements = [list(args), dict(kwargs)] if kwargs else [list(args)]
    dump = partial(json.dumps, separators=(",", ":"), ensure_ascii=False, default=convert)
    text = dump(elements)
    if len(_BINARY.findall(text)) > binaries:
        text = dump(_with_bytes(json.loads(text), is_strict=True))  # the router refuses base64 with line breaks
        warn_of_nul()
    return text[1:-1]


def check_names(kwargs: Mapping[str, Any]) -> None:
    if not all(type(name) is str for name in kwargs):
        raise TypeError("The names in `kwargs` must be strings.")


@cache
def warn_of_nul() -> None:
    LOG.warning("A string that starts with NUL counts as base64, and arrives as a binary value. Pass bytes.")


def encode(message: Sequence[Any], payload: str = "") -> bytes:
    text = json.dumps(message, separators=(",", ":"))
    return (f"{text[:-1]},{payload}]" if payload else text).encode(errors="backslashreplace")  # for lone surrogates


def decode(data: bytes) -> Any:
    message = json.loads(data)
    return _with_bytes(message) if b'"\\u0000' in data else message


def _with_bytes(value: Any, *, is_strict: bool = False) -> Any:
    if type(value) is list:
        return [_with_bytes(each, is_strict=is_strict) for each in value]
    if type(value) is dict:
        return {key: _with_bytes(each, is_strict=is_strict) for key, each in value.items()}
    try:
        return binary_of(value) if type(value) is str and value[:1] == "\0" else value
    except ValueError:
        if is_strict:
            raise
        return value  # the router checks payloads, but not names


def binary_of(text: str) -> bytes:
    """Decode a string of NUL and base64. Raises ValueError."""
    try:
        return base64.b64decode(text[1:])
    except ValueError:
        raise ValueError("A string that starts with NUL must continue with base64. Pass bytes.") from None
