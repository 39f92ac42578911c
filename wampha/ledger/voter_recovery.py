"""Recovery of voters: when the leader lets one vote again that has lost its memory (rules 42, 43)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True)
class RecoveryRequest:
    """What was true of the leader when a new life first asked."""

    life: int
    at: float  # on the leader's clock
    last_index: int  # end of the leader's log


class VoterRecoveries:
    """The lives that asked one leader in one term; thrown away with its lease book.

    A majority without the voter has to confirm the leader after the note: then no vote that a former life gave away
    elects anybody else. And the voter has to hold all that the leader's log held: then nothing that was decided with
    the help of a former life can be decided otherwise with the help of the new one.
    """

    def __init__(self) -> None:
        self._requests: Final[dict[str, RecoveryRequest]] = {}  # voter -> its present life

    def on_request(
        self, voter: str, life: int, applied: int, *, last_index: int, quorum_time: float, now: float
    ) -> int | None:
        """A ping with `wants_open` has come at `now`: the life to be opened, or None as long as it has to wait.

        `applied` is the voter's index, `last_index` the end of the leader's log, `quorum_time` is Tq, in which no
        recovering voter counts.
        """
        request = self._requests.get(voter)
        if request is None or request.life != life:
            request = self._requests[voter] = RecoveryRequest(life, now, last_index)
        return life if quorum_time > request.at and applied >= request.last_index else None
