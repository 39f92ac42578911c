"""A WAMP client for Wampha. Import `Client` from `wampha_client.asyncio` or `wampha_client.twisted`."""

from wampha_client._attachment import EventSubscription, Presence, Registration, Subscription
from wampha_client._values import (
    Call,
    Cursor,
    Event,
    Hooks,
    Outgoing,
    PresenceChange,
    Result,
    Sender,
    Session,
    State,
    WampError,
    mqtt_component,
    uri_component,
)

__all__ = [
    "Call",
    "Cursor",
    "Event",
    "EventSubscription",
    "Hooks",
    "Outgoing",
    "Presence",
    "PresenceChange",
    "Registration",
    "Result",
    "Sender",
    "Session",
    "State",
    "Subscription",
    "WampError",
    "mqtt_component",
    "uri_component",
]
