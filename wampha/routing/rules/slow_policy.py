"""Define a realm's policies for clients that read too slowly, and the events that announce such clients."""

from __future__ import annotations

import enum
from typing import Final

# A client's unread RESULTs have room of their own: this many times `client_queue_bytes_max`. The router pauses their
# sources when the first is full. The others are a reserve for the results that are on their way (protocol rule 249).
RESULT_QUEUES: Final = 3
# With the policy `disconnect`, a client's unread events have a reserve of this many times `client_queue_bytes_max`. It
# takes a burst, and the events that are on their way when their publisher is paused (protocol rule 607).
EVENT_RESERVE_QUEUES: Final = 5
QUEUE_STEPS: Final = 16  # the router measures a subscriber whenever its queue has grown by this part of its limit


class SlowPolicy(enum.Enum):
    """The action when a client's queue exceeds `client_queue_bytes_max`; set by `realms[].slow_clients`."""

    DISCONNECT = "disconnect"
    DROP_NEWEST = "drop_newest"  # keep queued events, and drop new ones
    DROP_OLDEST = "drop_oldest"  # drop the oldest queued events to make room


# The router publishes these events to the realm's subscribers on every node.
ON_SLOW: Final = "wampha.session.on_slow"  # args [session], kwargs {waiting, limit}: it was disconnected
ON_EVENTS_DROPPED: Final = "wampha.session.on_events_dropped"  # args [session], kwargs {count}; at most one a second

# Slow sessions do not receive these events. Each would fill their queue further, or drop an event and so cause another
# announcement.
ABOUT_SLOW: Final = frozenset((ON_SLOW, ON_EVENTS_DROPPED))
