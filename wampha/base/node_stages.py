"""The stages of a node's lifecycle, and how the node treats clients in each (protocol section 1).

    JOINING --> SERVING <--> SUSPENDED
       ^           |             |        the incarnation is fenced for good (protocol rule 4), and a new one joins
       `-----------+-------------'
    any of them --> DRAINING --> LEAVING

There is no stage for a fenced node: the process starts a new incarnation at once, which is JOINING.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final


class Stage(enum.Enum):
    JOINING = "joining"  # this incarnation has not served yet (rule 25), and admits no client
    SERVING = "serving"
    SUSPENDED = "suspended"  # no lease (rule 2): sessions stay open but are not read, and no client is admitted
    DRAINING = "draining"  # shutting down: clients are disconnected one by one, and served until then
    LEAVING = "leaving"  # the node never serves again (rule 5)


class Event(enum.Enum):
    """A cause for a node to change its stage, such as a new lease or a request to stop."""

    LEASED = "the node got a lease"
    LAPSED = "the lease expired"
    FENCED = "the incarnation is dead"
    STOPPED = "the process was asked to stop"
    EMPTIED = "all clients have left, or the drain timed out"


_NEXT: Final[Mapping[Stage, Mapping[Event, Stage]]] = {
    Stage.JOINING: {Event.LEASED: Stage.SERVING, Event.STOPPED: Stage.DRAINING},
    Stage.SERVING: {Event.LAPSED: Stage.SUSPENDED, Event.FENCED: Stage.JOINING, Event.STOPPED: Stage.DRAINING},
    Stage.SUSPENDED: {Event.LEASED: Stage.SERVING, Event.FENCED: Stage.JOINING, Event.STOPPED: Stage.DRAINING},
    Stage.DRAINING: {Event.EMPTIED: Stage.LEAVING},
    Stage.LEAVING: {},
}


def after(stage: Stage, event: Event) -> Stage:
    """Return the stage after an event. An event that does not apply to `stage` leaves it unchanged."""
    return _NEXT[stage].get(event, stage)
