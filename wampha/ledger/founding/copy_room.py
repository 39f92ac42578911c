"""Decide when a node must free its stored data, because the leader's snapshot does not fit beside it (rule 250).

A node keeps its tables until a snapshot is complete, so each event that it has missed is in memory beside the one that
it replaces. Freeing the tables costs the node its Raft state, so it does that only when its memory runs short.
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.frames import Piece
from wampha.ledger.member import RaftMember
from wampha.limits import MIB

NO_ROOM: Final = "this node lags, and its memory has no room for the leader's data beside its own"
_FREE_SHARE_MIN: Final = 0.25  # of a memory limit; nodes refuse stored events at about 0.2 (rule 265)
_STORED_SHARE_MIN: Final = 0.05  # a smaller store is not what fills the memory


def lacks_room(context: LedgerContext, member: RaftMember, piece: Piece) -> bool:
    """Return True if this node needs the snapshot of `piece`, and its own stored data leaves too little memory."""
    if piece.term < member.engine.term or piece.snapshot <= member.engine.applied:
        return False
    stored_bytes = member.tables.kept.total_bytes()
    return stored_bytes > MIB and any(
        free < _FREE_SHARE_MIN * limit and stored_bytes > _STORED_SHARE_MIN * limit
        for limit, free in context.read_memory()
    )
