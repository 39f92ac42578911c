"""Define the states of a voter's life. Only `Bootstrap` moves between them.

           +--> Proposing --+      it is the founder (rule 51)
    Free --+--> Pledged ----+      it has pledged to another founder (rule 52)
           |                v
           +------------> Voting   by `Go`, or because a leader restores its vote (rules 53, 44)
                            ^
    Replaced <--------------+      another process takes its vote, or a leader restores it (rule 48)

A voter is *recovering* in every state but `Voting`. No state leads back to `Free`: the voter drops its life instead.
The next life begins as `Replaced` if the last one ended so, and otherwise as `Free`.
"""

from __future__ import annotations

import attrs

from wampha.ledger.founding.pledges import Pledge, Pledged, Proposing
from wampha.ledger.founding.quorum_watch import QuorumWatch


@attrs.frozen
class Free:
    """The voter has neither a vote nor a pledge."""


@attrs.frozen
class Replaced:
    """Another process has taken the voter's name and vote. This one sends no report, so it counts as missing."""


@attrs.frozen(eq=False)
class Voting:
    """The voter has its vote in a cluster."""

    quorum: QuorumWatch
    pledge: Pledge | None  # if it has helped to found that cluster; a founder still answers late voters


VoterState = Free | Replaced | Proposing | Pledged | Voting
