"""Let a voter find out that another process has taken its name and its vote (protocol rule 48).

An operator may replace a voter whose old process still runs, for example behind a partition. If both processes voted,
each could complete a different majority. So the voters exchange the time at which each name last regained its vote. A
process that hears of a later time for its own name gives up its vote.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from wampha.ledger.frames import VoteTime

_AT_FOUNDING: Final[VoteTime] = (0, 0.0)  # no leader has term 0


class RegainedVotes:
    """The time at which each voter of one cluster last regained its vote, as far as this voter knows."""

    def __init__(self, name: str) -> None:
        self.latest: Final[dict[str, VoteTime]] = {}  # by voter name; a vote from the founding has no entry
        self._name: Final = name
        self._own = _AT_FOUNDING

    @property
    def is_replaced(self) -> bool:
        """True if another process with this voter's name has regained the vote after this one."""
        return self.latest.get(self._name, _AT_FOUNDING) > self._own

    def record_own(self, time: VoteTime) -> None:
        self._own = time
        self.merge({self._name: time})

    def merge(self, reported: Mapping[str, VoteTime]) -> bool:
        """Add another voter's knowledge. Return True if any of it is new."""
        news = {voter: time for voter, time in reported.items() if time > self.latest.get(voter, _AT_FOUNDING)}
        self.latest.update(news)
        return bool(news)
