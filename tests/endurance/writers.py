"""Clients that set and clear retained events with a history, and check what a restarted cluster still has.

Each writer waits for an acknowledgement before its next change. So the cluster must hold the result of the writer's
first changes, up to some point. The changes after that point are lost.
"""

from __future__ import annotations

import random
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Event
from typing import Any, Final

from tests.support.nodes import NodeProcess
from tests.support.wampclient import EVENT, AnsweredError, ConnectionEndedError, Session

TOPICS: Final = 100  # per writer
HISTORY_EVENTS: Final = 1000  # per writer; one call returns them all
_PADDING: Final = "x" * 200


@dataclass
class Change:
    """A retained event with its number, or without a number the clearing of a topic."""

    topic: str
    number: int | None
    acknowledged_at: float | None = None


@dataclass
class Stored:
    """A writer's data in the cluster."""

    retained: dict[str, int] = field(default_factory=dict)  # topic -> event number
    history: deque[int] = field(default_factory=lambda: deque(maxlen=HISTORY_EVENTS))

    def apply(self, change: Change) -> None:
        if change.number is None:
            self.retained.pop(change.topic, None)
        else:
            self.retained[change.topic] = change.number
            self.history.append(change.number)

    def copy(self) -> Stored:
        return Stored(dict(self.retained), self.history.copy())


def lost_changes(before: Stored, changes: list[Change], found: Stored) -> list[Change] | None:
    """Return the acknowledged changes that `found` lacks. Return None if the data never looked like `found`."""
    stored = before.copy()
    kept = 0 if stored == found else None
    for count, change in enumerate(changes, 1):
        stored.apply(change)
        if stored == found:
            kept = count
    return None if kept is None else [change for change in changes[kept:] if change.acknowledged_at is not None]


class Writer:
    """A client with its own topics and its own history."""

    def __init__(self, name: str) -> None:
        self.prefix: Final = f"stored.{name}."
        self.changes: list[Change] = []  # since the last check
        self._checked = Stored()
        self._expected = Stored()
        self._number = 0

    def history_settings(self) -> dict[str, Any]:
        return {"uri": self.prefix, "match": "prefix", "limit": HISTORY_EVENTS}

    def write(self, node: NodeProcess, stop: Event) -> None:
        """Make changes until `stop` is set. After a change with an unknown outcome, wait for the next `check`."""
        if self.changes and self.changes[-1].acknowledged_at is None:
            return
        with suppress(OSError, ConnectionEndedError, AnsweredError), node.session("rawsocket", "msgpack") as session:
            while not stop.is_set():
                self._change(session)

    def check(self, node: NodeProcess) -> list[Change] | None:
        """Read this writer's data, and return the result of `lost_changes`. Later changes build on that data."""
        with node.session("rawsocket", "msgpack") as session:
            subscription = session.subscribe(self.prefix, match="prefix", get_retained=True)
            events = next(iter(session.call("wamp.subscription.get_events", [subscription])), [])
            found = Stored({event[3]["topic"]: event[4][0] for event in session.inbox if event[0] == EVENT})
        found.history.extend(event["args"][0] for event in events)
        lost = lost_changes(self._checked, self.changes, found)
        self._checked, self._expected, self.changes = found, found.copy(), []
        return lost

    def _change(self, session: Session) -> None:
        self._number += 1
        topic = f"{self.prefix}t{random.randrange(TOPICS)}"
        clears = topic in self._expected.retained and random.random() < 0.5
        change = Change(topic, None if clears else self._number)
        self.changes.append(change)
        self._expected.apply(change)
        if clears:
            session.call("wampha.retained.clear", [topic])
        else:
            session.publish(topic, [change.number, _PADDING], retain=True, exclude_me=False)
        change.acknowledged_at = time.monotonic()
