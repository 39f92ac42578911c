"""A TCP load balancer that forwards a loopback port into the containers' network namespace.

Like a Kubernetes Service, it sends each new connection to the next current target. Open connections stay with their
target, even if it is removed.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from tests.chaos.namespaces import Host
from tests.chaos.proxy import End, Line, connect, running
from tests.support.wampclient import Session

_DIAL_S: Final = 3.0


@dataclass(frozen=True)
class Target:
    """A backend."""

    name: str
    address: str
    port: int


class Balancer(Line):
    """Use as a context manager; `port` is where clients connect."""

    half_open_s = 10.0  # a full close with unread input would send a reset that the target never sent

    def __init__(self, host: Host | None, targets: Callable[[], Sequence[Target]]) -> None:
        """Connect to targets from `host`. Another thread calls `targets()` to get the current ones."""
        super().__init__()
        self._host: Final = host
        self._targets: Final = targets
        self._turns: Final = itertools.count()
        self._servers: Final[dict[int, End]] = {}  # by the client's port
        self._running: Final = running(self)

    def __enter__(self) -> Balancer:
        return self._running.__enter__()

    def __exit__(self, *error: Any) -> None:
        self._running.__exit__(*error)

    def session(self, transport: str = "rawsocket", serializer: str = "json", realm: str = "realm1") -> Session:
        """Open a session on the next target."""
        return Session(self.port, transport, serializer, realm)

    def is_over(self, port: int) -> bool:
        """Return True if the connection from this port reached a target and is closed on both sides."""
        return port in self._servers and self._servers[port].writer.get_extra_info("socket").fileno() < 0

    async def dial(self, client: End) -> End:
        if not (targets := self._targets()):
            raise ConnectionRefusedError
        target = targets[next(self._turns) % len(targets)]
        async with asyncio.timeout(_DIAL_S):
            server = await connect((target.address, target.port), self._host)
        self._servers[client.writer.get_extra_info("peername")[1]] = server
        return server
