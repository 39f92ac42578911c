"""Send the WAMP message of an HTTP request, subject to the lease, backpressure and a timeout."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from wampha.errors import Later
from wampha.messages.model import Call, Publish, Uncarried
from wampha.routing.ports import Cancellable
from wampha.web.bridge_session import SUSPENDED, NoReply, Reply

if TYPE_CHECKING:
    from wampha.web.bridge import Bridge

# How long a request waits for the node's lease. An election takes a second or two, and web applications rarely retry
# after a 503. WAMP clients are disconnected slightly later.
LEASE_WAIT_S: Final = 3.0


class Exchange:
    """A WAMP message and the HTTP request that waits for its reply. It acts as a producer for `Backpressure`."""

    blocked = False  # set by `Backpressure` while the message waits

    def __init__(self, bridge: Bridge, message: Publish | Call | Uncarried, request_id: int, http_request: Any) -> None:
        """`bridge.complete` is called once, in a later event-loop iteration, unless `end` is called first."""
        self.http_request: Final = http_request
        self._bridge: Final = bridge
        self._message: Final = message
        self._request_id: Final = request_id
        self._service: Final = bridge.service
        self._ended = False
        self._sent = False
        self._lease_timer: Cancellable | None = None
        self._deadline: Final = self._service.clock.call_later(bridge.timeout_s, self._expire)

    def __repr__(self) -> str:
        return f"<Exchange {self._request_id} {'ended' if self._ended else 'sent' if self._sent else 'waiting'}>"

    def try_send(self) -> None:
        """Pass the message to the router, or wait until it can. The lease is checked after the read (rule 1)."""
        if self._ended or self._sent:
            return
        if not self._service.lease_gate.open():
            self._wait_for_lease()
            return
        self._stop_waiting_for_lease()
        self._service.write_batcher.begin()
        try:
            self._bridge.session.receive(self._message, self._complete)
        except Later as retry:
            self._service.backpressure.wait(self, retry.awaited)
        else:
            self._sent = True
            self._service.backpressure.leave(self)
        finally:
            self._service.write_batcher.flush()

    def resume(self) -> int:
        """Retry the message when the wait is over. Return 0, because its few bytes need no accounting."""
        self.try_send()
        return 0

    def stop_flow(self) -> None:
        """Do nothing: no further input follows the message."""

    # ---- waiting

    def _wait_for_lease(self) -> None:
        if self._service.lease_gate.rejecting:
            self._complete(SUSPENDED)
            return
        self._service.lease_gate.hold(self)
        if self._lease_timer is None:
            self._lease_timer = self._service.clock.call_later(LEASE_WAIT_S, self._complete, SUSPENDED)

    def _stop_waiting_for_lease(self) -> None:
        self._service.lease_gate.forget(self)
        if self._lease_timer is not None:
            self._lease_timer.cancel()
            self._lease_timer = None

    def _expire(self) -> None:
        if self._sent:
            self._bridge.session.cancel(self._request_id)
        self._complete(NoReply(f"No reply within {self._bridge.timeout_s:g} s.", HTTPStatus.GATEWAY_TIMEOUT))

    def _complete(self, reply: Reply) -> None:
        if not self._ended:
            self.end()
            # Deferred, because the router may be handling another message, and the response can trigger the client's
            # next request at once.
            self._service.clock.call_later(0, self._bridge.complete, self, reply)

    def end(self) -> None:
        """Stop waiting and cancel the timers. A message that was already sent still takes effect."""
        self._ended = True
        self._stop_waiting_for_lease()
        self._service.backpressure.leave(self)
        self._deadline.cancel()
