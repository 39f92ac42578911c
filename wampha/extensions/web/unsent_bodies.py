"""Limit the memory of large response bodies, such as call results, that a listener's clients have not read yet."""

from __future__ import annotations

from typing import Any, Final

from wampha.base.shared_bytes import SharedBytes
from wampha.transport.listener_context import Service


class UnsentBodies:
    """Tracks the response bodies that a listener has not finished sending.

    If they exceed `clients_queue_bytes_max` together, it closes the connections with the oldest responses.
    """

    def __init__(self, service: Service) -> None:
        self._service: Final = service
        self._bodies: Final[dict[Any, bytes]] = {}  # connection -> its body, oldest first
        self._shared: Final = SharedBytes()

    def equal_copy(self, body: bytes) -> bytes:
        """Return an equal body that another connection is sending, or else `body`. A shared body counts once."""
        return self._shared.equal_copy(body)

    def add(self, channel: Any, body: bytes) -> None:
        self.discard(channel)
        self._bodies[channel] = body
        self._shared.hold(body)
        while self._shared.used_bytes > self._service.limits.clients_queue_bytes_max and len(self._shared) > 1:
            oldest = next(iter(self._bodies))
            self.discard(oldest)
            self._service.counters.add("clients_cut_crowded")
            oldest.force_close()

    def discard(self, channel: Any) -> None:
        body = self._bodies.pop(channel, None)
        if body is not None:
            self._shared.release(body)
