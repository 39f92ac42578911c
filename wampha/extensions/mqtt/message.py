"""An application message on its way to MQTT subscribers, and the event details that carry its QoS and properties."""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Any, Final, Literal

import msgspec

from wampha.extensions.mqtt.wire.packets import Violation
from wampha.extensions.mqtt.wire.properties import USER_PROPERTIES_MAX, write_properties
from wampha.extensions.mqtt.wire.strings import check_topic, is_allowed
from wampha.messages.options import MQTT
from wampha.state.tables import Route
from wampha.transport.output.frames import LongFrame

DETAIL: Final = MQTT  # the name of `Extras` in PUBLISH.Options and EVENT.Details
FORWARDED: Final = frozenset(
    ("payload_format", "message_expiry", "content_type", "response_topic", "correlation_data", "user_properties")
)


class Extras(msgspec.Struct, frozen=True, gc=False):
    """The parts of a PUBLISH that WAMP lacks. Any WAMP publisher can set them, so `extras_of` checks them."""

    qos: Literal[0, 1, 2] | None = None  # None: 1 with `acknowledge`, or else 0
    origin: int = 0  # identifies a publisher that has subscriptions with No Local
    payload: bytes | None = None  # the publisher's bytes, if its arguments would be encoded differently
    message_expiry: Annotated[int, msgspec.Meta(ge=0, lt=2**32)] | None = None
    payload_format: Literal[0, 1] | None = None
    content_type: str | None = None
    response_topic: str | None = None
    correlation_data: bytes | None = None
    user_properties: Annotated[list[tuple[str, str]], msgspec.Meta(max_length=USER_PROPERTIES_MAX)] | None = None


NO_EXTRAS: Final = Extras()
_UNCHANGED: Final = ("payload_format", "content_type", "response_topic", "correlation_data", "user_properties")


def extras_of(detail: Any) -> tuple[Extras, bytes]:
    """Return an event's extras, and the serialized properties that all subscribers get.

    Of invalid extras, keep only a valid expiry. The message would otherwise stay queued for good.
    """
    try:
        extras = msgspec.convert(detail, Extras, builtin_types=(bytes,))
        texts = [extras.content_type or "", *(text for pair in extras.user_properties or () for text in pair)]
        if extras.response_topic is not None:
            texts.append(check_topic(extras.response_topic))
        if all(map(is_allowed, texts)):
            present = {name: value for name in _UNCHANGED if (value := getattr(extras, name)) is not None}
            return extras, write_properties(present)
    except (ValueError, OverflowError, Violation):  # OverflowError: a string has more than 65,535 bytes
        pass
    expiry = detail.get("message_expiry") if type(detail) is dict else None
    if type(expiry) is int and 0 <= expiry < 2**32:
        return Extras(message_expiry=expiry), b""
    return NO_EXTRAS, b""


class Message(msgspec.Struct, eq=False, gc=False):
    """A message in MQTT's form. All sessions that get one event share it."""

    uri: str
    topic: bytes  # with its length, as in a packet
    publication: int
    payload: bytes | None = None  # None while an encoder works on it, or if it is lost
    qos: int = 0
    retain: bool = False
    properties: bytes = b""
    context_bytes: int = 0  # the end of `properties` that the router has added for a trace context
    expires_at: float | None = None  # by the node's clock
    lifetime_s: int = 0  # from its publication to `expires_at`
    is_request: bool = False  # it has a response topic, so nobody awaits its reply after `expires_at`
    origin: int = 0
    routes: tuple[Route, ...] = ()  # all subscriptions that match it
    size: int = 0  # of the payload, or of the arguments that it is made from
    waiting: list[Callable[[], None]] | None = None  # set while an encoder works on it; called afterwards
    lacks_encoder: bool = False  # its encoder was unavailable, so a later attempt may succeed
    holders: int = 0  # the queues that hold it, so that its size counts once
    shared_payload: bytes | None = None  # a long payload, while `QueueBudget` counts it apart from the message
    frames: dict[int, bytes] = {}  # `Channel.format` -> the packet for QoS 0 without any options
    long_payload: LongFrame | None = None  # a payload above 64 KiB, once it was sent


class Copy(msgspec.Struct, gc=False):
    """A message for one subscriber."""

    message: Message
    qos: int
    retain: bool
    identifiers: tuple[int, ...]  # of the subscriptions
    id: int = 0  # the packet identifier, once it was sent with QoS 1 or 2
    source: tuple[Any, int] | None = None  # (seat or None, serial), if it was read from an inbox
    after: int = 0  # the inbox's events up to this serial precede it
    size: int = 0  # in its queue, set by `QueueBudget`; 0 while it is in the reserve
