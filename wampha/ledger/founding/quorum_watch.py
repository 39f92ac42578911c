"""Detect that a voter's cluster can elect no leader (protocol rules 56, 67).

Only a leader can restore a restarted voter's vote. So a cluster in which too many voters have restarted would wait
forever. The remaining voters must then discard their Raft state, and found a new cluster (`bootstrap.py`).

* The reports of the other voters can prove that no majority is left (rule 56).
* Without that proof, a voter counts the time in which a majority is linked but cannot vote. A partition or a slow
  election does not count, because the cluster can still recover from those (rule 67).
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.context import LedgerContext
from wampha.ledger.founding.data_choice import is_majority
from wampha.ledger.founding.voter_reports import VoterReports, is_free

_SLOW_ELECTIONS: Final = 3  # the status reports an election that has taken this many of the longest timeouts
_SLOW: Final = (
    "a majority of the voters is linked, but elects no leader: slow links or overloaded machines delay the votes "
    "beyond cluster.election_timeout_s ({timeout_s:g} s). The stored data is safe while the voters run. Repair the "
    "delay, or raise that setting; that needs a stop of all nodes, which only the data in node.data_dir survives"
)


class QuorumWatch:
    """The prospects of an election, as a voter with a vote sees them."""

    def __init__(self, context: LedgerContext, reports: VoterReports, since: float) -> None:
        self._context: Final = context
        self._reports: Final = reports
        self._counted_at = since
        self._electing_s = 0.0  # time without a leader since a connected majority can vote
        self.stuck_s = 0.0  # time without a leader in which a majority was connected, but could not vote

    def count_time(self, cluster: int | None, leaderless_s: float, now: float) -> None:
        """Add the time since the last call to `_electing_s` or to `stuck_s` (protocol rule 67).

        Time without links to a majority of the voters does not count, because an election after a partition needs time.
        """
        name = self._context.name
        voters = self._context.voters
        passed_s = min(now - self._counted_at, self._reports.valid_s)
        self._counted_at = now
        if is_majority([name, *self._reports.voting_in(cluster)], voters):
            self._electing_s = min(leaderless_s, self._electing_s + passed_s)
            self.stuck_s = 0.0
            return
        self._electing_s = 0.0
        if is_majority([name, *self._reports.linked], voters):
            self.stuck_s += passed_s
        self.stuck_s = min(leaderless_s, self.stuck_s)

    def is_quorum_lost(self, cluster: int | None, leaderless_s: float, now: float) -> bool:
        """Return True if so many voters lost their state or changed cluster that no majority is left (rule 56)."""
        if leaderless_s <= self._context.timing.grace_s:
            return False
        voters = self._context.voters
        states = self._reports.fresh(now).items()
        gone = {voter for voter, state in states if state.recovering or state.cluster != cluster}
        return not is_majority(set(voters) - gone, voters)

    def is_majority_free(self, now: float) -> bool:
        """Return True if a majority will found a new cluster, so that this voter must offer its data now (rule 56).

        Each of them must have been free for as long as a report is valid. So they were all free at the same time.
        """
        states = self._reports.fresh(now).items()
        free = [voter for voter, state in states if is_free(state) and state.uptime > self._reports.valid_s]
        return is_majority(free, self._context.voters)

    def waiting_reason(self) -> str | None:
        """Return a message for the operator if votes arrive too late."""
        timing = self._context.timing
        if self._electing_s > _SLOW_ELECTIONS * timing.election_max_s:
            return _SLOW.format(timeout_s=timing.election_min_s)
        return None
