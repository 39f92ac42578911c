"""The form in which an MQTT publisher's JSON crosses an uplink: one binary argument with the text of `args`.

The line speaks CBOR, and a conversion would change spaces, escapes and digits. The option or detail `x_json_bytes`
marks a payload in this form.
"""

from __future__ import annotations

from typing import Final

from wampha.errors import InvalidArgument, ProtocolViolation
from wampha.limits import Limits
from wampha.messages.element_limits import ElementLimitExceeded, ElementLimits
from wampha.messages.model import Publish
from wampha.messages.payload import Payload
from wampha.messages.reading import JsonReader
from wampha.messages.values import JSON, Untranscodable

JSON_BYTES: Final = "x_json_bytes"  # the name of the option and detail, the subscriber's feature, and WELCOME's detail
# Between nodes and in stored events, this detail says that the payload is such JSON. No client sets or gets it.
FROM_MQTT: Final = "x_mqtt"


def is_json_args(payload: Payload) -> bool:
    """Return True if the payload is a JSON list without `kwargs`, which the form can carry."""
    return payload.family is JSON and payload.count == 1 and payload.data.startswith(b"[")


def as_bytes(payload: Payload) -> Payload:
    """Return the form of a payload for which `is_json_args` is True."""
    return Payload.of_cbor([payload.data])


class JsonBytesReader:
    """A parser that restores a payload from the form, with the checks and limits of a JSON client's PUBLISH."""

    def __init__(self, limits: Limits) -> None:
        self._depth_max: Final = limits.nesting_depth_max
        self._reader: Final = JsonReader({}, limits.nesting_depth_max, ElementLimits(limits))

    def read(self, form: Payload) -> Payload:
        """Return the JSON payload. Raises InvalidArgument."""
        text = _text_in(form)
        try:
            publish = self._reader.read(b'[16,1,{},"",%b]' % text)
        except ElementLimitExceeded as excess:
            raise InvalidArgument(f"The JSON payload is too large: {excess}.") from None
        except ValueError, RecursionError, ProtocolViolation, Untranscodable:
            raise self._invalid() from None
        assert type(publish) is Publish
        if publish.payload.data != text or not is_json_args(publish.payload):
            raise self._invalid()
        return publish.payload

    def _invalid(self) -> InvalidArgument:
        return InvalidArgument(
            f"With `{JSON_BYTES}`, the argument must be a valid JSON list, nested at most {self._depth_max} levels "
            "deep (limits.nesting_depth_max)."
        )


def _text_in(form: Payload) -> bytes:
    try:
        elements = form.elements()
    except Untranscodable:
        elements = []
    match elements:
        case [[bytes(text)]]:
            return text
    raise InvalidArgument(f"With `{JSON_BYTES}`, the payload must be one binary argument.")
