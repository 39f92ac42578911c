"""Remember the peers that may be declared dead after a shorter silence than usual (protocol rule 470).

Each node chooses its own `cluster.dead_after_s`, and reports it on its control links. The leader uses that value, and
not its own. It could otherwise declare a node dead before that node has stopped its `run: one` components.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from wampha.state.commands import Incarnation


class SilenceLimits:
    """The `cluster.dead_after_s` of other nodes. Each node collects them, because it may lead after their failure.

    A limit belongs to one incarnation, because that node's next process may have a longer one.
    """

    def __init__(self) -> None:
        self.seconds: Final[dict[Incarnation, float]] = {}  # peer that has the setting -> its value
        self._linked: Final[dict[str, Incarnation]] = {}  # connected peer -> the incarnation in its handshake

    def on_up(self, peer: Incarnation) -> None:
        self._linked[peer.name] = peer

    def on_down(self, name: str) -> None:
        self._linked.pop(name, None)

    def on_report(self, name: str, dead_after_s: float | None, members: Container[Incarnation]) -> None:
        """Record a connected peer's limit, and forget the incarnations that are neither connected nor members."""
        if dead_after_s is None:
            return
        for peer in self.seconds.keys() - self._linked.values():
            if peer not in members:
                del self.seconds[peer]
        self.seconds[self._linked[name]] = dead_after_s
