"""One message of an HTTP request on its way: it waits like those of other clients, and not for ever."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from wampha.errors import Later
from wampha.messages.model import Call, Publish, Uncarried
from wampha.routing.ports import Cancellable, Clock
from wampha.transport.backpressure import Backpressure, LeaseGate
from wampha.transport.write_batching import WriteBatcher
from wampha.web.bridge_session import SUSPENDED, BridgeSession, Reply, Unanswered

# An election takes a second or two. A web application that is told 503 rarely asks again, so its request waits for it;
# clients with a session are sent away after a little more.
UNSERVED_S: Final = 3.0


class Exchange:
    """From the message to the one answer; `transport.backpressure` lets it go on where it has to wait."""

    patient = False  # `Backpressure` has it

    def __init__(
        self,
        *,
        message: Publish | Call | Uncarried,
        request: int,
        told: Callable[[Exchange, Reply], None],
        timeout_s: float,
        session: BridgeSession,
        lease_gate: LeaseGate,
        backpressure: Backpressure,
        write_batcher: WriteBatcher,
        clock: Clock,
    ) -> None:
        """`request` is the message's id; `told` is called once, in a turn of its own, unless `abandon` comes before."""
        self._message: Final = message
        self._request: Final = request
        self._told: Final = told  # gets this, or each would know the other for ever
        self._timeout_s: Final = timeout_s
        self._session: Final = session
        self._lease_gate: Final = lease_gate
        self._backpressure: Final = backpressure
        self._write_batcher: Final = write_batcher
        self._clock: Final = clock
        self._over = False
        self._sent = False  # the session has it
        self._unserved: Cancellable | None = None
        self._deadline: Final = clock.call_later(timeout_s, self._expire)

    def go(self) -> None:
        """Hand the message in, or wait until that is possible. The lease is looked at behind the read (rule 1)."""
        if self._over or self._sent:
            return
        if not self._lease_gate.open():
            self._wait_for_lease()
            return
        self._forget_lease()
        self._write_batcher.begin()
        try:
            self._session.receive(self._message, self._answer)
        except Later as later:
            self._backpressure.wait(self, later.awaited)
        else:
            self._sent = True
            self._backpressure.leave(self)
        finally:
            self._write_batcher.flush()

    def resume(self) -> int:
        """What it has waited for has come. Returns its bytes, which are few."""
        self.go()
        return 0

    def stop_flow(self) -> None:
        """There is nothing behind the message."""

    def abandon(self) -> None:
        """The HTTP client is gone: what the session has goes on, as an HTTP request does, and nobody is told."""
        self._end()

    # ---- waiting

    def _wait_for_lease(self) -> None:
        if self._lease_gate.rejecting:
            self._answer(SUSPENDED)
            return
        self._lease_gate.hold(self)
        if self._unserved is None:
            self._unserved = self._clock.call_later(UNSERVED_S, self._give_up)

    def _forget_lease(self) -> None:
        self._lease_gate.forget(self)
        if self._unserved is not None:
            self._unserved.cancel()
            self._unserved = None

    def _give_up(self) -> None:
        self._answer(SUSPENDED)

    def _expire(self) -> None:
        if self._sent:
            self._session.cancel(self._request)
        self._answer(Unanswered(f"There was no answer within {self._timeout_s:g} s.", HTTPStatus.GATEWAY_TIMEOUT))

    def _answer(self, reply: Reply) -> None:
        if not self._over:
            self._end()
            # The core may be in the middle of another message, and the client's next request may follow at once.
            self._clock.call_later(0, self._told, self, reply)

    def _end(self) -> None:
        self._over = True
        self._forget_lease()
        self._backpressure.leave(self)
        self._deadline.cancel()
