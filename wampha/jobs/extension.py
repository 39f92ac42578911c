"""Run each job queue on the one node that holds its cluster-wide lock (protocol rules 323, 325)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import combinations, islice
from typing import Any, ClassVar, Final

from twisted.internet import defer

from wampha.config.jobs import QueueSettings
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document
from wampha.extension import Extension, Host
from wampha.jobs.dispatcher import Dispatcher
from wampha.jobs.queue_locks import MAIN_LOCK, QueueId, QueueLocks
from wampha.names.patterns import overlap
from wampha.problems import Problem
from wampha.routing.ports import Cancellable
from wampha.state.apply_jobs import realms_with
from wampha.state.commands import JOBS, SINCE, MoveJobs
from wampha.state.history import History

_TICK_S: Final = 0.2  # between two looks for new workers, due repetitions, and jobs that no publisher has added
_LOOK_S: Final = 2.0  # between two looks for queues that the holder of the main lock lacks
_ADVANCED_MAX: Final = 100  # realms per event-loop iteration
_NO_WORKER_S: Final = 30.0  # until the status reports jobs without a worker; a deployment may take that long
_DRAIN_SHARE: Final = 0.5  # of `node.drain.deadline_s`, for running jobs


class JobsExtension(Extension):
    """Runs the realms' `queues`. The core stores the jobs, so they stay while no node runs this extension."""

    COUNTERS: ClassVar = {
        "jobs_finished": "jobs that a worker has finished",
        "jobs_repeated": "failed attempts of jobs that get another one",
        "jobs_failed": "jobs whose last attempt has failed",
    }

    def __init__(self, host: Host) -> None:
        super().__init__(host)
        self._queues: dict[str, dict[str, QueueSettings]] = {}  # name of a realm or template -> its queues by name
        self._dispatchers: Final[dict[str, dict[str, Dispatcher]]] = {}  # by realm and queue, while it has work
        self._woken: Final[dict[str, None]] = {}  # the realms to advance, in turn
        self._timer: Cancellable | None = None  # set while this node competes for the main lock
        self._locks: Final = QueueLocks(host, self._forget)
        self._look_at = 0.0
        self._drain_s = self._drain_until = 0.0
        self._drained: defer.Deferred[None] | None = None

    @staticmethod
    def check(document: Document, settings: Settings) -> None:
        for key in ("realms", "realm_templates"):
            for index, realm in enumerate(getattr(settings, key)):
                for (_, first), (at, second) in combinations(enumerate(realm.queues), 2):
                    if overlap(first.match, first.uri, second.match, second.uri):
                        document.warn(
                            (key, index, "queues", at, "uri"),
                            f'the queue "{first.name}" takes some of these topics too. Each queue gets its own copy of '
                            "such a job, and the publisher gets an error if either is full",
                        )

    def prepare(self, settings: Settings) -> Callable[[], None]:
        realms = (*settings.realms, *settings.realm_templates)
        queues = {realm.name: {each.name: each for each in realm.queues} for realm in realms if realm.queues}

        def apply() -> None:
            self._queues, self._drain_s = queues, _DRAIN_SHARE * settings.node.drain.deadline_s
            if queues and self._timer is None:
                self.host.router.singletons.want(MAIN_LOCK, self)
                self._timer = self.host.clock.call_later(_TICK_S, self._tick)

        return apply

    def start(self) -> None:
        self.host.counters.problems.watch(self._problems)

    def won(self) -> None:
        self._locks.has_main = True
        self.host.router.on_stored = self._wake
        self._wake_all()

    def lost(self) -> None:
        """Stop dispatching. The next holder of the lock repeats the jobs whose outcome is not in the log."""
        self._locks.has_main = False
        self.host.router.on_stored = None
        self._dispatchers.clear()
        if self._drained is not None:
            self._give_up()

    def _forget(self, queue: QueueId) -> None:
        """Stop dispatching one queue. Called when this node has lost that queue's lock."""
        self._dispatchers.get(queue.realm, {}).pop(queue.name, None)

    def _give_up(self) -> None:
        """Release all locks, stop competing for them, and end a drain."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self.host.router.singletons.give_up(MAIN_LOCK)
        self._locks.give_up_all()
        if self._drained is not None and not self._drained.called:
            self._drained.callback(None)

    def _tick(self) -> None:
        self._timer = self.host.clock.call_later(_TICK_S, self._tick)
        if self._locks.has_main:
            self._wake_all()
        elif self.host.clock.now() >= self._look_at:
            self._look_at = self.host.clock.now() + _LOOK_S
            self._locks.look(self._waiting())
        for queue in self._locks.wanted():
            if not self._needs_lock(queue):
                self._locks.give_up(queue)
        self._wake((*self._dispatchers, *(queue.realm for queue in self._locks.wanted())))

    def _waiting(self) -> Iterator[QueueId]:
        """Yield this node's queues that have jobs."""
        for realm in sorted(realms_with(self.host.ledger.tables.kept, JOBS)):
            queues = (QueueId(realm, name) for name in self._queues_of(realm))
            yield from (queue for queue in queues if self._jobs_of(queue) is not None)

    def _needs_lock(self, queue: QueueId) -> bool:
        if queue.name in self._dispatchers.get(queue.realm, ()):
            return self._locks.holds(queue) or queue.name not in self._queues_of(queue.realm)
        return self._jobs_of(queue) is not None and self._locks.is_left_out(queue)

    def _jobs_of(self, queue: QueueId) -> History | None:
        """Return a queue's jobs, or None if it has none that this node's settings let start."""
        archive = self.host.ledger.tables.kept.of(queue.realm)
        jobs = None if archive is None else archive.histories.get((JOBS, queue.name))
        if jobs is None or not jobs.events:
            return None
        return jobs if queue.name in self._queues_of(queue.realm) else None

    def _wake_all(self) -> None:
        ledger = self.host.ledger
        if ledger.serving() and ledger.tables.newest < SINCE[MoveJobs] <= ledger.tables.readable():  # rule 320
            ledger.propose(MoveJobs(ledger.owner, "", "", "", "", ()), lambda _: None)
        self._wake(realms_with(ledger.tables.kept, JOBS))

    def _wake(self, realms: Iterable[str]) -> None:
        if not self._woken:
            self.host.clock.call_later(0, self._advance)
        self._woken.update(dict.fromkeys(realms))

    def _advance(self) -> None:
        realms = list(islice(self._woken, _ADVANCED_MAX))
        for realm in realms:
            del self._woken[realm]
        if self._woken:
            self.host.clock.call_later(0, self._advance)
        if self._timer is None:
            return
        for realm in realms if self.host.ledger.serving() else ():
            self._advance_realm(realm)
        is_overdue = self._drained is not None and self.host.clock.now() >= self._drain_until
        if is_overdue or (not self._dispatchers and (self._drained is not None or not self._queues)):
            self._give_up()
            self.lost()

    def _advance_realm(self, realm: str) -> None:
        queues = self._queues_of(realm)
        dispatchers = self._dispatchers.pop(realm, {})
        for name in dict.fromkeys((*queues, *dispatchers)):
            queue = QueueId(realm, name)
            jobs = self._jobs_of(queue)
            if jobs is not None and not self._locks.may_start(queue):
                jobs = None
            if name not in queues and self._drained is None and not dispatchers[name].is_idle:
                self._locks.want(queue)  # a node that still has the queue must not repeat the running jobs
            if jobs is not None and name not in dispatchers:
                dispatchers[name] = Dispatcher(self.host, realm, queues[name], partial(self._wake, (realm,)))
            if (dispatcher := dispatchers.get(name)) is not None:
                dispatcher.settings = queues.get(name, dispatcher.settings)
                dispatcher.advance(jobs)
                if jobs is not None or not dispatcher.is_idle:
                    self._dispatchers.setdefault(realm, {})[name] = dispatcher

    def _problems(self) -> Iterator[Problem]:
        if self._queues and self.host.ledger.tables.readable() < SINCE[MoveJobs]:
            yield Problem("jobs_refused", "refuses all jobs, because a node runs an older release; upgrade all nodes")
        for realm, dispatchers in self._dispatchers.items():
            for name, each in dispatchers.items():
                if self.host.clock.now() > each.served_at + _NO_WORKER_S and name in self._queues_of(realm):
                    message = f"has jobs in the queue {name}, but no worker; start one that registers"
                    yield Problem("jobs_without_worker", f"{message} {each.settings.call}", name)

    def _queues_of(self, realm: str) -> dict[str, QueueSettings]:
        """Return the realm's queues whose jobs may start."""
        rules = self.host.router.rules_of(realm) if self._drained is None else None
        return self._queues.get(rules.template or rules.name, {}) if rules else {}

    def drain(self) -> defer.Deferred[Any]:
        """Start no more jobs, let the running ones end, and then release the locks."""
        drained = self._drained = defer.Deferred[None]()
        self._drain_until = self.host.clock.now() + self._drain_s
        if self._timer is None or not self._dispatchers:
            self.lost()
        return drained

    def stop(self) -> defer.Deferred[Any]:
        self._give_up()
        self.lost()
        return defer.succeed(None)
