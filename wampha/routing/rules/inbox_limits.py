"""The limits of inboxes that keep the most among all nodes' settings (protocol rule 226)."""

from __future__ import annotations

from typing import Final

from wampha.routing.storage_settings.stores import Stores
from wampha.state.inbox_requests import InboxLimits

# The names under which nodes declare them. Other releases read these.
_INBOXES: Final = "mqtt.kept_sessions_max"
_INBOX_BYTES: Final = "limits.client_queue_bytes_max"
_BYTES: Final = "mqtt.queues_bytes_max"
EXTENDED: Final = "mqtt.extended_queues"


def named_limits(limits: InboxLimits) -> dict[str, int]:
    """Return a node's own limits for `Stores.declare`."""
    return {
        _INBOXES: limits.inboxes_max,
        _INBOX_BYTES: limits.inbox_bytes_max,
        _BYTES: limits.bytes_max,
        EXTENDED: int(limits.is_extended),
    }


def declared_limits(stores: Stores) -> InboxLimits:
    """Return the highest limits of all nodes. They are 0 if no node has declared any."""
    highest = stores.highest
    return InboxLimits(highest(_INBOXES), highest(_INBOX_BYTES), highest(_BYTES), bool(highest(EXTENDED)))


def widest(one: InboxLimits, other: InboxLimits) -> InboxLimits:
    return InboxLimits(
        max(one.inboxes_max, other.inboxes_max),
        max(one.inbox_bytes_max, other.inbox_bytes_max),
        max(one.bytes_max, other.bytes_max),
        one.is_extended or other.is_extended,
    )
