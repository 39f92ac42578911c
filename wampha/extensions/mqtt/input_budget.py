"""Limit the waiting input of all connections of a listener, because a whole fleet can meet a limit at once."""

from __future__ import annotations

from typing import Final

from wampha.limits import MIB

_ALL_INPUT_BYTES_MAX: Final = 16 * MIB  # small beside an idle node, so its memory needs no new sizing


class InputBudget:
    """The bytes that a listener's connections have read ahead. Further input stays with the clients."""

    def __init__(self) -> None:
        self.size = 0

    @property
    def room(self) -> int:
        return _ALL_INPUT_BYTES_MAX - self.size
