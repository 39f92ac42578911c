"""Make offline sessions in memory durable, without waiting for their clients (protocol rules 560-562).

A node with `mqtt.durable_sessions` has such sessions if it has taken them over from a node without that setting.
A stop of all nodes would lose them.

The node converts one group of sessions after the other. A group shares the waits for the other nodes, and one copy of
each message. Only one portion of copies is in the log's writer at a time, so publishers continue.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

import attrs
from msgspec.structs import replace
from twisted.internet import defer

from wampha.base.clock import Cancellable
from wampha.base.problems import Problem
from wampha.extensions.interface import Host
from wampha.extensions.mqtt.conversion_attempt import NO_ROOM, TOO_BUSY, Attempt, Interrupted
from wampha.extensions.mqtt.inbox_copies import MergedQueues, SharedEvent, SharedEvents, StaysInMemory
from wampha.extensions.mqtt.moves import Moves
from wampha.extensions.mqtt.session import MqttSession
from wampha.extensions.mqtt.session_states import Offline
from wampha.extensions.mqtt.waiting import Slots, run
from wampha.limits import KIB
from wampha.state.commands import KeptEvent, Posted
from wampha.state.stored_event import weight
from wampha.system.logger import Logger

_ROUND_S: Final = 1.0  # between two rounds; a client that a drain has disconnected mostly returns sooner
_SESSION_BYTES: Final = 32  # added to each client id, so a group has fewer than 1000 sessions
_GROUP_BYTES: Final = 32 * KIB  # of its client ids, which must fit into a log entry beside the largest event
_OPENED_AT_ONCE: Final = 100  # inboxes
_DELETED_AT_ONCE: Final = 8  # their queues count towards the writer's backlog
_PORTION_BYTES: Final = 64 * KIB  # of the copies in one write, with the names of their inboxes
_STEP: Final = 500  # messages or sessions that are examined in one event-loop iteration
_PASSES: Final = 100  # each copies the messages that have arrived during the previous one
_LONGEST_PAUSE_S: Final = 600.0  # between two attempts for a session

_PENDING: Final = "this node has yet to copy them; wait a moment"
_AWAITS_NODES: Final = "some node does not answer in time; check its load and its links"
_FAILED: Final = "of an internal error; report the error in this node's log, and let those clients connect"

_log = Logger(namespace="wampha.mqtt")

_Addressed = tuple[KeptEvent, list[Attempt]]  # a copy, and the attempts that need it


@attrs.define
class _Plan:
    """The next attempt for a session, and the reason why it is still in memory."""

    cause: str = _PENDING
    due_at: float = 0.0
    pause_s: float = _ROUND_S


class Conversions:
    """A process's offline sessions that should be durable, and the rounds that convert them."""

    def __init__(self, host: Host, moves: Moves) -> None:
        self._plans: Final[dict[MqttSession, _Plan]] = {}
        self._host: Final = host
        self._moves: Final = moves
        self._waiting: Final = moves.waiting
        self._timer: Cancellable | None = None  # of the next round, or of the one that runs
        host.counters.problems.watch(self._notes)

    def add(self, session: MqttSession) -> None:
        self._plans[session] = _Plan()
        self._plan_round()

    def reset(self) -> None:
        """Forget all sessions. Called when the node stops or is fenced, since a round then gets no answers."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._plans.clear()
        self._moves.copying = ()

    def _plan_round(self) -> None:
        if self._timer is None and self._plans:
            self._timer = self._host.clock.call_later(_ROUND_S, lambda: run(self._run_round()))

    async def _run_round(self) -> None:
        timer = self._timer
        try:
            due = self._take_due()
            started = 0
            for sessions in _batches(due, _name_bytes, _GROUP_BYTES):
                if not await self._convert(sessions):
                    self._set_cause(due[started:], _AWAITS_NODES)
                    return
                started += len(sessions)
        finally:
            if self._timer is timer:
                self._timer = None
                self._plan_round()

    def _take_due(self) -> list[MqttSession]:
        """Forget the sessions that have ended or are durable, and return those that need an attempt now."""
        for session in [each for each in self._plans if not _is_in_memory(each)]:
            del self._plans[session]
        now = self._host.clock.now()
        return [session for session, plan in self._plans.items() if plan.due_at <= now]

    async def _convert(self, sessions: Sequence[MqttSession]) -> bool:
        """Make one attempt for each session. Return False if some member has prevented that."""
        if not await self._waiting.callback(self._host.router.earlier_publications.wait):
            return False  # otherwise each round would open inboxes, and delete them again
        self._set_cause(sessions, _PENDING)
        attempts = [Attempt(each, self._moves) for each in sessions]
        return await _Group(self._host, self._moves, attempts, self._postpone).convert()

    def _set_cause(self, sessions: Sequence[MqttSession], cause: str) -> None:
        for plan in filter(None, map(self._plans.get, sessions)):
            plan.cause = cause

    def _postpone(self, session: MqttSession, cause: str) -> None:
        plan = self._plans.get(session)
        if plan is not None:
            plan.cause = cause
            plan.pause_s = min(2 * plan.pause_s, _LONGEST_PAUSE_S)
            plan.due_at = self._host.clock.now() + plan.pause_s

    def _notes(self) -> Iterator[Problem]:
        causes = Counter(plan.cause for session, plan in self._plans.items() if _is_in_memory(session))
        for number, (cause, count) in enumerate(causes.most_common(), 1):
            message = f"keeps {count} offline MQTT session(s) only in memory, because {cause}"
            yield Problem("memory_only", message, f"MQTT sessions {number}")


class _Group:
    """The attempts that share their copies. One that fails leaves the group, and the others continue."""

    def __init__(
        self, host: Host, moves: Moves, attempts: Iterable[Attempt], postpone: Callable[[MqttSession, str], None]
    ) -> None:
        # Each attempt that still runs -> the events that the next pass writes for it.
        self._running: Final[dict[Attempt, list[SharedEvent]]] = {each: [] for each in attempts}
        self._failed: list[Attempt] = []  # their inboxes await deletion
        self._host: Final = host
        self._moves: Final = moves
        self._waiting: Final = moves.waiting
        self._postpone: Final = postpone
        self._examined = 0  # since the last pause

    async def convert(self) -> bool:
        """Run all attempts to their end. Return False if some member has not answered."""
        have_answered = True
        try:
            await self._read_queues()
            await self._for_each(list(self._running), self._listen, _OPENED_AT_ONCE)
            have_answered = not self._running or await self._have_events_arrived()
            if have_answered:
                await self._fill()
        except Exception:
            _log.failure("internal error while making MQTT sessions durable")
            self._fail(list(self._running), _FAILED)
        self._failed += self._running
        await self._delete_inboxes()
        return have_answered

    async def _fill(self) -> None:
        for _ in range(_PASSES):
            merged = await self._merge_queues()
            for portion in _batches(merged.take(), _copy_bytes, _PORTION_BYTES):
                await self._write(portion)
                await self._delete_inboxes()
            await self._finish()
            await self._read_queues()
            await self._delete_inboxes()
            if not self._running:
                return
        self._fail(list(self._running), TOO_BUSY)

    # ---- the steps

    async def _read_queues(self) -> None:
        events = SharedEvents()
        for attempt in list(self._running):
            with self._ending_on_failure(attempt):
                attempt.check()
                queue = self._running[attempt] = []
                for copy in attempt.take_queue():
                    queue.append(events.of(copy, attempt.session))
                    if await self._pace(1):
                        attempt.check()

    async def _listen(self, attempt: Attempt) -> None:
        with self._ending_on_failure(attempt):
            attempt.check()
            await attempt.listen()

    async def _have_events_arrived(self) -> bool:
        """Return True once the sessions have all events that the nodes have admitted so far, or False after a fault."""
        if not await self._waiting.callback(self._host.router.earlier_publications.wait):
            return False
        skipped = await self._waiting.callback(self._moves.protocol_clients.after_flush)
        return not skipped

    async def _merge_queues(self) -> MergedQueues[Attempt]:
        """Merge the queues that have room, so that no copy is written for the others."""
        merged = MergedQueues[Attempt]()
        planned_bytes = Counter[str]()  # by realm
        for attempt, queue in list(self._running.items()):
            with self._ending_on_failure(attempt):
                attempt.check()
                if queue:
                    needed = planned_bytes[attempt.realm] + merged.added_bytes(queue)
                    own_bytes = sum(weight(each.event) for each in queue)
                    if own_bytes > attempt.room_bytes or not self._has_room(attempt.realm, needed):
                        raise StaysInMemory(NO_ROOM)
                    planned_bytes[attempt.realm] = needed
                    merged.add(attempt, queue)
            await self._pace(len(queue))
        return merged

    def _has_room(self, realm: str, size: int) -> bool:
        return not self._host.router.store_room.refusal and size <= self._host.router.inboxes.room_for_copies(realm)

    async def _write(self, portion: Sequence[_Addressed]) -> None:
        """Write copies for the attempts that still run. No pause may separate that from their check."""
        for attempt in list(self._running):
            with self._ending_on_failure(attempt):
                attempt.check()
        requests = []
        written = defaultdict[Attempt, list[int]](list)  # attempt -> the publication ids of its copies
        for event, owners in portion:
            realm = owners[0].realm
            if not self._has_room(realm, weight(event)):  # publishers or other nodes have taken it meanwhile
                self._fail(owners, NO_ROOM)
            running = [each for each in owners if each in self._running]
            if running:
                publication = self._host.router.inboxes.new_publication_id()  # an event may be written twice
                copy = replace(event, publication=publication)
                names = tuple(each.session.client_id for each in running)
                requests.append(Posted(realm, copy, False, (), names=names, is_only=True))
                for attempt in running:
                    written[attempt].append(publication)
        if requests:
            self._moves.copying = {attempt.session for attempt in written}
            await self._waiting.callback(partial(self._host.router.inboxes.post_copies, requests))
            self._moves.copying = ()
        for attempt, publications in written.items():
            if attempt in self._running:
                with self._ending_on_failure(attempt):
                    attempt.check()
                    attempt.note_written(publications)
                await self._pace(len(publications))

    async def _finish(self) -> None:
        for attempt in list(self._running):
            count = attempt.session.outgoing.count
            with self._ending_on_failure(attempt):
                attempt.check()
                if attempt.finish():
                    del self._running[attempt]
            await self._pace(1 + count)

    async def _delete_inboxes(self) -> None:
        failed = self._failed
        self._failed = []
        await self._for_each(failed, Attempt.delete_unused_inbox, _DELETED_AT_ONCE)

    # ---- pausing and failing

    async def _pace(self, examined: int) -> bool:
        """Count some work, and let other work run after each step. Return True after such a pause."""
        self._examined += examined
        if self._examined < _STEP:
            return False
        self._examined = 0
        await self._waiting.sleep(0)
        return True

    async def _for_each(
        self, attempts: Sequence[Attempt], step: Callable[[Attempt], Awaitable[None]], at_once: int
    ) -> None:
        slots = Slots(self._waiting, at_once)

        async def run_one(attempt: Attempt) -> None:
            with await slots.take():
                await step(attempt)

        await defer.gatherResults(
            [defer.Deferred.fromCoroutine(run_one(each)) for each in attempts], consumeErrors=True
        )

    @contextmanager
    def _ending_on_failure(self, attempt: Attempt) -> Iterator[None]:
        try:
            yield
        except Interrupted:
            del self._running[attempt]
            self._failed.append(attempt)
        except StaysInMemory as cause:
            self._fail([attempt], str(cause))
        except Exception:
            _log.failure("internal error while making an MQTT session durable")
            self._fail([attempt], _FAILED)

    def _fail(self, attempts: Sequence[Attempt], cause: str) -> None:
        for attempt in attempts:
            if self._running.pop(attempt, None) is not None:
                self._failed.append(attempt)
                self._postpone(attempt.session, cause)


def _batches[Item](items: Iterable[Item], size_of: Callable[[Item], int], size_max: int) -> Iterator[list[Item]]:
    """Yield the items in lists. Each ends with the item that makes it reach `size_max`."""
    batch: list[Item] = []
    size = 0
    for item in items:
        batch.append(item)
        size += size_of(item)
        if size >= size_max:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch


def _copy_bytes(copy: _Addressed) -> int:
    event, owners = copy
    return weight(event) + sum(_name_bytes(each.session) for each in owners)


def _name_bytes(session: MqttSession) -> int:
    """Return a session's share of a copy's size in the log, and of the work to apply it."""
    return len(session.client_id.encode()) + _SESSION_BYTES


def _is_in_memory(session: MqttSession) -> bool:
    return isinstance(session.state, Offline) and not session.is_durable
