"""Limit the memory of large response bodies, such as call results, that a listener's clients have not read yet."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from wampha.transport.listener_context import Service


class UnsentBodies:
    """Tracks the response bodies that a listener has not finished sending.

    If they exceed `clients_queue_bytes_max` together, it closes the connections with the oldest responses.
    """

    def __init__(self, service: Service) -> None:
        self._service: Final = service
        self._bodies: Final[dict[Any, bytes]] = {}  # connection -> its body, oldest first
        self._users: Final = Counter[int]()  # id of a body -> its connections; a shared body counts once
        self._bytes = 0

    def add(self, channel: Any, body: bytes) -> None:
        self.discard(channel)
        self._bodies[channel] = body
        self._users[id(body)] += 1
        if self._users[id(body)] == 1:
            self._bytes += len(body)
        while self._bytes > self._service.limits.clients_queue_bytes_max and len(self._users) > 1:
            oldest = next(iter(self._bodies))
            self.discard(oldest)
            self._service.counters.add("clients_cut_crowded")
            oldest.force_close()

    def discard(self, channel: Any) -> None:
        body = self._bodies.pop(channel, None)
        if body is not None:
            self._users[id(body)] -= 1
            if not self._users[id(body)]:
                del self._users[id(body)]
                self._bytes -= len(body)
