"""The slower parser: session messages, unusual forms and payloads, and the sentence for what is wrong."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from wampha.errors import PayloadSizeExceeded, ProtocolViolation, WampError
from wampha.limits import KIB, Limits
from wampha.messages import openings, validation
from wampha.messages.carrying import Malformed, PayloadTooDeep, payload_of
from wampha.messages.loading import load_strange, portable, reason_of
from wampha.messages.model import Uncarried
from wampha.messages.options import TooDeep, is_transparent
from wampha.messages.parts import Parts, cut
from wampha.messages.validation import json_exceeds, tree_exceeds
from wampha.messages.values import CBOR, JSON, Family, Untranscodable, dump
from wampha.metrics import Counters

FORMAT_NAMES: Final = {Family.JSON: "JSON", Family.MSGPACK: "MessagePack", Family.CBOR: "CBOR"}
_SELF_DESCRIBED: Final = b"\xd9\xd9\xf7"  # a tag that may stand before any CBOR and means no more (RFC 8949, 3.4.6)
# What a client may always say of itself. Until it is let in, it costs memory for as long as it likes.
OPENING_BYTES: Final = 16 * KIB


def opening_bytes_max(limits: Limits) -> int:
    """Return the size limit for HELLO, AUTHENTICATE, ABORT, GOODBYE, and for any message outside a session."""
    return max(limits.options_bytes_max, OPENING_BYTES)


class TooManyElements(ProtocolViolation):
    """The message has more elements than the limit, and not by its payload."""


class UnusualReader:
    """Of one family. What is wrong with a payload alone gives `Uncarried`; anything else raises `ProtocolViolation`."""

    def __init__(self, *, family: Family, usual: Callable[[bytes], Any], limits: Limits, counters: Counters) -> None:
        """`usual` reads usual messages, and raises anything for others."""
        self._family: Final = family
        self._usual: Final = usual
        self._counters: Final = counters
        self._depth_max: Final = limits.nesting_depth_max
        self._elements_max: Final = limits.message_elements_max
        self._options_bytes_max: Final = limits.options_bytes_max
        self._opening_bytes_max: Final = opening_bytes_max(limits)

    def refuse_elements(self, data: bytes) -> Any:
        """A message that has too many elements: only its header is read."""
        sentence = f"the message has more than {self._elements_max} lists, maps, keys and scalars"
        parts = self._cut(data)
        if parts is None or validation.exceeds(self._family, parts.header, self._elements_max):
            raise TooManyElements(sentence)
        self._counters.add("messages_too_many_elements")
        return Uncarried(self._header(parts), PayloadSizeExceeded(f"The payload cannot be carried: {sentence}."))

    def read(self, data: bytes, error: Exception) -> Any:
        """A message that `usual` refuses by this error."""
        if self._family is CBOR and data.startswith(_SELF_DESCRIBED):
            data = data.removeprefix(_SELF_DESCRIBED)
            try:
                return self._usual(data)
            except ProtocolViolation:
                raise
            except Exception as unusual:  # whatever the libraries raise for bytes of a stranger
                error = unusual
        parts = self._cut(data)
        if parts is not None:
            message = self._header(parts)
            try:
                return self._with_payload(message, parts)
            except Malformed:
                pass
        return self._read_whole(data, error)

    # ---- in two parts

    def _cut(self, data: bytes) -> Parts | None:
        """The message in two parts, if it has a payload and its header is well-formed."""
        try:
            return cut(self._family, data, self._options_bytes_max)
        except Exception:  # whatever the libraries raise for bytes of a stranger
            return None

    def _header(self, parts: Parts) -> Any:
        """The message without its payload."""
        try:
            return self._usual(parts.header)
        except ProtocolViolation:
            raise
        except Exception as error:  # whatever the libraries raise for bytes of a stranger
            return self._read_whole(parts.header, error)

    def _with_payload(self, message: Any, parts: Parts) -> Any:
        """The message with the payload that was cut off; raises Malformed."""
        options = getattr(message, "details" if parts.code == _ERROR else "options")
        try:
            payload = payload_of(self._family, parts, sealed=is_transparent(options), depth_max=self._depth_max)
        except PayloadTooDeep as refusal:
            self._counters.add("messages_too_deep")
            return Uncarried(message, refusal)
        except WampError as refusal:
            self._counters.add("payloads_refused")
            return Uncarried(message, refusal)
        return msgspec.structs.replace(message, payload=payload)

    # ---- as a whole

    def _read_whole(self, data: bytes, error: Exception) -> Any:
        message = self._decode(data)
        validation.check(message)
        if message[0] in validation.SESSION_FORMS:
            if len(data) > self._opening_bytes_max:
                name = validation.SESSION_FORMS[message[0]]
                raise ProtocolViolation(f"{name} has more than {self._opening_bytes_max} bytes")
            return openings.read(portable(message))
        try:
            # What is legal and seldom, like lists of indefinite length in CBOR, is written as others do it.
            return self._usual(dump(self._family, message))
        except ProtocolViolation:
            raise
        except Exception:  # whatever the libraries raise for bytes of a stranger
            name = validation.FORMS[message[0]].name
            raise ProtocolViolation(f"{name} cannot be read: {reason_of(error)}") from None

    def _decode(self, data: bytes) -> Any:
        depth_max = self._depth_max + 1  # the message is a list itself
        too_deep = f"the message nests deeper than {self._depth_max} lists and maps"
        try:
            if self._family is JSON:
                str(data, "utf8")
            message = load_strange(self._family, data, depth_max=depth_max)
        except RecursionError:
            raise TooDeep(too_deep) from None
        except Untranscodable as error:
            raise ProtocolViolation(f"the message cannot be read: {error}") from None
        except Exception as error:  # whatever the libraries raise for bytes of a stranger
            name = FORMAT_NAMES[self._family]
            raise ProtocolViolation(f"the message is not valid {name}: {reason_of(error)}") from None
        if tree_exceeds(message, depth_max) or (self._family is JSON and json_exceeds(data, depth_max)):
            raise TooDeep(too_deep)
        return message


_ERROR: Final = 8
