"""Remember which of a route's retained values may differ at the two sites (protocol rule 644)."""

from __future__ import annotations

import asyncio
from itertools import islice
from typing import Final

DOUBTS_MAX: Final = 100_000  # topics; with more, all values are in doubt
ROUND_TOPICS_MAX: Final = 200  # so a lasting refusal costs the line little


class Doubts:
    """The topics to compare next, by their names at the sending site."""

    def __init__(self) -> None:
        self._topics: Final[dict[str, None]] = {}  # the oldest comes first
        self._has_all = False
        self._has_any: Final = asyncio.Event()

    def add(self, topic: str) -> None:
        if len(self._topics) >= DOUBTS_MAX:
            self.add_all()
        elif not self._has_all:
            self._topics[topic] = None
            self._has_any.set()

    def add_all(self) -> None:
        self._topics.clear()
        self._has_all = True
        self._has_any.set()

    async def wait(self) -> None:
        await self._has_any.wait()

    def take(self) -> list[str] | None:
        """Remove and return the topics for one round. None stands for all."""
        topics = None if self._has_all else list(islice(self._topics, ROUND_TOPICS_MAX))
        for topic in topics or ():
            del self._topics[topic]
        self._has_all = False
        if not self._topics:
            self._has_any.clear()
        return topics

    def put_back(self, topics: list[str] | None) -> None:
        """Undo `take` after a comparison has failed."""
        if topics is None:
            self.add_all()
        for topic in topics or ():
            self.add(topic)

    @property
    def has_more(self) -> bool:
        """True if the next round will be full."""
        return len(self._topics) >= ROUND_TOPICS_MAX
