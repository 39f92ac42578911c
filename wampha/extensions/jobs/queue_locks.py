"""Let another node run a queue that the holder of the main lock lacks (protocol rule 325).

The main lock covers all queues, but the nodes' configurations can differ, for example during a rollout. Passing that
lock on would pause all queues, and perhaps no node has them all.

So each queue also has its own lock, which is normally free, and takes precedence. A node competes for it if the queue
has jobs, and the main lock's holder has declared settings without that queue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final

import attrs

from wampha.extensions.interface import Host
from wampha.extensions.jobs.job import QueueId
from wampha.names.workers import node_of

MAIN_LOCK: Final = "job queues"  # no component can have this name
_TAKEN_MAX: Final = 200  # new locks per look


@attrs.define(eq=False)
class _Candidate:
    """This node's request for the lock of one queue."""

    _locks: QueueLocks
    _queue: QueueId
    is_won: bool = False

    def won(self) -> None:
        """Accept the lock, unless another node with the main lock may have started the queue meanwhile."""
        self.is_won = self._locks.has_main or self._locks.is_left_out(self._queue)
        if not self.is_won:
            self._locks.give_up(self._queue)

    def lost(self) -> None:
        self.is_won = False
        self._locks.on_lost(self._queue)


class QueueLocks:
    """This node's locks of single queues. Such a lock takes precedence over the main lock."""

    def __init__(self, host: Host, on_lost: Callable[[QueueId], None]) -> None:
        self._wanted: Final[dict[QueueId, _Candidate]] = {}
        self._left_out: set[QueueId] = set()  # at the last look
        self._router: Final = host.router
        self.on_lost: Final = on_lost
        self.has_main = False

    def wanted(self) -> list[QueueId]:
        return list(self._wanted)

    def holds(self, queue: QueueId) -> bool:
        return queue in self._wanted and self._wanted[queue].is_won

    def may_start(self, queue: QueueId) -> bool:
        """Return True if the locks let this node start jobs of the queue."""
        if not self.holds(queue):
            return self.has_main and self._router.singletons.home(queue.lock) is None
        holder = self._router.singletons.home(MAIN_LOCK)
        # Until the holder has declared its settings, it may have this queue too.
        return self.has_main or holder is None or node_of(holder) in self._router.stores.other_queues(queue.realm)

    def is_left_out(self, queue: QueueId) -> bool:
        """Return True if another node holds the main lock, and has declared settings without the queue."""
        holder = self._router.singletons.home(MAIN_LOCK)
        if holder is None:
            return False
        theirs = self._router.stores.other_queues(queue.realm).get(node_of(holder))
        return theirs is not None and all(each.name != queue.name for each in theirs)

    def look(self, waiting: Iterable[QueueId]) -> None:
        """Compete for those of this node's queues with jobs that were also left out at the last look, in slices.

        The delay lets a holder that has just removed a queue take its lock first, for the jobs that still run.
        """
        if len(self._router.stores.files) == 1:  # all nodes have the same queues
            self._left_out = set()
        elif self not in self._router.work:
            self._router.work.begin(self, self._looking(waiting))

    def _looking(self, waiting: Iterable[QueueId]) -> Iterator[None]:
        left_out = []
        for queue in waiting:
            if queue not in self._wanted and self.is_left_out(queue):
                left_out.append(queue)
            yield None
        for queue in islice((each for each in left_out if each in self._left_out), _TAKEN_MAX):
            self.want(queue)
        self._left_out = set(left_out)

    def want(self, queue: QueueId) -> None:
        if queue not in self._wanted:
            self._wanted[queue] = _Candidate(self, queue)
            self._router.singletons.want(queue.lock, self._wanted[queue])

    def take_all(self, queues: Iterable[QueueId]) -> bool:
        """Compete for the next slice of these queues' locks. Return True if this node already holds them all."""
        missing = list(islice((queue for queue in queues if not self.holds(queue)), _TAKEN_MAX))
        for queue in missing:
            self.want(queue)
        return not missing

    def give_up_all(self) -> None:
        self._router.work.drop(self)
        for queue in self.wanted():
            self.give_up(queue)

    def give_up(self, queue: QueueId) -> None:
        if self._wanted.pop(queue, None) is not None:
            self._router.singletons.give_up(queue.lock)
