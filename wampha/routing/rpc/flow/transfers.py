"""Count the pending calls that a session has made to each registration (protocol rule 248)."""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs

from wampha.base.clock import Clock
from wampha.messages.model import Call
from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.rpc.flow.call_bytes import is_large
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import Session
from wampha.state.tables import Registration

TURN_S: Final = 2.0  # a sender may add calls so often to a full connection, up to twice its size
_MEMORY_S: Final = 2 * TURN_S  # a transfer whose last call has timed out must outlast a turn of refusals


class _Key(NamedTuple):
    caller: Session
    procedure: str  # as registered, or empty without a registration
    is_large: bool  # so that a session's uploads don't count against its small calls

    @classmethod
    def of(cls, caller: Session, call: Call, row: Registration | None) -> _Key:
        return cls(caller, "" if row is None else row.procedure, is_large(call))


@attrs.define
class Transfer:
    """The large or the small pending calls of one session to one registration."""

    calls: int = 0
    pending_bytes: int = 0
    turn_ends_at: float = 0.0
    turn_bytes: int = 0  # of the calls in its latest turn
    expired_bytes: int = 0  # of the sent calls with a timeout that have ended since a callee's last answer

    def add_to_turn(self, size: int, now: float) -> None:
        if now >= self.turn_ends_at:
            self.turn_ends_at = now + TURN_S
            self.turn_bytes = 0
        self.turn_bytes += size


@attrs.frozen
class TransferCharge:
    """The bytes that a pending call adds to its transfer. They are subtracted when the call ends."""

    account: Transfers
    key: _Key
    size: int

    def settle(self, pending: PendingCall, *, is_answered: bool) -> None:
        self.account.remove(self, pending, is_answered=is_answered)


class Transfers(Part):
    """The transfers of this node's sessions. Each ends with its last call, or a little later if that expires."""

    def __init__(self, clock: Clock) -> None:
        self._transfers: Final[dict[_Key, Transfer]] = {}
        self._ends_at: Final[dict[_Key, float]] = {}  # of the transfers without a pending call
        self._clock: Final = clock

    def find(self, caller: Session, call: Call, row: Registration | None) -> Transfer | None:
        """Return the transfer that a new call would continue."""
        return self._transfers.get(_Key.of(caller, call, row))

    def add(self, pending: PendingCall, row: Registration | None, *, is_full: bool) -> TransferCharge:
        """Count a call. It belongs to a turn only if the callee's connection is full."""
        key = _Key.of(pending.caller, pending.call, row)
        size = len(pending.call.payload.data)
        transfer = self._transfers.setdefault(key, Transfer())
        transfer.calls += 1
        transfer.pending_bytes += size
        self._ends_at.pop(key, None)
        if is_full:
            transfer.add_to_turn(size, self._clock.now())
        return TransferCharge(self, key, size)

    def remove(self, charge: TransferCharge, pending: PendingCall, *, is_answered: bool) -> None:
        transfer = self._transfers[charge.key]
        transfer.calls -= 1
        transfer.pending_bytes -= charge.size
        if is_answered:
            transfer.expired_bytes = 0
        elif pending.timeout is not None and pending.target is not None:  # the caller's own timer may have canceled it
            transfer.expired_bytes += charge.size
        if transfer.calls:
            return
        if transfer.expired_bytes:
            self._ends_at[charge.key] = self._clock.now() + _MEMORY_S
        else:
            del self._transfers[charge.key]

    def ticked(self) -> None:
        for key, ends_at in list(self._ends_at.items()):
            if ends_at <= self._clock.now():
                del self._ends_at[key]
                del self._transfers[key]
