"""WAMP's CBOR (RFC 8949). A client that speaks JSON never imports this module, and so does not need cbor2.

A payload is one encoded list: `[]`, `[args]` or `[args, kwargs]`. A message and a payload have fewer than 24 elements,
so the first byte of each holds its length.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from io import BytesIO
from typing import Any, Final

import cbor2

from wampha_client._json import check_names
from wampha_client._message_types import CALL, ERROR
from wampha_client._serializer import Serializer
from wampha_client._values import Encoder

_LIST: Final = 0x80  # plus the length
_ONE_BYTE_FOLLOWS: Final = 24
_LISTS: Final = [bytes((_LIST + length,)) for length in range(_ONE_BYTE_FOLLOWS)]
_CALL_ERROR: Final = cbor2.dumps([ERROR, CALL])[1:]


def encode_payload(args: Sequence[Any], kwargs: Mapping[str, Any], encoder: Encoder | None = None) -> bytes:
    """Return a payload. Raises TypeError or ValueError if CBOR cannot express a value."""
    check_names(kwargs)

    def convert(writer: cbor2.CBOREncoder, value: object) -> None:
        if encoder is None or (encoded := encoder(value)) is value:
            advice = "Convert it first, or in the client's `encoder`."
            raise TypeError(f"CBOR cannot carry a value of type {type(value).__name__}. {advice}")
        writer.encode(encoded)

    try:
        return cbor2.dumps([list(args), dict(kwargs)] if kwargs else [list(args)], default=convert)
    except cbor2.CBOREncodeError as error:
        raise ValueError(f"CBOR cannot carry a value: {error}") from None


def encode(head: Sequence[Any], payload: bytes) -> bytes:
    data = cbor2.dumps(head)
    if not payload:
        return data
    return b"".join((_LISTS[len(head) + payload[0] - _LIST], data[1:], memoryview(payload)[1:]))


def kind_of(data: bytes) -> int:
    """Return the type code of a message."""
    return data[2] if data[1] == _ONE_BYTE_FOLLOWS else data[1]


def decode_head(data: bytes, count: int) -> tuple[list[Any], bytes]:
    """Decode the first `count` elements of a message. Return them, and the unchanged rest as a payload."""
    remaining = data[0] - _LIST - count
    if not 0 <= remaining <= 2:
        raise ValueError("The message has a wrong number of elements.")
    stream = BytesIO(_LISTS[count] + data[1:])
    head: list[Any] = cbor2.load(stream)
    return head, _LISTS[remaining] + data[stream.tell() :]


class Cbor:
    """The serializer, with all types of cbor2."""

    subprotocol = "wamp.2.cbor"
    is_binary = True

    def encode_payload(self, args: Sequence[Any], kwargs: Mapping[str, Any], encoder: Encoder | None = None) -> bytes:
        return encode_payload(args, kwargs, encoder)

    def encode(self, head: Sequence[Any], payload: bytes) -> bytes:
        return encode(head, payload)

    def decode(self, data: bytes) -> Any:
        return cbor2.loads(data)

    def refused_call(self, data: bytes) -> int | None:
        return int(decode_head(data, 5)[0][2]) if data.startswith(_CALL_ERROR, 1) else None


CBOR: Final[Serializer] = Cbor()
