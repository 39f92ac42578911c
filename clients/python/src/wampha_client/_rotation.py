"""The order in which a client tries the addresses of a name."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import SystemRandom
from typing import Final


def shuffled[T](items: Sequence[T]) -> list[T]:
    """Return a copy in random order. Processes differ in it even if they seed `random` alike."""
    return SystemRandom().sample(items, len(items))


class Rotation:
    """One URL's used addresses. They come last, because the machine of a hung node still accepts connections."""

    def __init__(self, *, shuffle: bool) -> None:
        self._used: list[str] = []  # oldest first
        self._tried: set[str] = set()  # since the last session
        self._shuffle: Final = shuffle

    def reset(self) -> None:
        """Forget the used addresses when a session has begun, or clients with the same past would all choose alike.

        With `shuffle`, the latest address stays last. Without it, the first address may be the preferred one.
        """
        self._tried.clear()
        self._used = self._used[-1:] if self._shuffle else []

    def with_tried(self, text: str) -> str:
        """Add the tried addresses to a message about this URL."""
        return f"{text} (tried {', '.join(sorted(self._tried))})" if self._tried else text

    def note_tried(self, address: str) -> None:
        self._tried.add(address)

    def note_used(self, address: str) -> None:
        self._used = [each for each in self._used if each != address] + [address]

    def arrange[T](self, found: Sequence[T], address_of: Callable[[T], str]) -> list[T]:
        """Sort the result of a lookup. The system's preference for IPv6 or IPv4 stays."""
        addresses = [address_of(each) for each in found]
        self._used = [each for each in self._used if each in addresses]
        self._tried.intersection_update(addresses)

        def rank(entry: T) -> tuple[bool, int]:
            address = address_of(entry)
            is_other_family = (":" in address) != (":" in addresses[0])
            last_use = self._used.index(address) if address in self._used else -1
            return is_other_family, last_use

        return sorted(shuffled(found) if self._shuffle else found, key=rank)
