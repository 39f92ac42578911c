"""Find out when messages from another node to this one are lost, or probably are (protocol rule 202).

WAMP clients get events that announce a gap, but MQTT has no such message. So extensions watch for losses here, and
notify their own clients.

A link reports its losses only when it returns, and a dead node's link never does. So a long outage counts as a loss
too, and counts again if that node is then removed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import LINK_DECIDED_S
from wampha.routing.runtime.life_cycle import Part
from wampha.state.commands import Incarnation


class MessageLossNotifier(Part):
    """Notifies extensions of lost messages. A link reports them only when it returns, so this also watches outages."""

    def __init__(self, ports: Ports, *, unlinked: Collection[Incarnation]) -> None:
        self._since: dict[Incarnation, float] = {}  # member without a data link -> when this node noticed that
        self._lasting: set[Incarnation] = set()  # those that are alive, and drop their messages for this node
        self.watchers: Final[list[Callable[[], None]]] = []
        self.unlinked: Final = unlinked
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock

    def report(self) -> None:
        for watcher in self.watchers:
            watcher()

    def ticked(self) -> None:
        """Report a gap when an outage has become a lasting one, and again if it ends with that node's death."""
        if self.unlinked or self._since:
            now = self._clock.now()
            up = self._ledger.tables.up
            former = self._lasting
            self._since = {peer: self._since.get(peer, now) for peer in self.unlinked if peer in up}
            self._lasting = {peer for peer, since in self._since.items() if now > since + LINK_DECIDED_S}
            if self._lasting - former or former - up.keys():
                self.report()
