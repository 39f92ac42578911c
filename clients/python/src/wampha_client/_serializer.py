"""The format of a connection's messages. JSON is the default, and `_cbor.py` has the other one."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

from wampha_client import _json
from wampha_client._values import Encoder

Payload = str | bytes  # args and kwargs, in a form that only their serializer knows; it is empty if there are none

_CALL_ERROR: Final = re.compile(rb"\[8, ?48, ?(\d+),")  # finds the request id without decoding each message twice


class Serializer(Protocol):
    """A format of WAMP messages."""

    subprotocol: str
    is_binary: bool

    def encode_payload(self, args: Sequence[Any], kwargs: Mapping[str, Any], encoder: Encoder | None = None) -> Payload:
        """Return the last elements of a message. Raises TypeError or ValueError if the format lacks a value."""

    def encode(self, head: Sequence[Any], payload: Any) -> bytes:
        """Return a whole message. `payload` is empty, or a result of `encode_payload`."""

    def decode(self, data: bytes) -> Any: ...

    def refused_call(self, data: bytes) -> int | None:
        """Return the request id if the message is the ERROR for a call."""


class _Json:
    subprotocol = "wamp.2.json"
    is_binary = False

    def encode_payload(self, args: Sequence[Any], kwargs: Mapping[str, Any], encoder: Encoder | None = None) -> str:
        return _json.encode_payload(args, kwargs, encoder)

    def encode(self, head: Sequence[Any], payload: str) -> bytes:
        return _json.encode(head, payload)

    def decode(self, data: bytes) -> Any:
        return _json.decode(data)

    def refused_call(self, data: bytes) -> int | None:
        error = _CALL_ERROR.match(data)
        return int(error[1]) if error else None


JSON: Final[Serializer] = _Json()
