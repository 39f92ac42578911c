"""Know when too many voters have lost their journals for any stored event to be acknowledged (protocol rule 572).

A voter with a displaced journal confirms no sync until its restart. It announces that to all nodes, so that they can
refuse a publication before any subscriber gets it. Otherwise each retry of the publisher would be a duplicate.
"""

from __future__ import annotations

from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, Question
from wampha.state.commands import Incarnation

_REPEAT_S: Final = 1.0  # for nodes that join later, and for a new remedy


class JournalDisplaced(Question, frozen=True, tag="JournalDisplaced"):
    """Announces that a voter confirms no more syncs."""

    voter: Incarnation
    explanation: str  # the cause and the remedy


class DisplacedVoters:
    """The voters that have announced a displaced journal. `DiskWaits` owns this object."""

    def __init__(self, ports: Ports, queries: ClusterQueries) -> None:
        self._announced: Final[dict[str, JournalDisplaced]] = {}  # voter -> its last announcement
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._queries: Final = queries
        self._repeat_at = 0.0
        queries.answer(JournalDisplaced, self._note, answers=bool)

    def announce(self) -> None:
        """Notify all nodes, this one too, if this voter's journal is displaced. Call this on each tick."""
        journal = self._ledger.journal
        explanation = journal.displacement if journal else None
        if explanation and self._clock.now() >= self._repeat_at:
            self._repeat_at = self._clock.now() + _REPEAT_S
            announcement = JournalDisplaced(self._ledger.incarnation, explanation)
            self._queries.ask(announcement, lambda _: None, is_limited=False)

    def causes(self) -> str:
        """Return the explanations of the running, displaced voters if the others are no majority, or else ""."""
        if not self._announced:
            return ""
        voters = self._ledger.voters
        running = self._ledger.tables.up
        displaced = [name for name in voters if name in self._announced and self._announced[name].voter in running]
        if 2 * len(displaced) < len(voters):
            return ""
        return "; ".join(f"{name}: {self._announced[name].explanation}" for name in displaced)

    def _note(self, announcement: JournalDisplaced) -> bool:
        self._announced[announcement.voter.name] = announcement
        return True
