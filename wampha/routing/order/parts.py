"""Build the parts that keep requests and events in order on their way through the log."""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import partial
from typing import Final

from wampha.routing.order.confirmations import AtIndex, Callback, Confirmations, LogWaits
from wampha.routing.order.disk_waits import DiskWaits
from wampha.routing.order.link_order import LinkOrder
from wampha.routing.order.log_delivery import LogDelivery, Subscribers
from wampha.routing.order.mixing_publishers import MixingPublishers
from wampha.routing.order.pace import StoreThrottling
from wampha.routing.order.pipeline import Pipelines
from wampha.routing.order.rewrite_pause import RewritePause
from wampha.routing.ports import Ports
from wampha.routing.proposals.reconciler import Rows
from wampha.routing.proposals.singletons import Singletons
from wampha.routing.queries.cluster_queries import ClusterQueries
from wampha.routing.runtime.life_cycle import Group
from wampha.state.commands import Incarnation


class OrderParts(Group):
    def __init__(
        self, ports: Ports, queries: ClusterQueries, *, subscribers: Subscribers, unlinked: Container[Incarnation]
    ) -> None:
        # `queries` is no part of this group, so it must not become an attribute.
        self._confirmations: Final = partial(Confirmations, ports, cluster_queries=queries)
        self.pipelines: Final = Pipelines(ports)
        self.log_waits: Final = LogWaits(ports)
        self.pace: Final = StoreThrottling(ports, cluster_queries=queries)
        self.disk_waits: Final = DiskWaits(ports, cluster_queries=queries)
        self.rewrite_pause: Final = RewritePause(ports, cluster_queries=queries, pace=self.pace)
        self.log_delivery: Final = LogDelivery(ports, subscribers=subscribers, pace=self.pace)
        self.link_order: Final = LinkOrder(ports, cluster_queries=queries, log_delivery=self.log_delivery)
        self.mixing_publishers: Final = MixingPublishers(ports, log_delivery=self.log_delivery)
        self.rows: Final = Rows(ports, unlinked=unlinked)
        self.singletons: Final = Singletons(ports, rows=self.rows)

    def confirmations(self, question: type[AtIndex], confirm: Callable[[int, Callback], None]) -> Confirmations:
        """Create the object that asks other nodes `question`, and answers it with `confirm`."""
        return self._confirmations(log_waits=self.log_waits, question=question, confirm=confirm)
