"""Check that stored messages are neither lost, invented, doubled nor misordered (G7). No fault excuses anything."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

EVENT, JOB, MQTT = KINDS = ("event", "job", "MQTT message")
LOST: Final = "lost"
_SHOWN: Final = 5  # values in a violation's text


@dataclass
class Receipt:
    """The times of one message."""

    sent_at: float  # of the first attempt, which may be the one that is stored
    acknowledged_at: float = math.inf


class Receipts:
    """The messages of one kind that publishers have sent. Each has a value of its own.

    The checks return the texts of violations. Only one thread may use the checks, and only while no publisher runs.
    """

    def __init__(self, kind: str) -> None:
        self._receipts: Final[dict[str, Receipt]] = {}  # value -> its times
        self._kind: Final = kind

    def on_sent(self, value: str, now: float) -> None:
        self._receipts.setdefault(value, Receipt(now))

    def on_acknowledged(self, value: str, now: float) -> None:
        self._receipts[value].acknowledged_at = now

    def acknowledged(self) -> set[str]:
        return {value for value, receipt in self._receipts.items() if receipt.acknowledged_at < math.inf}

    def check_complete(self, found: Iterable[str]) -> list[str]:
        """Check that `found` has each acknowledged value."""
        return self._describe(LOST, self.acknowledged().difference(found))

    def check_reading(self, values: Sequence[str]) -> list[str]:
        """Check the values that one connection got. They may have gaps, and jobs may have any order."""
        invented = set(values).difference(self._receipts)
        doubled = [value for value, count in Counter(values).items() if count > 1]
        misordered = [] if self._kind == JOB else self._misordered(values)
        return [
            *self._describe("invented", invented),
            *self._describe("doubled", doubled),
            *self._describe("misordered", misordered),
        ]

    def _misordered(self, values: Sequence[str]) -> list[str]:
        """Return the values that follow one which was sent only after their acknowledgement."""
        misordered = []
        latest = -math.inf
        for value in filter(self._receipts.__contains__, values):
            receipt = self._receipts[value]
            if receipt.acknowledged_at < latest:
                misordered.append(value)
            latest = max(latest, receipt.sent_at)
        return misordered

    def _describe(self, what: str, values: Collection[str]) -> list[str]:
        if not values:
            return []
        return [f"{what}: {len(values)} of the kind {self._kind}, such as {sorted(values)[:_SHOWN]}"]


def check_same_order(history: Sequence[str], delivered: Sequence[str]) -> list[str]:
    """Check that a subscriber got its events in the history's order. Unacknowledged ones may have vanished (G7b)."""
    places = {value: place for place, value in enumerate(history)}
    found = [places[value] for value in delivered if value in places]
    if found == sorted(found):
        return []
    return [f"a subscriber has another order than the history, in its events from {delivered[0]!r} on"]
