"""Decide whether a voter that kept running may have missed changes to the stored data (protocol rule 66)."""

from __future__ import annotations

from wampha.ledger.context import LedgerContext
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import NO_DATA
from wampha.ledger.founding.data_choice import States, is_majority, position_of


def may_undo_deletions(context: LedgerContext, storage: Storage, others: States, now: float) -> bool:
    """Return True if a majority has lost its data, and may have served without this voter before (rule 66).

    A voter that has been recovering since about this voter's last lease cannot have helped to commit anything.
    """
    voters = context.voters
    recovering = {voter: state for voter, state in others.items() if state.recovering}
    if not is_majority([voter for voter, state in recovering.items() if position_of(state) == NO_DATA], voters):
        return False
    unknown_s = now - storage.current_until - context.timing.grace_s
    idle = [voter for voter, state in recovering.items() if state.uptime > unknown_s]
    return is_majority(set(voters) - {context.name, *idle}, voters)
