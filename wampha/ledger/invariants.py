"""Check in production the protocol invariants that a single node can observe (protocol section 4)."""

from __future__ import annotations

from wampha.ledger.member import RaftMember


class Invariants:
    """Checks that the log never diverges or rewinds, and that a serving node has applied what the leader says all have.

    These are protocol invariants 1 and 2. Create a new checker for each cluster. Invariant 3, that an incarnation never
    serves after applying its own death, needs no check: `serving` tests that it is still a member.
    """

    def __init__(self) -> None:
        self._applied = 0

    def find_violation(self, member: RaftMember, serving: bool) -> str | None:
        """Describe a violated invariant, or return None. After a violation, the node must discard its state."""
        engine = member.engine
        applied = engine.applied
        before = self._applied
        self._applied = applied
        if applied < before:
            return f"the applied index fell from {before} to {applied} (invariant 1)"
        if engine.contradiction:
            return f"{engine.contradiction} (invariant 1)"
        if serving and applied < member.safe:
            return (
                f"this node serves clients with the log applied only up to index {applied}, but the leader announced "
                f"that all serving nodes have applied index {member.safe} (invariant 2)"
            )
        return None
