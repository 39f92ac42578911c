"""Let the stored events of many publishers share a log entry on a standalone node (protocol rule 119).

A cluster forms batches while it waits for a commit. A standalone node commits at once, so each event would have its own
entry, and each read its own write to every subscriber.
"""

from __future__ import annotations

from collections.abc import Callable, Sized
from typing import Final

from wampha.base.clock import Cancellable
from wampha.messages.model import Publish
from wampha.routing.ports import Ports

_ALONE: Final = 3  # publishers per event-loop iteration whose events are stored at once, which is cheaper for so few
_GATHER_S: Final = 0.005  # the longest wait for further events


class BatchingDelay:
    """A standalone node's wait for more stored events. It lasts only while each event-loop iteration brings some."""

    def __init__(self, ports: Ports, waiting: Sized) -> None:
        """`waiting` is the queue from which the next batch is taken."""
        self._waiting: Final = waiting
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._stores: Final = ports.stores
        self.is_on = False  # the next batch waits
        self._is_burst = False  # it waits only for the rest of one client's read
        self.last_publisher = 0  # a session id
        self._publishers = 0  # in the current event-loop iteration
        self._iteration = 0.0  # when that began
        self._done: Callable[[], None] | None = None
        self._timer: Cancellable | None = None

    def count(self, publisher: int, publish: Publish) -> None:
        """Count a session other than `last_publisher` that stores an event. Begin to gather if there are many."""
        self.last_publisher = publisher
        if self._iteration != self._counters.turn_began:
            self._iteration = self._counters.turn_began
            self._publishers = 1
        elif self._iteration:  # otherwise this reactor's iterations are not watched
            self._publishers += 1
            if self._publishers > _ALONE and may_wait(publish):
                self.is_on = True

    def begin_burst(self) -> None:
        """Gather, because a client's read has several events to store, and the client awaits no answer to them."""
        if not self.is_on and self._stores.is_standalone:
            self.is_on = True
            self._is_burst = True

    def end_burst(self) -> None:
        """Store a burst's events now. Without this call, the gathering ends like any other."""
        if self._is_burst:
            self.end()

    def wait(self, done: Callable[[], None]) -> None:
        """Call `done` when the gathering ends."""
        self._done = done
        self._timer = self._clock.call_later(0, self._check, 0, self._clock.now() + _GATHER_S)

    def _check(self, former_count: int, deadline: float) -> None:
        self._timer = None
        count = len(self._waiting)
        if count == former_count:
            self.end()
        elif self._clock.now() < deadline:
            self._timer = self._clock.call_later(0, self._check, count, deadline)
        else:
            self.end()
            self.is_on = True  # more events are arriving

    def end(self) -> None:
        """Store the gathered events now."""
        done = self._done
        self.reset()
        if done is not None:
            done()

    def reset(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._done = None
        self._publishers = 0
        self.is_on = False
        self._is_burst = False


def may_wait(publish: Publish) -> bool:
    """Return True if an event may share its log entry with those of other publishers.

    Only an event that is stored at once gets PUBLISHED before its publisher gets the event.
    """
    options = publish.options
    return not (options.get("exclude_me") is False and options.get("acknowledge") is True)
