"""Decide when the leader lets a voter that has lost its state vote again (protocol rules 42, 43).

Raft's state is not on disk, so a restarted voter has forgotten its votes and acknowledgements. If it voted at once, it
could help to elect a second leader, or to undo a committed entry. `VoterRecoveries` states the two conditions that
prevent this.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class RecoveryRequest:
    """The leader's time and last log index when a recovering voter first asked to vote again."""

    life: int
    at: float  # on the leader's clock
    last_index: int


class VoterRecoveries:
    """The recovery requests that a leader has received in its term. A voter may vote again on two conditions.

    First, a majority without that voter has shown since the request that it still follows the leader. A vote that the
    voter cast before it lost its state can then no longer elect another leader.

    Second, the voter has applied everything that the leader's log held at the request. It then cannot help to overturn
    an entry that it helped to commit earlier.
    """

    def __init__(self) -> None:
        self._requests: Final[dict[str, RecoveryRequest]] = {}  # by voter name

    def on_request(
        self, voter: str, life: int, applied: int, *, last_index: int, quorum_time: float, now: float
    ) -> int | None:
        """Decide whether a restarted voter may vote again. Return `life`, its Raft state's id, if so, or else None.

        `applied` is the voter's applied index, and `last_index` is the end of the leader's log. `quorum_time` is when a
        majority was last known to follow the leader, not counting voters that may not vote yet.
        """
        request = self._requests.get(voter)
        if request is None or request.life != life:
            request = self._requests[voter] = RecoveryRequest(life, now, last_index)
        return life if quorum_time > request.at and applied >= request.last_index else None
