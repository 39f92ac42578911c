"""Give a relay's new subscription the retained JSON of MQTT publishers unconverted (`messages/json_bytes.py`)."""

from __future__ import annotations

from typing import override

from msgspec.structs import replace

from wampha.messages.model import Event
from wampha.messages.payload import Payload
from wampha.routing.sessions.relay_details import has_json_bytes, with_json_bytes
from wampha.routing.storage.retained_events import Target
from wampha.routing.storage.retention import details_of, payload_of
from wampha.state.stored_event import StoredEvent


class JsonBytesTarget(Target):
    """The subscription of a session that `takes_json_bytes`."""

    @override
    def event(self, stored: StoredEvent, payload: Payload) -> Event:
        event = super().event(stored, payload)
        original = payload_of(stored.event)  # `payload` may be converted
        if has_json_bytes(details_of(stored.event), original):
            return with_json_bytes(replace(event, payload=original))
        return event
