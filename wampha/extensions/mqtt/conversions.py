"""Make an offline session in memory durable, without waiting for its client (protocol rules 560-562).

A node with `mqtt.durable_sessions` has such sessions if it has taken them over from a node without that setting, as in
an upgrade from release 0.15.0. A stop of all nodes would lose them.

* The session's memory stays the only valid copy until the last step. Its inbox has no expiry until then, so no later
  session continues it, and the sweep deletes it if this node dies.
* The inbox gets the filters first, so new events enter it between the copies of older ones. Those events are in
  memory too. So they are removed from the inbox, and copied in their turn.
* A returning client ends the attempt, and copies the session from memory as usual.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Any, Final

import attrs
from twisted.internet import defer

from wampha.base.clock import Cancellable
from wampha.base.problems import Problem
from wampha.config.mqtt import DURABLE_WINDOW_MAX
from wampha.errors import WampError
from wampha.extensions.interface import Host
from wampha.extensions.mqtt.durable import first_state, pattern_of, receipt_for_any_message, stored_filter
from wampha.extensions.mqtt.inbox_copies import UNFIT, StaysInMemory, event_of
from wampha.extensions.mqtt.message import Copy
from wampha.extensions.mqtt.moves import Moves
from wampha.extensions.mqtt.outgoing import WINDOW_MAX
from wampha.extensions.mqtt.session import MqttSession
from wampha.extensions.mqtt.session_states import Offline
from wampha.extensions.mqtt.topics import SHARE
from wampha.extensions.mqtt.waiting import Slots, run
from wampha.limits import KIB
from wampha.routing.inboxes.owned_inbox import OwnedInbox
from wampha.state.commands import Incarnation, KeptEvent

_ROUND_S: Final = 1.0  # between two rounds; a client that a drain has disconnected mostly returns sooner
_GROUP: Final = 100  # sessions that share the waits for the other nodes
_FILLED_AT_ONCE: Final = 8  # their portions must leave room for the publishers in the log's writer
_PORTION: Final = 100  # messages per write, or fewer if they exceed the following size
_PORTION_BYTES: Final = 64 * KIB
_EXTRA_PORTIONS: Final = 100  # for the messages that arrive during an attempt
_LONGEST_PAUSE_S: Final = 600.0  # between two attempts for a session

_PENDING: Final = "this node has yet to copy them; wait a moment"
_AWAITS_NODES: Final = "some node runs release 0.15.0, or does not answer; finish the upgrade, or check the links"
_NO_ROOM: Final = "durable sessions have no room; raise mqtt.kept_sessions_max, mqtt.queues_bytes_max or the queue size"
_TOO_BUSY: Final = "their messages arrive faster than this node can copy them; let those clients connect"
_UNFINISHED: Final = "they have a group, a gap to report, or too many unfinished messages; let those clients connect"


@attrs.define
class _Plan:
    """The next attempt for a session, and the reason why it is still in memory."""

    cause: str = _PENDING
    due_at: float = 0.0
    pause_s: float = _ROUND_S


class _Interrupted(Exception):
    """The session has ended or may be moving, or the members have changed. A new attempt may follow at once."""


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

    def _plan_round(self) -> None:
        if self._timer is None and self._plans:
            self._timer = self._host.clock.call_later(_ROUND_S, lambda: run(self._run_round()))

    async def _run_round(self) -> None:
        timer = self._timer
        try:
            due = self._take_due()
            for start in range(0, len(due), _GROUP):
                if not await self._convert(due[start : start + _GROUP]):
                    self._set_cause(due[start:], _AWAITS_NODES)
                    return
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

    def _have_nodes_finished(self) -> Awaitable[bool]:
        return self._waiting.callback(self._host.router.earlier_publications.wait)

    async def _have_events_arrived(self) -> bool:
        """Return True once the sessions have all events that the nodes have admitted so far, or False after a fault."""
        if not await self._have_nodes_finished():
            return False
        skipped = await self._waiting.callback(self._moves.protocol_clients.after_flush)
        return not skipped

    async def _convert(self, sessions: Sequence[MqttSession]) -> bool:
        """Make one attempt for each session. Return False if some member has prevented that."""
        members = set(self._host.ledger.tables.up)
        if not await self._have_nodes_finished():  # an old node would deliver the copies to its subscribers
            return False
        self._set_cause(sessions, _PENDING)
        attempts = [_Attempt(each, self._moves, members) for each in sessions]
        try:
            listening = await self._run_all(_Attempt.listen, attempts, at_once=_GROUP)
            if not await self._have_events_arrived():
                return False
            await self._run_all(_Attempt.fill, listening, at_once=_FILLED_AT_ONCE)
            return True
        finally:
            for attempt in attempts:
                attempt.delete_unused_inbox()

    async def _run_all(
        self, step: Callable[[_Attempt], Awaitable[None]], attempts: Sequence[_Attempt], *, at_once: int
    ) -> list[_Attempt]:
        """Run a step of all attempts, and return those that may continue."""
        slots = Slots(self._waiting, at_once)
        succeeded = []

        async def run_one(attempt: _Attempt) -> None:
            try:
                with await slots.take():
                    await step(attempt)
            except _Interrupted:
                pass
            except StaysInMemory as cause:
                self._postpone(attempt.session, str(cause))
            else:
                succeeded.append(attempt)

        await defer.DeferredList([defer.Deferred.fromCoroutine(run_one(each)) for each in attempts])
        return succeeded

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


class _Attempt:
    """One attempt to copy a session into a new inbox. Its steps raise StaysInMemory or _Interrupted."""

    _inbox: OwnedInbox

    def __init__(self, session: MqttSession, moves: Moves, members: Collection[Incarnation]) -> None:
        self.session: Final = session
        self._host: Final = session.gateway.host
        self._moves: Final = moves
        self._members: Final = members  # they know `INBOX_COPY`
        self._is_open = False  # it must close `_inbox`
        self._copied = 0  # the messages at the start of the session's queue
        self._last_copied: Copy | None = None
        self._last_serial = 0  # the inbox has only copies up to this serial
        self._begun: list[tuple[int, int, int]] = []  # (serial, packet identifier, QoS) of the unacknowledged messages

    def delete_unused_inbox(self) -> None:
        if self._is_open:
            self._is_open = False
            self._inbox.close(0)

    def _check(self) -> None:
        session = self.session
        state = session.state
        if not isinstance(state, Offline) or not session.is_valid or self._moves.protocol_clients.is_drained:
            raise _Interrupted
        may_be_moving = self._host.clock.now() < state.asked_at + 2 * self._host.limits.decide_timeout_s
        has_new_member = any(each not in self._members for each in self._host.ledger.tables.up)
        if may_be_moving or has_new_member or (self._is_open and not self._inbox.is_held):
            raise _Interrupted
        if session.has_gap and session.relies_on_delivery():  # only a session in memory can report that (rule 202)
            raise StaysInMemory(_UNFINISHED)

    async def _wait(self, start: Callable[[Callable[..., None]], object]) -> None:
        await self._moves.waiting.callback(start)
        self._check()

    # ---- the first step

    async def listen(self) -> None:
        """Open the inbox, and give it the filters and the identifiers of the client's messages with QoS 2."""
        self._check()
        session = self.session
        filters = session.subscriber.filters()
        if any(each.text.startswith(SHARE) for each in filters) or len(session.outgoing.released) > WINDOW_MAX:
            raise StaysInMemory(_UNFINISHED)
        naming = session.wamp.translator.naming
        stored = [stored_filter(each, pattern_of(each.text, naming)) for each in filters]
        receipts = [receipt_for_any_message(each) for each in session.publisher.received]
        await self._open()
        await self._wait(partial(self._inbox.listen, stored, ()))
        if receipts:
            await self._wait(partial(self._inbox.add_receipts, receipts))
        if len(self._inbox.filters) < len(stored) or len(self._inbox.receipts) < len(receipts):
            raise StaysInMemory(_NO_ROOM)

    async def _open(self) -> None:
        session = self.session
        inboxes = self._host.router.inboxes

        def start(done: Callable[[Any], None]) -> None:
            inboxes.open(
                session.session,
                session.client_id,
                clean=True,
                expiry_s=0,
                limits=session.gateway.inbox_limits,
                on_change=lambda: None,
                done=done,
            )

        result: OwnedInbox | WampError = await self._moves.waiting.callback(start)
        if isinstance(result, WampError):
            self._check()
            raise StaysInMemory(_NO_ROOM)
        self._inbox = result
        self._is_open = True
        self._check()

    # ---- the second step

    async def fill(self) -> None:
        """Copy the queue until the inbox has the same messages in the same order. Then make the session durable."""
        self._check()
        session = self.session
        backlog = session.outgoing.count
        extra_portions = 0
        while not self._has_caught_up():
            if self._copied >= backlog:
                extra_portions += 1
            if extra_portions > _EXTRA_PORTIONS:
                raise StaysInMemory(_TOO_BUSY)
            await self._copy_portion()
        if self._inbox.has_dropped:
            raise StaysInMemory(_NO_ROOM)
        released = [*session.outgoing.released]
        self._inbox.save(0, first_state(self._inbox.epoch, self._begun, released, session.subscriber.failed_filters()))
        self._is_open = False
        session.become_durable(self._inbox)

    def _uncopied(self) -> list[Copy]:
        """Return the next messages in memory, at most a portion."""
        outgoing = self.session.outgoing
        if self._copied and not any(each is self._last_copied for each in outgoing.queued(self._copied - 1, 1)):
            raise StaysInMemory(_TOO_BUSY)  # the queue in memory has dropped messages
        entries = outgoing.queued(self._copied, _PORTION)
        copies = [each for each in entries if isinstance(each, Copy)]
        if len(copies) < len(entries):
            raise StaysInMemory(UNFIT)
        return copies

    def _has_caught_up(self) -> bool:
        """Return True if the originals of all further messages follow the last copy in the inbox."""
        uncopied = self._uncopied()
        if len(uncopied) == _PORTION:
            return False
        following = {event.publication for _, event in self._inbox.read(self._last_serial, _PORTION)}
        return all(each.message.publication in following for each in uncopied)

    async def _copy_portion(self) -> None:
        copies = list[Copy]()
        events = list[KeptEvent]()
        size = 0
        for copy in self._uncopied():
            copies.append(copy)
            events.append(event_of(copy, self.session))
            size += copy.message.size
            if size >= _PORTION_BYTES:
                break
        if self._host.router.store_room.refusal or not self._inbox.has_room_for(events):
            raise StaysInMemory(_NO_ROOM)
        await self._wait(partial(self._inbox.append, events))
        serials = self._remove_originals(events)
        for copy, event in zip(copies, events, strict=True):
            if copy.id:
                self._begun.append((serials.get(event.publication, 0), copy.id, copy.qos))
        if len(self._begun) > DURABLE_WINDOW_MAX:
            raise StaysInMemory(_UNFINISHED)
        self._copied += len(copies)
        self._last_copied = copies[-1]

    def _remove_originals(self, copies: Sequence[KeptEvent]) -> dict[int, int]:
        """Remove the other events before the last of these copies. Return the copies' serials by publication id.

        The sweep may already have removed an expired copy.
        """
        inbox = self._inbox
        wanted = {each.publication for each in copies}
        found = inbox.read(self._last_serial, sys.maxsize)
        serials = {event.publication: serial for serial, event in found if event.publication in wanted}
        last = max(serials.values(), default=self._last_serial)
        inbox.free(self._last_serial, last, set(serials.values()))
        self._last_serial = last
        return serials


def _is_in_memory(session: MqttSession) -> bool:
    return isinstance(session.state, Offline) and not session.is_durable
