"""The steps that copy one offline session from memory into a new inbox (protocol rules 561, 562).

* The session's memory stays the only valid copy until the last step. Its inbox has no expiry until then, so no later
  session continues it, and the sweep deletes it if this node dies.
* The inbox gets the filters before the copies, so new events enter it between those. These *originals* are in memory
  too. So they are removed from the inbox, and copied in their turn.
* A returning client ends the attempt, and copies the session from memory as usual.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from wampha.config.mqtt import DURABLE_WINDOW_MAX
from wampha.errors import WampError
from wampha.extensions.mqtt.durable import first_state, pattern_of, receipt_for_any_message, stored_filter
from wampha.extensions.mqtt.inbox_copies import UNFIT, StaysInMemory
from wampha.extensions.mqtt.message import Copy
from wampha.extensions.mqtt.moves import Moves
from wampha.extensions.mqtt.outgoing import WINDOW_MAX
from wampha.extensions.mqtt.session import MqttSession
from wampha.extensions.mqtt.session_states import Offline
from wampha.extensions.mqtt.topics import SHARE
from wampha.extensions.mqtt.wire.packets import Filter
from wampha.routing.inboxes.missed import MISSED
from wampha.routing.inboxes.owned_inbox import OwnedInbox

NO_ROOM: Final = "durable sessions have no room; raise mqtt.kept_sessions_max, mqtt.queues_bytes_max or the queue size"
TOO_BUSY: Final = "their messages arrive faster than this node can copy them; let those clients connect"
_UNFINISHED: Final = "they have a group, a gap to report, or too many unfinished messages; let those clients connect"


class Interrupted(Exception):
    """The session has ended or may be moving. A new attempt may follow at once."""


class Attempt:
    """An attempt to copy a session into a new inbox. Its steps raise StaysInMemory or Interrupted."""

    _inbox: OwnedInbox

    def __init__(self, session: MqttSession, moves: Moves) -> None:
        self.session: Final = session
        self.realm: Final = session.session.realm
        self._host: Final = session.gateway.host
        self._moves: Final = moves
        self._is_open = False  # it must close `_inbox`
        self._taken = 0  # the messages at the start of the session's queue that `take_queue` has returned
        self._last_taken: Copy | None = None
        self._unwritten = deque[Copy]()  # those of them that the inbox lacks
        self._last_serial = 0  # of the last copy in the inbox
        self._originals: list[int] = []  # the serials of the other events before that copy
        self._begun: list[tuple[int, int, int]] = []  # (serial, packet identifier, QoS) of the unacknowledged messages

    @property
    def room_bytes(self) -> int:
        return self._inbox.room_bytes

    async def delete_unused_inbox(self) -> None:
        if self._is_open:
            self._is_open = False
            await self._moves.waiting.callback(self._inbox.empty_and_delete)

    def check(self) -> None:
        session = self.session
        state = session.state
        if not isinstance(state, Offline) or not session.is_valid or self._moves.protocol_clients.is_drained:
            raise Interrupted
        may_be_moving = self._host.clock.now() < state.asked_at + 2 * self._host.limits.decide_timeout_s
        if may_be_moving or (self._is_open and not self._inbox.is_held):
            raise Interrupted
        if session.has_gap and session.relies_on_delivery():  # only a session in memory can report that (rule 202)
            raise StaysInMemory(_UNFINISHED)

    async def _wait(self, start: Callable[[Callable[..., None]], object]) -> None:
        await self._moves.waiting.callback(start)
        self.check()

    def _filters(self) -> Sequence[Filter]:
        filters = self.session.subscriber.filters()
        if any(each.text.startswith(SHARE) for each in filters) or len(self.session.outgoing.released) > WINDOW_MAX:
            raise StaysInMemory(_UNFINISHED)
        return filters

    # ---- reading the queue

    def take_queue(self) -> list[Copy]:
        """Return the messages that no earlier call has returned. The caller must write a copy of each, in order."""
        self._filters()
        copies = self._untaken()
        if len(self._begun) + sum(bool(each.id) for each in copies) > DURABLE_WINDOW_MAX:
            raise StaysInMemory(_UNFINISHED)
        if copies:
            self._taken += len(copies)
            self._last_taken = copies[-1]
            self._unwritten.extend(copies)
        return copies

    def _untaken(self) -> list[Copy]:
        entries = self.session.outgoing.queued(max(0, self._taken - 1))
        if self._taken and (not entries or entries.pop(0) is not self._last_taken):
            raise StaysInMemory(TOO_BUSY)  # the queue in memory has dropped messages
        copies = [each for each in entries if isinstance(each, Copy)]
        if len(copies) < len(entries):
            raise StaysInMemory(UNFIT)
        return copies

    # ---- opening the inbox

    async def listen(self) -> None:
        """Open the inbox, and give it the filters and the identifiers of the client's messages with QoS 2."""
        session = self.session
        filters = self._filters()
        naming = session.wamp.translator.naming
        stored = [stored_filter(each, pattern_of(each.text, naming)) for each in filters]
        receipts = [receipt_for_any_message(each) for each in session.publisher.received]
        await self._open()
        await self._wait(partial(self._inbox.listen, stored, ()))
        if receipts:
            await self._wait(partial(self._inbox.add_receipts, receipts))
        if len(self._inbox.filters) < len(stored) or len(self._inbox.receipts) < len(receipts):
            raise StaysInMemory(NO_ROOM)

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
            self.check()
            raise StaysInMemory(NO_ROOM)
        self._inbox = result
        self._is_open = True
        self.check()

    # ---- filling the inbox

    def note_written(self, publications: Sequence[int]) -> None:
        """Find the copies of the next messages in the inbox, by their publication ids, and the originals among them."""
        serials = {event.publication: serial for serial, event in self._inbox.read(self._last_serial, sys.maxsize)}
        for publication in publications:
            copy = self._unwritten.popleft()
            serial = serials.pop(publication, 0)
            if not serial and copy.message.expires_at is None:  # the sweep may have removed an expired one
                raise StaysInMemory(UNFIT)
            if copy.id:
                self._begun.append((serial, copy.id, copy.qos))
            self._last_serial = max(self._last_serial, serial)
        self._originals += (serial for serial in serials.values() if serial < self._last_serial)

    def finish(self) -> bool:
        """Make the session durable if the originals of all further messages follow the last copy. Return True if so."""
        session = self.session
        inbox = self._inbox
        if inbox.has_dropped:
            raise StaysInMemory(NO_ROOM)
        inbox.remove(self._originals)
        self._originals = []
        following = {event.publication for _, event in inbox.read(self._last_serial, sys.maxsize)}
        if not all(each.message.publication in following for each in self._untaken()):
            return False
        released = [*session.outgoing.released]
        failed = session.subscriber.failed_filters()
        losses = MISSED if session.has_missed else inbox.losses
        inbox.save(0, first_state(inbox.epoch, self._begun, released, failed, losses=losses))
        self._is_open = False
        session.become_durable(inbox)
        return True
