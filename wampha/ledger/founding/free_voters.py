"""Decide which voter proposes a new cluster, and when (protocol rules 51, 63).

A *free* voter has no vote, and has not promised to join a new cluster. The free voter with the best stored data
proposes, so that the new cluster starts with that data (`data_choice.py`).

It proposes at once if all voters are free. A mere majority first waits for a grace period, because a cluster may still
be running. It waits longer while another voter may have newer data, or is founding a cluster itself.
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.founding.data_choice import (
    DataChoice,
    FoundingObstacle,
    States,
    choose_data,
    is_majority,
    position_of,
)
from wampha.ledger.founding.host import BootstrapHost
from wampha.ledger.founding.voter_reports import is_free
from wampha.ledger.frames import State

_REFUSED: Final = (
    "the voters start no new cluster, because {voter} runs and may have one; this node {refusal}. Correct the setting "
    "that differs, or the address of {voter}. To start without {voter} and its data, stop all nodes with its settings"
)


class FreeVoters:
    """The voters that have neither a vote nor a pledge, as one voter sees them at one moment."""

    def __init__(self, context: LedgerContext, host: BootstrapHost, states: States) -> None:
        """`states` has this voter's report, and the valid ones of the others."""
        self._free: Final = {  # voter -> its state
            voter: state for voter, state in states.items() if is_free(state) and voter in context.voters
        }
        self._states: Final = states
        self._context: Final = context
        self._host: Final = host

    @property
    def highest_generation(self) -> int:
        return max(state.highest_generation for state in self._free.values())

    def choice_to_propose(self, leaderless_s: float) -> DataChoice | None:
        """Return the choice of data if this voter should propose a new cluster now.

        It must have the best stored data among the free voters. Those must be either all voters, or a majority that has
        waited the whole grace period for a leader and for the other voters.
        """
        context = self._context
        deciders = self._deciders()
        if context.name not in deciders:
            return None
        choice = choose_data(deciders, context.voters)
        if choice.founder != context.name:
            return None
        if not choice.missing:
            return choice
        if leaderless_s <= context.timing.grace_s or not choice.is_final or self._refusal(choice):
            return None
        others = [state for voter, state in self._states.items() if voter not in deciders]
        return None if any(map(self._must_wait_for, others)) else choice

    def waiting_reason(self, wait_s: float) -> str | None:
        """Return a message for the operator if a free majority founds no cluster yet. `wait_s` is W."""
        choice = self._choice_of_majority()
        if choice is None:
            return None
        return self._refusal(choice) or choice.waiting_reason(wait_s)

    def awaited_copies(self) -> list[str]:
        """Return the voters for whose data a free majority waits until the operator gives it up (rule 550)."""
        choice = self._choice_of_majority()
        if choice is None or choice.wait is not FoundingObstacle.LAST_COPY or self._refusal(choice):
            return []
        return [voter for voter in choice.missing if voter not in self._states]

    def _choice_of_majority(self) -> DataChoice | None:
        context = self._context
        if context.name not in self._free or not is_majority(self._free, context.voters):
            return None
        return choose_data(self._free, context.voters)

    def _deciders(self) -> States:
        """Return the voters that may found a cluster: all if all are free, or else the free ones that have waited.

        The voters that a survivor has excused do not count for "all" (rule 416).
        Once those that have waited are a majority, a voter with data in memory joins them at once, to save time.
        """
        free = self._free
        context = self._context
        lacking = set(context.voters) - free.keys()
        if any(lacking.issubset(state.excused) for state in free.values()):
            return free
        deciders = {voter: state for voter, state in free.items() if state.uptime > context.timing.grace_s}
        if is_majority(deciders, context.voters):
            deciders.update((voter, state) for voter, state in free.items() if state.in_memory)
        return deciders

    def _must_wait_for(self, other: State) -> bool:
        """Return True if a linked voter that takes no part in the choice delays the founding (rule 63 b, c)."""
        if other.recovering and other.pledge is not None:
            return True
        return not self._states[self._context.name].waited and self._may_have_newer_data(other)

    def _may_have_newer_data(self, state: State) -> bool:
        """Return True if the voter that sent `state` may have newer stored data than this voter.

        It reports newer or restored data, or it stores data and still has its vote, so its report may be outdated.
        """
        is_newer = position_of(state) > position_of(self._states[self._context.name]) or state.restored_ms > 0
        return state.position is not None and (not state.recovering or is_newer)

    def _refusal(self, choice: DataChoice) -> str | None:
        """Return a message for the operator if the founding must wait for a voter whose link is refused (rule 63 d).

        A majority with confirmed data does not wait, because it continues the cluster and leaves the others no quorum.
        """
        if not choice.is_confirmed:
            for voter in choice.missing:
                if refusal := self._host.refusal_by(voter):
                    return _REFUSED.format(voter=voter, refusal=refusal)
        return None
