"""Count the pending calls that a session has made to each registration (protocol rule 248)."""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs

from wampha.messages.model import Call
from wampha.routing.ports import Clock
from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.rpc.flow.call_bytes import is_large
from wampha.routing.sessions.session import Session
from wampha.state.tables import Registration

TURN_S: Final = 2.0  # a sender may add calls so often to a full connection, up to twice its size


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


@attrs.frozen
class TransferCharge:
    """The bytes that a pending call adds to its transfer. They are subtracted when the call ends."""

    account: Transfers
    key: _Key
    size: int

    def settle(self, pending: PendingCall) -> None:
        self.account.remove(self)


class Transfers:
    """The transfers of this node's sessions. Each ends when none of its calls is pending."""

    def __init__(self, clock: Clock) -> None:
        self._transfers: Final[dict[_Key, Transfer]] = {}
        self._clock: Final = clock

    def find(self, caller: Session, call: Call, row: Registration | None) -> Transfer | None:
        """Return the transfer that a new call would continue."""
        return self._transfers.get(_Key.of(caller, call, row))

    def add(self, pending: PendingCall, row: Registration | None) -> TransferCharge:
        key = _Key.of(pending.caller, pending.call, row)
        size = len(pending.call.payload.data)
        transfer = self._transfers.setdefault(key, Transfer())
        transfer.calls += 1
        transfer.pending_bytes += size
        now = self._clock.now()
        if now >= transfer.turn_ends_at:
            transfer.turn_ends_at = now + TURN_S
            transfer.turn_bytes = 0
        transfer.turn_bytes += size
        return TransferCharge(self, key, size)

    def remove(self, charge: TransferCharge) -> None:
        transfer = self._transfers[charge.key]
        transfer.calls -= 1
        transfer.pending_bytes -= charge.size
        if not transfer.calls:
            del self._transfers[charge.key]
