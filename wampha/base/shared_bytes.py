"""Count data that waits in several queues only once, and keep only one copy of it (protocol rule 606)."""

from __future__ import annotations

from typing import Final

SHARED_BYTES_MIN: Final = 4096  # shorter data counts for each queue, which takes less time than a lookup here
_HEAD_BYTES: Final = 128  # enough for the ids of an EVENT


class SharedBytes:
    """The memory of long data that any number of queues may hold."""

    def __init__(self) -> None:
        self._holders: Final[dict[int, int]] = {}  # id of the data -> the number of places where it waits
        self._latest: Final[dict[tuple[int, bytes], bytes]] = {}  # length and first bytes -> the latest such data
        self.used_bytes = 0

    def __len__(self) -> int:
        return len(self._holders)

    def equal_copy(self, data: bytes) -> bytes:
        """Return an equal copy that is held already, or else `data`.

        A retained event, for example, is framed anew for each subscriber.
        """
        if id(data) in self._holders:
            return data
        latest = self._latest.get(_key(data), b"")
        return latest if latest == data else data

    def hold(self, data: bytes) -> None:
        """Count `data` until `release`. The caller must keep this very object until then."""
        holders = self._holders.get(id(data), 0)
        self._holders[id(data)] = holders + 1
        if not holders:
            self.used_bytes += len(data)
            self._latest[_key(data)] = data

    def release(self, data: bytes) -> None:
        holders = self._holders.pop(id(data)) - 1
        if holders:
            self._holders[id(data)] = holders
            return
        self.used_bytes -= len(data)
        key = _key(data)
        if self._latest.get(key) is data:
            del self._latest[key]


def _key(data: bytes) -> tuple[int, bytes]:
    return len(data), data[:_HEAD_BYTES]
