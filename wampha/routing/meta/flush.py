"""`wampha.session.flush`: order the two connections of a session that has moved here (protocol rule 405).

After a planned move, the running calls end on the old connection, while all other messages use the new one. A result
could then overtake an earlier event. So the client delays the old connection's messages until a flush is answered.

The answer follows a *link flush*, in which all members confirm that earlier messages have arrived. It comes after
`limits.order_wait_s` at the latest, so that a silent node does not block the results.
"""

from __future__ import annotations

from typing import Final

from wampha.base.clock import Cancellable
from wampha.base.stall_tolerant_timer import StallTolerantTimer
from wampha.errors import FeatureNotSupported
from wampha.routing.order.link_order import LinkOrder
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries
from wampha.routing.resume.handing_over import LinkFlush
from wampha.routing.resume.old_connections import OldConnections
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.serial_requests import SerialRequests


class Flushes(Part):
    """The pending calls of all realms. They share their link flushes."""

    def __init__(
        self, ports: Ports, cluster_queries: ClusterQueries, link_order: LinkOrder, old_connections: OldConnections
    ) -> None:
        self._ports: Final = ports
        self._link_order: Final = link_order
        self._old_connections: Final = old_connections
        self._link_flush: Final = LinkFlush(ports.ledger, cluster_queries, ports.clock)
        self._rounds: Final = SerialRequests[MetaCall](self._begin)
        self._timer: Cancellable | None = None

    def flush(self, call: MetaCall) -> None:
        """Answer once all nodes have the session's earlier messages, and the session has all that they sent before."""
        session = call.caller
        if not session.features.caller_moves:
            raise FeatureNotSupported(f"{call.procedure} is only for clients that announce `x_handover`.")
        if session.rate_limiter is not None and session in self._old_connections:
            session.rate_limiter.give_back()  # a stream must not use up the application's allowance
        call.let_pass()
        self._rounds.join(call)

    def _begin(self, calls: list[MetaCall]) -> None:
        self._timer = StallTolerantTimer(self._ports.clock, self._ports.limits.order_wait_s, self._expire, calls)
        self._link_order.follow_log()
        self._link_flush.wait(lambda: self._rounds.current is calls, lambda _: self._end(calls))

    def _expire(self, calls: list[MetaCall]) -> None:
        self._ports.counters.add("order_waits_expired")
        self._end(calls)

    def _end(self, calls: list[MetaCall]) -> None:
        self._cancel_timer()
        self._rounds.end(calls, MetaCall.answer)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def reset(self) -> None:
        self._cancel_timer()
        self._rounds.clear()

    stop = reset
