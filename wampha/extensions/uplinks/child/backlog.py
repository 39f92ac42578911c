"""Ask the sending site's router for a route's waiting and lost events (protocol rule 651)."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

import msgspec

from wampha.names.uplinks import COUNT_BACKLOG, COUNT_LOSSES
from wampha_client import WampError
from wampha_client.relay import RelaySession


class Waiting(msgspec.Struct, frozen=True):
    """The events that a history still has for a route."""

    events: int = 0
    bytes: int = 0
    age_ms: int = 0  # of the oldest one


class Losses(msgspec.Struct, frozen=True):
    events: int = 0  # at least
    newest: int = 0  # a position


class Backlog:
    """The last count of a route's waiting events, for the status."""

    def __init__(self) -> None:
        self._waiting = Waiting()
        self._counted_at = 0.0

    def set(self, waiting: Waiting) -> None:
        self._waiting = waiting
        self._counted_at = time.monotonic()

    def figures(self) -> tuple[int, float]:
        """Return the bytes, and the age of the oldest event in seconds."""
        if not self._waiting.events:
            return 0, 0.0
        return self._waiting.bytes, self._waiting.age_ms / 1000 + time.monotonic() - self._counted_at


async def count_waiting(source: RelaySession, receipt: str, after: int = 0, without: Sequence[str] = ()) -> Waiting:
    """Count the events behind a receipt's confirmed position, and behind `after`. Raises Lost.

    Omit the topics of the receipts in `without`.
    """
    keywords = {"without": list(without)} if without else {}
    return await _ask(source, Waiting, COUNT_BACKLOG, receipt, after, **keywords)


async def count_losses(source: RelaySession, receipt: str, after: int) -> Losses:
    """Count the events after a position that the history has dropped. Raises Lost."""
    return await _ask(source, Losses, COUNT_LOSSES, receipt, after)


async def _ask[Count: (Waiting, Losses)](
    source: RelaySession, kind: type[Count], *call: Any, **keywords: Any
) -> Count:
    """A count only informs, so a router that cannot give one stops no events."""
    try:
        return msgspec.convert(await source.ask(*call, **keywords), kind)
    except WampError, msgspec.ValidationError:
        return kind()
