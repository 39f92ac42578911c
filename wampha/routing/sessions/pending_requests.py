"""Time out requests that wait for a decision of the cluster, such as SUBSCRIBE and REGISTER."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from wampha.errors import TRANSIENT, Unavailable, WampError
from wampha.routing.order.kinds import REMOVAL
from wampha.routing.order.parts import OrderParts
from wampha.routing.ports import Ports
from wampha.routing.replies import REGISTER, SUBSCRIBE, UNREGISTER
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import PendingRequest, Session, no_cleanup

_NAMES: Final = {SUBSCRIBE: "subscribe", REGISTER: "register", UNREGISTER: "unregister"}


class MigratingRequest(PendingRequest):
    """A pending subscription or registration of a session that migrates to this node. The client gets no reply."""

    __slots__ = ("_decided",)

    retained = False  # the session got the retained events at its former node
    moves = True  # publish no meta events: the subscription is not new

    def __init__(self, session: Session, decided: Callable[[bool], None]) -> None:
        """Create a request whose outcome goes to `decided`: True once all serving nodes know it, False if refused.

        `decided` is never called if the session ends first.
        """
        super().__init__(session, 0, 0, no_cleanup)
        self._decided: Final = decided

    def begin(self, withdraw: Callable[[PendingRequest], None]) -> None:
        """Add this request to its session's pending ones. `withdraw` is called to undo it if it is abandoned."""
        self._withdraw = withdraw
        self.add_to_session()

    def answer(self, message: Any) -> None:
        if self.open:
            self._close()
            self._decided(True)

    def refuse(self, error: WampError) -> None:
        if self.open:
            self._close()
            self._decided(False)


class PendingRequests(Part):
    """Times out this node's SUBSCRIBE, REGISTER and UNREGISTER requests that wait for the cluster."""

    def __init__(self, ports: Ports, order: OrderParts) -> None:
        self._order: Final = order
        self._ledger: Final = ports.ledger
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._failures: Final = ports.failures
        self._clock: Final = ports.clock
        self._queue: Final[deque[PendingRequest]] = deque()  # ordered, because all have the same timeout

    def enter(self, pending_request: PendingRequest, kind: str) -> None:
        """Start the timeout of a client's unanswered request. On timeout, send ERROR and undo the request.

        The session's later messages wait for the answer. `kind` is from `order/kinds.py`.
        """
        if pending_request.open:
            if pending_request.step is None:
                pending_request.step = self._order.pipelines.hold(pending_request.session, kind)
            pending_request.deadline = self._clock.now() + self._limits.decide_timeout_s
            pending_request.add_to_session()
            self._queue.append(pending_request)

    def await_work(self, pending_request: PendingRequest, kind: str) -> None:
        """Let a request that the cluster has confirmed wait for work on this node, without a timeout.

        The session's later messages wait as long.
        """
        if pending_request.step is None:
            pending_request.step = self._order.pipelines.hold(pending_request.session, kind)
        pending_request.step.insist()
        pending_request.expires = False
        pending_request.add_to_session()

    def await_removal(self, session: Session) -> None:
        """Make the session's later messages wait until all serving nodes have applied what this node has."""
        if self._ledger.safe < self._ledger.applied:
            self._order.log_waits.when_safe(self._ledger.applied, self._order.pipelines.hold(session, REMOVAL).finish)

    def ticked(self) -> None:
        """Send ERROR for the clients' requests that have timed out, and undo each such SUBSCRIBE or REGISTER."""
        while self._queue and (not self._queue[0].open or self._queue[0].deadline <= self._clock.now()):
            pending_request = self._queue.popleft()
            if pending_request.open and pending_request.expires:
                self._expire(pending_request)

    def _expire(self, pending_request: PendingRequest) -> None:
        self._counters.add("wants_timed_out")
        limit = self._limits.decide_timeout_s
        message = f"The cluster did not confirm this request within {limit:g} seconds; try again later."
        is_protocol_client = pending_request.session.features.is_protocol_client
        error = Unavailable(message, TRANSIENT if is_protocol_client else None)
        self._failures.add_refusal(pending_request.session, _NAMES.get(pending_request.code, "request"), "", error)
        pending_request.deny(error)
