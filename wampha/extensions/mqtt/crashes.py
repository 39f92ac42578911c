"""Name a message in the status if its receivers keep leaving before they acknowledge it. Its delivery is unchanged."""

from __future__ import annotations

from typing import Final

from wampha.base.disruptions import Reason
from wampha.extensions.mqtt.message import Copy
from wampha.extensions.mqtt.repeats import Repeats
from wampha.extensions.mqtt.wamp_side import WampSide

_DEPARTURES: Final = 3  # fewer can be chance
_CRASHING: Final = Reason(
    "mqtt_message_crashes_clients",
    "MQTT clients kept disconnecting before they acknowledged the same message, so it may crash them",
    "catch errors in their message handler, or remove the message as docs/reference/mqtt.md describes",
    repeats=1,
)


def count_departure(wamp: WampSide, repeats: Repeats, oldest: Copy) -> None:
    """Count that a client has left, with `oldest` as its first unacknowledged message.

    A group's members count together. Other clients count apart, because a whole fleet may lose its network at once.
    """
    message = oldest.message
    seat, _ = oldest.source or (None, 0)
    times = repeats.count((seat or wamp.sender(), message.publication))
    if times < _DEPARTURES:
        return
    kind = "retained message" if oldest.retain else "message"
    cause = f"a {kind} of {len(message.payload or b'')} bytes went unacknowledged {times} times"
    if seat is not None:
        cause += f" in the group {seat.group.rpartition('/')[2]!r}"
    cause += f", last by the client id {wamp.client_id!r}"
    wamp.host.counters.problems.count(_CRASHING, wamp.session, message.uri, cause)
