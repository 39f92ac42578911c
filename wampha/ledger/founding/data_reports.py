"""Act on what the other voters report about their stored data while a cluster runs (protocol rules 73, 77).

In each function, `states` has the `State` frames of this voter, whose name is `name`, and of the connected voters.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

import msgspec

from wampha.base.problems import Problem
from wampha.ledger.disk.lineage import UNKNOWN, Lineage, Version
from wampha.ledger.disk.stored_data import NO_DATA, Position, generation_of
from wampha.ledger.founding.data_choice import States, is_majority
from wampha.ledger.frames import LOADING, State

GIVE_WAY_S: Final = 600  # a cluster with data gives way to a restore only for this long after its founding
_RESTORE_WAITS: Final = (
    "{voter} has a restored backup, but the running cluster has other stored data. To use the backup, stop all voters, "
    "and start them again. To discard it, stop {voter}, delete the file `restored` in its node.data_dir, and start it"
)
RESTORED_TOO_EARLY: Final = (
    "this node has a restored backup, but is no voter yet. Stop it, delete the file `restored` in its node.data_dir, "
    "and restore the backup on one of {voters} instead"
)
_WITHOUT_DISK: Final = (
    "there is no data directory on {voters}, so stored data may not survive a stop of all voters; finish the upgrade, "
    "or give every voter a node.data_dir"
)
_UNPROTECTED: Final = (
    "the guarantee for acknowledged events (G7) does not hold yet, because cluster.require_intact_majority is not in "
    "effect on {voters}; that needs node.data_dir and the setting"
)


def lineage_of(generation: int, origin: Position, own: Version) -> Lineage:
    """Deduce the lineage of the cluster number `generation`, for the case that no voter reports it.

    A running cluster has none if its founder knew no lineages. `origin` is the position of the founder's data, and
    `own` is this voter's data.
    """
    if generation == own.generation and generation:
        return msgspec.structs.replace(own.lineage, alone=False)
    if origin == NO_DATA:
        return Lineage()
    known = own.lineage if origin.generation == own.generation and own.generation else Lineage()
    return Version(known, *origin).successor(UNKNOWN, alone=False)


def gives_way(name: str, states: States, now_ms: int, *, has_events: bool) -> bool:
    """Return True if this voter should leave its cluster for another voter's restored backup.

    That is so if the cluster has no events. It is also so if the other voters were stopped for the restore, and have
    only just started first.
    """
    own = states[name]
    restored_ms = max((states[voter].restored_ms for voter in _unused_restores(own, states)), default=0)
    if not restored_ms:
        return False
    founded_s = generation_of(own.cluster or 0)
    return not has_events or (restored_ms // 1000 <= founded_s and now_ms // 1000 - founded_s < GIVE_WAY_S)


def problems(name: str, states: States) -> Iterator[Problem]:
    """Yield the problems that a voter with a vote reports: a pending restore, and voters that risk stored data."""
    own = states[name]
    for voter in _unused_restores(own, states):
        yield Problem("restore_pending", _RESTORE_WAITS.format(voter=voter), voter)
    diskless = sorted(voter for voter, state in states.items() if state.position is None and not state.recovering)
    if diskless and own.position is not None:
        yield Problem("data_dir_missing", _WITHOUT_DISK.format(voters=", ".join(diskless)))
    timed = sorted(voter for voter, state in states.items() if state.runs is None and not state.recovering)
    if timed and own.runs is not None:
        yield Problem("last_copy_unprotected", _UNPROTECTED.format(voters=", ".join(timed)))


def waiting_reason(name: str, states: States) -> str | None:
    """Return a message if this voter waits for a loading voter, or stays out of a cluster because of its backup."""
    voting = [state for state in states.values() if not state.recovering]
    if voting and all(name in _unused_restores(state, states) for state in voting):
        return _RESTORE_WAITS.format(voter=name)
    loading = sorted(voter for voter, state in states.items() if state.pledge == LOADING and voter != name)
    if loading and not voting:
        return f"waiting for {', '.join(loading)} to load the stored data"
    return None


def lacking_votes(states: States, voters: Collection[str], wait_s: float) -> str | None:
    """Return a message if a majority is linked, but restarts have left it too few votes (rule 67). `wait_s` is W."""
    voting = [voter for voter, state in states.items() if not state.recovering]
    restarted = ", ".join(sorted(states.keys() - voting))
    missing = ", ".join(sorted(set(voters) - states.keys()))
    is_stuck = is_majority(states, voters) and not is_majority(voting, voters)
    if not (is_stuck and voting and missing):
        return None
    warning = ""
    if any(states[voter].position is None for voter in voting):
        warning = " (start no stopped voter until then: without node.data_dir, that can erase the stored data)"
    then = "continue with their own newest data"
    if any(state.runs is not None for state in states.values()):
        then += " if a majority of the voters has an intact journal"
    return (
        f"no link to {missing}, and {restarted} cannot vote after a restart, so the voters can elect no leader. They "
        f"wait up to {wait_s:.0f} s for {missing}{warning}, and then {then}"
    )


def _unused_restores(member: State, states: States) -> list[str]:
    """Return the voters with a restored backup that the cluster of the voter `member` has not used."""
    used_ms = member.lineage.restored_ms if member.lineage else 0
    return sorted(voter for voter, state in states.items() if state.recovering and state.restored_ms > used_ms)
