"""Keep the `State` frames that a voter exchanges with the other voters (protocol rule 50).

Voters need these reports when there is no leader and no log: to found a cluster, or to notice that theirs has lost its
quorum. A report is repeated with each ping period, and counts as fresh for `FRESH_PINGS` periods. Two voters that may
vote in the same cluster stop repeating theirs, so a healthy cluster has no such traffic.
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.founding.host import BootstrapHost
from wampha.ledger.frames import State

FRESH_PINGS: Final = 10  # a state report is valid for this many ping periods


def is_free(state: State) -> bool:
    return state.recovering and state.pledge is None


class VoterReports:
    """The last report in each direction of each current link to another voter."""

    def __init__(self, context: LedgerContext, host: BootstrapHost) -> None:
        self.linked: Final[dict[str, State]] = {}  # voter -> its last state
        self._arrived_at: Final[dict[str, float]] = {}  # voter -> when that state arrived
        self._sent: Final[dict[str, State]] = {}  # voter -> the state that it was last sent
        self.without_disk_waits: Final[set[str]] = set()  # by each voter's last report, even if its link is gone
        self._context: Final = context
        self._host: Final = host
        self.valid_s: Final = FRESH_PINGS * context.timing.ping_s

    def record(self, voter: str, state: State, now: float) -> None:
        self.linked[voter] = state
        self._arrived_at[voter] = now
        if state.acknowledges_on_disk:
            self.without_disk_waits.discard(voter)
        else:
            self.without_disk_waits.add(voter)

    def forget(self, voter: str) -> None:
        self.linked.pop(voter, None)
        self._arrived_at.pop(voter, None)
        self._sent.pop(voter, None)

    def send(self, voter: str, state: State) -> None:
        if self._host.send(voter, state):
            self._sent[voter] = state

    def fresh(self, now: float) -> dict[str, State]:
        """Return the reports that are still valid, by voter name."""
        oldest = now - self.valid_s
        return {voter: state for voter, state in self.linked.items() if self._arrived_at[voter] >= oldest}

    def voting_in(self, cluster: int | None) -> dict[str, State]:
        """Return the reports of the linked voters that have their vote in this cluster, by voter name."""
        return {
            voter: state for voter, state in self.linked.items() if not state.recovering and state.cluster == cluster
        }

    def outdated(self, own: State) -> list[str]:
        """Return the other voters that need this voter's report."""
        context = self._context
        return [voter for voter in context.voters if voter != context.name and not self._is_in_sync(voter, own)]

    def _is_in_sync(self, voter: str, own: State) -> bool:
        """Return True if this voter and `voter` have told each other that they may vote in the same cluster."""
        sent = self._sent.get(voter)
        theirs = self.linked.get(voter)
        if sent is None or theirs is None or sent.recovering or own.recovering or theirs.recovering:
            return False
        is_current = sent.acknowledges_on_disk == own.acknowledges_on_disk and sent.runs == own.runs
        return is_current and sent.cluster == own.cluster == theirs.cluster
