"""Encode values in each format, including encodings that no library writes, as the basis for mutations."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from struct import pack
from typing import Any, Final

import cbor2
import msgpack

from wampha.messages.payload import Family


@dataclass(frozen=True, slots=True)
class Octets:
    """Raw bytes that are written unchanged in place of a value."""

    octets: bytes


@dataclass(frozen=True, slots=True)
class Pairs:
    """A map that allows keys of any type, and duplicate keys."""

    pairs: Sequence[tuple[Any, Any]]

    def items(self) -> Sequence[tuple[Any, Any]]:
        return self.pairs

    def __len__(self) -> int:
        return len(self.pairs)


class Writer:
    """Encodes values, with the longest encoding if `long` is set. Unknown types become null."""

    def __init__(self, long: bool) -> None:
        self._long: Final = long
        self._by_type: Final[Mapping[type, Callable[[Any], bytes]]] = {
            list: self._list,
            dict: self._map,
            Pairs: self._map,
            str: self._text,
            bytes: self._binary,
            int: self._integer,
            float: self._float,
            bool: self._literal,
            Octets: lambda value: value.octets,
        }

    def write(self, value: Any) -> bytes:
        """Encode a value and everything nested in it."""
        write = self._by_type.get(type(value))
        return self._literal(None) if write is None else write(value)

    def _list(self, value: list[Any]) -> bytes:
        raise NotImplementedError

    def _map(self, value: Any) -> bytes:
        raise NotImplementedError

    def _text(self, value: str) -> bytes:
        raise NotImplementedError

    def _binary(self, value: bytes) -> bytes:
        raise NotImplementedError

    def _integer(self, value: int) -> bytes:
        raise NotImplementedError

    def _float(self, value: float) -> bytes:
        raise NotImplementedError

    def _literal(self, value: bool | None) -> bytes:
        raise NotImplementedError

    def _joined(self, values: Iterable[Any]) -> bytes:
        return b"".join([self.write(value) for value in values])

    def _pairs(self, value: Any) -> bytes:
        return b"".join([self.write(key) + self.write(each) for key, each in value.items()])


class JsonValues(Writer):
    """Writes JSON. The long form adds spaces and escapes all characters."""

    _ODD: Final = {float("inf"): b"1e999", float("-inf"): b"-Infinity"}

    def _list(self, value: list[Any]) -> bytes:
        return b"[" + (b" , " if self._long else b",").join([self.write(each) for each in value]) + b"]"

    def _map(self, value: Any) -> bytes:
        return b"{" + b",".join([self.write(key) + b":" + self.write(each) for key, each in value.items()]) + b"}"

    def _text(self, value: str) -> bytes:
        if not self._long:
            return json.dumps(value).encode()
        units = value.encode("utf-16-be", "surrogatepass")
        return b'"' + b"".join(b"\\u%02x%02x" % (units[at], units[at + 1]) for at in range(0, len(units), 2)) + b'"'

    def _binary(self, value: bytes) -> bytes:
        return json.dumps("\0" + base64.b64encode(value).decode()).encode()

    def _integer(self, value: int) -> bytes:
        return b"%d" % value

    def _float(self, value: float) -> bytes:
        return self._ODD.get(value) or json.dumps(value).encode()

    def _literal(self, value: bool | None) -> bytes:
        return json.dumps(value).encode()


class MsgpackValues(Writer):
    """Writes MessagePack. The long form uses the longest headers."""

    _LITERALS: Final = {True: b"\xc3", False: b"\xc2", None: b"\xc0"}

    def _list(self, value: list[Any]) -> bytes:
        return self._head(len(value), 0x90, 16, 0xDC) + self._joined(value)

    def _map(self, value: Any) -> bytes:
        return self._head(len(value), 0x80, 16, 0xDE) + self._pairs(value)

    def _text(self, value: str) -> bytes:
        text = value.encode("utf-8", "surrogatepass")
        return self._head(len(text), 0xA0, 32, 0xDA) + text

    def _binary(self, value: bytes) -> bytes:
        if self._long or len(value) > 255:
            return pack(">BI", 0xC6, len(value)) + value
        return pack(">BB", 0xC4, len(value)) + value

    def _head(self, length: int, short: int, below: int, longer: int) -> bytes:
        if length < below and not self._long:
            return bytes((short | length,))
        if length < 65536 and not self._long:
            return pack(">BH", longer, length)
        return pack(">BI", longer + 1, length)

    def _integer(self, value: int) -> bytes:
        if value < 0:
            short = value >= -32 and not self._long
            return bytes((value & 0xFF,)) if short else b"\xd3" + pack(">q", max(value, -(2**63)))
        if self._long or value > 0xFFFF:
            return b"\xcf" + pack(">Q", value & (2**64 - 1))
        return bytes((value,)) if value < 128 else b"\xcd" + pack(">H", value)

    def _float(self, value: float) -> bytes:
        return b"\xcb" + pack(">d", value)

    def _literal(self, value: bool | None) -> bytes:
        return self._LITERALS[value]


class CborValues(Writer):
    """Writes CBOR. The long form uses indefinite lengths or the longest headers."""

    _LITERALS: Final = {True: b"\xf5", False: b"\xf4", None: b"\xf6"}

    def _list(self, value: list[Any]) -> bytes:
        items = self._joined(value)
        return b"\x9f" + items + b"\xff" if self._long else self._head(4, len(value)) + items

    def _map(self, value: Any) -> bytes:
        items = self._pairs(value)
        return b"\xbf" + items + b"\xff" if self._long else self._head(5, len(value)) + items

    def _text(self, value: str) -> bytes:
        text = value.encode("utf-8", "surrogatepass")
        return self._head(3, len(text)) + text

    def _binary(self, value: bytes) -> bytes:
        return self._head(2, len(value)) + value

    def _integer(self, value: int) -> bytes:
        if -(2**64) <= value < 2**64:
            return self._head(0, value) if value >= 0 else self._head(1, -1 - value)
        size = abs(value)
        return (b"\xc2" if value > 0 else b"\xc3") + self._binary(size.to_bytes((size.bit_length() + 7) // 8, "big"))

    def _float(self, value: float) -> bytes:
        return b"\xfb" + pack(">d", value)

    def _literal(self, value: bool | None) -> bytes:
        return self._LITERALS[value]

    def _head(self, major: int, argument: int) -> bytes:
        first = major << 5
        if self._long or argument > 0xFFFF:
            return pack(">BQ", first | 27, argument)
        if argument < 24:
            return bytes((first | argument,))
        return pack(">BB", first | 24, argument) if argument < 256 else pack(">BH", first | 25, argument)


WRITE: Final[Mapping[tuple[Family, bool], Callable[[Any], bytes]]] = {
    (family, long): made(long).write
    for family, made in ((Family.JSON, JsonValues), (Family.MSGPACK, MsgpackValues), (Family.CBOR, CborValues))
    for long in (False, True)
}
"""Encoders by (format, long)."""


def _read_msgpack(data: bytes) -> Any:
    return msgpack.unpackb(data, raw=False, strict_map_key=False, unicode_errors="surrogatepass")


READ: Final[Mapping[Family, Callable[[bytes], Any]]] = {
    Family.JSON: json.loads,
    Family.MSGPACK: _read_msgpack,
    Family.CBOR: cbor2.loads,
}
"""Lenient decoders, as a client would use. They may raise any exception on malformed input."""
