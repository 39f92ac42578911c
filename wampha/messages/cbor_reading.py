"""The fast reader for CBOR messages: it scans the header byte by byte, and keeps the rest as the payload.

It handles what encoders normally write: lists, maps and strings of definite length, and no tags (RFC 8949, section 3).
For anything else it raises, and the fallback reader takes over (`fallback_reader.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import cbor2

from wampha.base.gc_pause import uncollected
from wampha.messages import model
from wampha.messages.cbor_items import ONE_BYTE_FOLLOWS, TEXT, UNSIGNED, WIDTHS, argument, skip
from wampha.messages.element_limits import ElementLimits
from wampha.messages.loading import FAST_CBOR_RULES, load_item
from wampha.messages.options import EMPTY_LIST, SEALED, OptionsReader, is_transparent
from wampha.messages.payload import NOTHING, Payload
from wampha.messages.reading import INVOCATION, Unreadable
from wampha.messages.validation import ID_MAX, is_absent, is_map
from wampha.messages.values import CBOR

_EMPTY_MAP: Final = 0xA0
_ERROR: Final = 8

# A double with only one encoding, which cannot overlap itself. If a payload does not contain these bytes, finding the
# value right after the payload proves that the payload ends there. That takes half the time of counting bytes.
_SENTINEL: Final = b"\xfb\x3f\xf1\x99\x99\x99\x99\x99\x9a"
_SENTINEL_VALUE: Final = 1.1
_SEARCHED_BYTES: Final = 4096  # in a longer payload, the search for the sentinel takes longer than it saves


class CborReader:
    """The fast CBOR reader. It decodes each payload once, only to check that receivers can decode it."""

    def __init__(self, options: Mapping[str, OptionsReader], depth_max: int, limits: ElementLimits) -> None:
        self._options: Final = options
        self._limits: Final = limits
        self._short: Final = limits.short_bytes
        self._depth_max: Final = depth_max
        # message type -> (number of header elements, the method that reads on after the request id)
        self._rest: Final[Mapping[int, tuple[int, Callable[[bytes, int, int, int], Any]]]] = {
            _ERROR: (5, self._error),
            16: (4, self._publish),
            32: (4, self._subscribe),
            34: (3, self._unsubscribe),
            48: (4, self._call),
            49: (3, self._cancel),
            64: (4, self._register),
            66: (3, self._unregister),
            70: (3, self._yield),
        }

    def read(self, data: bytes, is_checked: bool = False) -> model.Received:
        """Parse one message. Raises ProtocolViolation; any other exception means that the fallback reader is needed."""
        if len(data) > self._short and not is_checked:
            self._limits.check(CBOR, data)
            with uncollected():  # the decoded values have no cycles, and are freed at once
                return self.read(data, is_checked=True)
        code, at = (data[1], 2) if data[1] != ONE_BYTE_FOLLOWS else (data[2], 3)
        elements, rest = self._rest[code]
        if code == _ERROR:
            answered, at = argument(data, at, UNSIGNED)
            if answered != INVOCATION:
                raise Unreadable
        request, at = _id(data, at)
        message: model.Received = rest(data, at, request, data[0] - 0x80 - elements)
        return message

    def _publish(self, data: bytes, at: int, request: int, count: int) -> model.Publish:
        options, at = self._read_options("PUBLISH", data, at)
        topic, at = _text(data, at)
        return model.Publish(request, options, topic, self._payload(data, at, count, options))

    def _call(self, data: bytes, at: int, request: int, count: int) -> model.Call:
        options, at = self._read_options("CALL", data, at)
        procedure, at = _text(data, at)
        return model.Call(request, options, procedure, self._payload(data, at, count, options))

    def _yield(self, data: bytes, at: int, request: int, count: int) -> model.Yield:
        options, at = self._read_options("YIELD", data, at)
        return model.Yield(request, options, self._payload(data, at, count, options))

    def _error(self, data: bytes, at: int, request: int, count: int) -> model.Error:
        details, at = self._read_options("ERROR", data, at)
        error, at = _text(data, at)
        return model.Error(INVOCATION, request, details, error, self._payload(data, at, count, details))

    def _subscribe(self, data: bytes, at: int, request: int, count: int) -> model.Subscribe:
        options, at = self._read_options("SUBSCRIBE", data, at)
        topic, at = _text(data, at)
        _require_end(data, at, count)
        return model.Subscribe(request, options, topic)

    def _register(self, data: bytes, at: int, request: int, count: int) -> model.Register:
        options, at = self._read_options("REGISTER", data, at)
        procedure, at = _text(data, at)
        _require_end(data, at, count)
        return model.Register(request, options, procedure)

    def _cancel(self, data: bytes, at: int, request: int, count: int) -> model.Cancel:
        options, at = self._read_options("CANCEL", data, at)
        _require_end(data, at, count)
        return model.Cancel(request, options)

    def _unsubscribe(self, data: bytes, at: int, request: int, count: int) -> model.Unsubscribe:
        subscription, at = self._last_id("UNSUBSCRIBE", data, at, count)
        return model.Unsubscribe(request, subscription)

    def _unregister(self, data: bytes, at: int, request: int, count: int) -> model.Unregister:
        registration, at = self._last_id("UNREGISTER", data, at, count)
        return model.Unregister(request, registration)

    def _last_id(self, message: str, data: bytes, at: int, count: int) -> tuple[int, int]:
        value, at = _id(data, at)
        if count == 1:  # Autobahn may append an options map
            _, at = self._read_options(message, data, at)
            count = 0
        _require_end(data, at, count)
        return value, at

    def _read_options(self, message: str, data: bytes, at: int) -> tuple[model.Options, int]:
        if data[at] == _EMPTY_MAP:
            return model.NO_OPTIONS, at + 1
        reader = self._options[message]
        end = skip(data, at, at + reader.bytes_max)
        if end > at + reader.bytes_max:
            reader.refuse_length()
        return reader.read(data[at:end]), end

    def _payload(self, data: bytes, at: int, count: int, options: model.Options) -> Payload:
        if count == 0:
            _require_end(data, at, count)
            return NOTHING
        elements = data[at:]
        decoded = self._decode_elements(elements, count)
        if type(decoded[0]) is not list:
            if is_absent(decoded[0]):
                elements = EMPTY_LIST[CBOR] + elements[skip(elements, 0, len(elements)) :]
            elif type(decoded[0]) not in SEALED or count > 1 or not is_transparent(options):
                raise Unreadable
        if count > 1 and not is_map(decoded[1]):
            if not is_absent(decoded[1]):
                raise Unreadable
            return Payload(CBOR, 1, elements[:-1])
        return Payload(CBOR, count, elements)

    def _decode_elements(self, elements: bytes, count: int) -> list[Any]:
        if count not in (1, 2):
            raise Unreadable
        depth_max = self._depth_max + 1
        if len(elements) > _SEARCHED_BYTES or _SENTINEL in elements:
            whole: list[Any] = load_item(bytes((0x80 + count,)) + elements, depth_max, FAST_CBOR_RULES)
            return whole
        framed = bytes((0x81 + count,)) + elements + _SENTINEL
        decoded: list[Any] = cbor2.loads(framed, **FAST_CBOR_RULES, max_depth=depth_max)
        if type(decoded[-1]) is not float or decoded[-1] != _SENTINEL_VALUE:
            raise Unreadable
        return decoded


def _id(data: bytes, at: int) -> tuple[int, int]:
    first = data[at]
    at += 1
    if first >= ONE_BYTE_FOLLOWS:
        width = WIDTHS[first]
        first = int.from_bytes(data[at : at + width], "big")
        at += width
    if first > ID_MAX:
        raise Unreadable
    return first, at


def _text(data: bytes, at: int) -> tuple[str, int]:
    """Return the string at offset `at`, and its end. The end is beyond `len(data)` if the string is truncated."""
    length = data[at] - (TEXT << 5)
    if 0 <= length < ONE_BYTE_FOLLOWS:
        at += 1
    else:
        length, at = argument(data, at, TEXT)
    end = at + length
    return str(data[at:end], "utf8"), end


def _require_end(data: bytes, at: int, count: int) -> None:
    if count or at != len(data):
        raise Unreadable
