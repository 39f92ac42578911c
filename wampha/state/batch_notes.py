"""Defines the requests of a `StoreBatch` that have no type of their own in the log.

Each is encoded as a `Clear` with an unknown match policy, which deletes nothing in a release that lacks the request.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from wampha.state.commands import Clear, StoreBatch

_IN_TURN: Final = "in turn"
_OLDEST_LARGE: Final = "oldest large "
_DIGITS: Final = 4  # of a place in an entry


class EarlyEvents(NamedTuple):
    """A batch's last request, which names its events that started before their turn (protocol rule 109)."""

    places: list[int]

    def as_request(self, realm: str) -> Clear:
        return Clear(realm, _IN_TURN, " ".join(map(str, self.places)))

    @staticmethod
    def of(batch: StoreBatch) -> EarlyEvents:
        last = batch.requests[-1] if batch.requests else None
        if not isinstance(last, Clear) or last.match != _IN_TURN:
            return EarlyEvents([])
        return EarlyEvents([int(word) for word in last.topic.split() if _is_place(word)])


def _is_place(word: str) -> bool:
    return word.isascii() and word.isdigit() and len(word) <= _DIGITS


class DropOldestLarge(NamedTuple):
    """A standalone node's request to delete the oldest large event of the history with this pattern."""

    match: str
    topic: str

    def as_request(self, realm: str) -> Clear:
        return Clear(realm, _OLDEST_LARGE + self.match, self.topic)

    @staticmethod
    def of(match: str, topic: str) -> DropOldestLarge | None:
        """Return the request that these fields of a `Clear` encode, or None."""
        if not match.startswith(_OLDEST_LARGE):
            return None
        return DropOldestLarge(match.removeprefix(_OLDEST_LARGE), topic)
