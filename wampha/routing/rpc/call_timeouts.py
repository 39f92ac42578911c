"""Track the timeouts of all calls with one timer (advanced profile, "Call Timeouts")."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Final

from wampha.base.clock import Cancellable, Clock

MILLISECOND_S: Final = 0.001  # the specification's unit for the `timeout` option
_AHEAD_MAX_S: Final = 3600.0  # longest timer delay; later deadlines are checked again then
_SPARE: Final = 64  # ended timeouts that may stay in the heap before it is rebuilt


class Timeout[Call]:
    """The deadline for one call's next result."""

    __slots__ = ("deadline", "open", "pending", "seconds")

    def __init__(self, pending: Call, seconds: float, now: float) -> None:
        self.pending = pending  # deleted at the end, or a reference cycle would keep the call's payload
        self.seconds: Final = seconds
        self.deadline = now + seconds
        self.open = True


class Timeouts[Call]:
    """The call timeouts of one node.

    A restarted or ended timeout stays in the heap until its old deadline. The heap is rebuilt when half of its entries
    have ended. So each call costs one push, and the heap has about twice as many entries as open timeouts at most.
    """

    def __init__(self, *, clock: Clock, expired: Callable[[Call], None]) -> None:
        self._clock: Final = clock
        self._expired: Final = expired  # called once for each call that times out, after its timeout has ended
        self._heap: list[tuple[float, int, Timeout[Call]]] = []  # sorted by deadline when pushed, then by age
        self._pushed = 0
        self._open = 0  # timeouts in the heap that have not ended
        self._timer: Cancellable | None = None
        self._timer_at = 0.0

    def __len__(self) -> int:
        return self._open

    def start(self, pending: Call, seconds: float, waited_s: float = 0.0) -> Timeout[Call]:
        timeout = Timeout(pending, seconds, self._clock.now() - waited_s)
        self._open += 1
        self._push(timeout)
        self._arm()
        return timeout

    def restart(self, timeout: Timeout[Call]) -> None:
        """Start the call's timeout again from now, for example after a progressive result."""
        timeout.deadline = self._clock.now() + timeout.seconds

    def end(self, timeout: Timeout[Call]) -> None:
        """Cancel the timeout. Idempotent."""
        if not timeout.open:
            return
        timeout.open = False
        del timeout.pending
        self._open -= 1
        if len(self._heap) > 2 * self._open + _SPARE or not self._open:
            self._heap = [entry for entry in self._heap if entry[2].open]
            heapq.heapify(self._heap)
            self._arm()

    def _push(self, timeout: Timeout[Call]) -> None:
        self._pushed += 1
        heapq.heappush(self._heap, (timeout.deadline, self._pushed, timeout))

    def _arm(self) -> None:
        if not self._heap:
            self._disarm()
            return
        at = self._heap[0][0]
        if self._timer is None or at < self._timer_at:
            self._disarm()
            now = self._clock.now()
            self._timer_at = min(at, now + _AHEAD_MAX_S)
            self._timer = self._clock.call_later(max(0.0, self._timer_at - now), self._due)

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _due(self) -> None:
        self._timer = None
        now = self._clock.now()
        while self._heap and self._heap[0][0] <= now:
            timeout = heapq.heappop(self._heap)[2]
            if not timeout.open:
                continue
            if timeout.deadline > now:
                self._push(timeout)
                continue
            timeout.open = False
            self._open -= 1
            self._expired(timeout.pending)
            del timeout.pending
        self._arm()
