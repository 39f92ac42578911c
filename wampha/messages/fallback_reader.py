"""The slower fallback reader: it parses HELLO, AUTHENTICATE, ABORT, GOODBYE and rare encodings, and explains errors."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from wampha.base.gc_pause import uncollected
from wampha.base.metrics import Counters
from wampha.errors import InvalidArgument, PayloadSizeExceeded, ProtocolViolation, WampError
from wampha.limits import KIB, Limits
from wampha.messages import session_messages, validation
from wampha.messages.bare_requests import bare_request
from wampha.messages.cbor_items import BREAK, SELF_DESCRIBED
from wampha.messages.cbor_reading import CborReader
from wampha.messages.element_limits import ElementLimits
from wampha.messages.fallback_payloads import MalformedPayload, PayloadTooDeep, payload_of
from wampha.messages.loading import TooManySpecialValues, load_untrusted, portable, reason_of
from wampha.messages.model import Call, InvalidPayload, Publish
from wampha.messages.options import BadOptions, TooDeep, is_transparent
from wampha.messages.payload import Transcoder
from wampha.messages.reading import JsonReader, MsgpackReader
from wampha.messages.splitting import Parts, split
from wampha.messages.validation import WrongArgument, json_exceeds, tree_exceeds
from wampha.messages.values import CBOR, JSON, MSGPACK, Family, Untranscodable, dump_large

FORMAT_NAMES: Final = {Family.JSON: "JSON", Family.MSGPACK: "MessagePack", Family.CBOR: "CBOR"}
# Session messages up to this size are always accepted. A client can hold that much memory without logging in.
OPENING_BYTES: Final = 16 * KIB


def opening_bytes_max(limits: Limits) -> int:
    """Return the size limit for HELLO, AUTHENTICATE, ABORT, GOODBYE, and for any message outside a session."""
    return max(limits.options_bytes_max, OPENING_BYTES)


class TooManyElements(BadOptions):
    """The message has too many lists, maps, keys and scalars outside its payload."""


class FallbackReader:
    """Parses the messages that a format's fast reader rejects.

    If only the payload is unacceptable, it returns the header and the error, as `InvalidPayload`. For any other error
    it raises ProtocolViolation. If that is a WrongArgument, call `refuse_argument` next. If it is BadOptions, call
    `refuse_options`.
    """

    def __init__(
        self,
        *,
        family: Family,
        fast: JsonReader | MsgpackReader | CborReader,
        limits: Limits,
        counters: Counters,
        transcoder: Transcoder,
    ) -> None:
        self._family: Final = family
        self._fast: Final = fast
        self._counters: Final = counters
        self._transcoder: Final = transcoder
        self._limits: Final = limits
        self._depth_max: Final = limits.nesting_depth_max
        self._header_elements_max: Final = ElementLimits(limits).short_bytes
        self._options_bytes_max: Final = limits.options_bytes_max
        self._opening_bytes_max: Final = opening_bytes_max(limits)

    def refuse_elements(self, data: bytes, reason: str) -> InvalidPayload:
        """Return `InvalidPayload` if the payload has too many elements, so that only the request fails.

        Raise TooManyElements if the header alone has too many, or no payload can be split off.
        """
        parts = self._split(data.removeprefix(SELF_DESCRIBED) if self._family is CBOR else data)
        if parts is None or validation.exceeds(self._family, parts.header, self._header_elements_max):
            raise TooManyElements(reason)
        self._counters.add("messages_too_many_elements")
        return InvalidPayload(self._header(parts), PayloadSizeExceeded(f"The payload cannot be forwarded: {reason}."))

    def refuse_argument(self, data: bytes, wrong: WrongArgument) -> InvalidPayload:
        """Return `InvalidPayload` for a message with a wrongly typed argument, to fail only that request.

        Raise ProtocolViolation if the header is unreadable too.
        """
        if self._family is CBOR:
            data = data.removeprefix(SELF_DESCRIBED)
        parts = self._split(data)
        header = validation.bare_header(self._decode(data if parts is None else parts.header))
        message = self._reread(header, wrong)
        self._counters.add("payloads_refused")
        return InvalidPayload(message, InvalidArgument(f"{wrong}."), wrong_argument=True)

    def refuse_options(self, data: bytes, bad: BadOptions) -> InvalidPayload | None:
        """Return `InvalidPayload` to fail only the message's request, or None if its session must end."""
        request = bare_request(self._family, data)
        if request is None:
            return None
        return InvalidPayload(request, InvalidArgument(f"{bad}."), wrong_argument=True)

    def read_head(self, head: bytes) -> Any:
        """Return the request that `head` begins, without its payload. Return None if it cannot fail alone."""
        request = bare_request(self._family, head)
        if request is None:
            return None
        parts = self._split(head + _LIST_ENDS[self._family])
        if parts is None or not parts.payload:
            # An option may be cut off. Without `progress`, the rest of an upload would start a new call. Without
            # `acknowledge`, a publisher would wait forever.
            may_lack_option = isinstance(request, Call) or (isinstance(request, Publish) and not request.options)
            return None if may_lack_option else request
        try:
            return self._header(parts)
        except ProtocolViolation:
            return request

    def read_header(self, head: bytes) -> Any:
        """Return the message that `head` begins, without its payload. Return None for an unusual header."""
        parts = self._split(head + _LIST_ENDS[self._family])
        if parts is None:
            return None
        try:
            return self._fast.read(parts.header)
        except Exception:  # parsing the whole message explains the error
            return None

    def read(self, data: bytes, error: Exception) -> Any:
        """Parse a message after the fast reader raised `error`. Return `InvalidPayload` if only the payload is refused.

        Raise ProtocolViolation for any other invalid message.
        """
        if self._family is CBOR and data.startswith(SELF_DESCRIBED):
            data = data.removeprefix(SELF_DESCRIBED)
            try:
                return self._fast.read(data)
            except ProtocolViolation:
                raise
            except Exception as fast_error:  # libraries raise all kinds of errors for untrusted input
                return self._read_slowly(data, fast_error)
        return self._read_slowly(data, error)

    @uncollected()  # the decoded values have no cycles, and are freed at once
    def _read_slowly(self, data: bytes, error: Exception) -> Any:
        parts = self._split(data)
        if parts is not None:
            message = self._header(parts)
            try:
                return self._with_payload(message, parts)
            except MalformedPayload:
                pass
        return self._read_whole(data, error)

    # ---- header and payload separately

    def _split(self, data: bytes) -> Parts | None:
        """Split the message into header and payload. Return None if it has no payload or its header is malformed."""
        try:
            return split(self._family, data, self._options_bytes_max)
        except Exception:  # libraries raise all kinds of errors for untrusted input
            return None

    def _header(self, parts: Parts) -> Any:
        try:
            return self._fast.read(parts.header)
        except ProtocolViolation:
            raise
        except Exception as error:  # libraries raise all kinds of errors for untrusted input
            return self._read_whole(parts.header, error)

    def _with_payload(self, message: Any, parts: Parts) -> Any:
        """Return the message with its parsed payload, or with an error (`InvalidPayload`). Raises MalformedPayload."""
        options = getattr(message, "details" if parts.code == _ERROR else "options")
        try:
            payload = payload_of(
                self._family, parts, sealed=is_transparent(options), limits=self._limits, transcoder=self._transcoder
            )
        except PayloadTooDeep as refusal:
            self._counters.add("messages_too_deep")
            return InvalidPayload(message, refusal.without_frames())
        except WampError as refusal:
            self._counters.add("payloads_refused")
            return InvalidPayload(message, refusal.without_frames())
        return msgspec.structs.replace(message, payload=payload)

    # ---- the whole message at once

    def _read_whole(self, data: bytes, error: Exception) -> Any:
        message = self._decode(data)
        validation.check(message)
        if message[0] in validation.SESSION_FORMS:
            if len(data) > self._opening_bytes_max:
                name = validation.SESSION_FORMS[message[0]]
                raise ProtocolViolation(f"{name} has more than {self._opening_bytes_max} bytes")
            return session_messages.read(portable(message))
        return self._reread(message, error)

    def _reread(self, message: list[Any], error: Exception) -> Any:
        """Serialize a decoded message again, parse that with the fast reader, and return the result.

        This removes rare encodings, such as CBOR lists of indefinite length. If it still fails, raise ProtocolViolation
        with the original `error` as the reason.
        """
        try:
            return self._fast.read(dump_large(self._family, message))
        except ProtocolViolation:
            raise
        except Exception:  # libraries raise all kinds of errors for untrusted input
            name = validation.FORMS[message[0]].name
            raise ProtocolViolation(f"{name} cannot be read: {reason_of(error)}") from None

    def _decode(self, data: bytes) -> Any:
        depth_max = self._depth_max + 1  # the message is a list itself
        too_deep = f"the message nests deeper than {self._depth_max} lists and maps"
        try:
            if self._family is JSON:
                str(data, "utf8")
            message = load_untrusted(
                self._family, data, depth_max=depth_max, special_max=self._limits.message_special_values_max
            )
        except RecursionError:
            raise TooDeep(too_deep) from None
        except (Untranscodable, TooManySpecialValues) as error:
            raise BadOptions(f"the message cannot be read: {error}") from None
        except Exception as error:  # libraries raise all kinds of errors for untrusted input
            name = FORMAT_NAMES[self._family]
            raise ProtocolViolation(f"the message is not valid {name}: {reason_of(error)}") from None
        is_too_deep = json_exceeds(data, depth_max) if self._family is JSON else tree_exceeds(message, depth_max)
        if is_too_deep:
            raise TooDeep(too_deep)
        validation.convert_float_ids(message)
        return message


_ERROR: Final = 8
_LIST_ENDS: Final = {JSON: b"]", MSGPACK: b"", CBOR: bytes((BREAK,))}
