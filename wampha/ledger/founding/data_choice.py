"""Choose the stored data that a new cluster starts with, and decide whether to wait (protocol rules 63, 74-78, 418).

Each voter makes this choice from the `State` frames of the voters that may found a cluster, and gets the same result.

* The choice prefers data that contains that of all other voters, or that of a majority. The newest journal alone could
  be a foreign volume. Between unrelated journals without a majority, the operator must choose (rules 74, 418).
* A restored backup that no cluster has used yet overrules the journals, because the operator asked for it (rule 77).
* Unless a majority confirms the data, the voters wait for the missing ones, which may have newer data (rule 63).
  Unconfirmed data usually loses its login cookies, because an old copy would undo logouts (rule 78).
* With `cluster.require_intact_majority`, only the missing voters or the operator end that wait (rules 550, 553).
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping
from typing import Final

import attrs

from wampha.ledger.disk.lineage import UNKNOWN, Lineage, Version
from wampha.ledger.disk.stored_data import NO_DATA, Position
from wampha.ledger.frames import State

States = Mapping[str, State]  # by voter name
_LAST_COPY: Final = (
    "waiting for {missing}, which may have the only copy of acknowledged events, because too few running voters have "
    "an intact journal, as in a new cluster too. Start {missing}, or repair the link. If that data is gone for good, "
    "run `wampha accept-loss {names}` on this node: the cluster then starts without the events that no running voter "
    "has"
)


def is_majority(names: Collection[str], voters: Collection[str]) -> bool:
    """Return True if `names` includes a majority of `voters`."""
    return 2 * sum(voter in names for voter in voters) > len(voters)


def position_of(state: State) -> Position:
    return Position(*state.position) if state.position else NO_DATA


class FoundingObstacle(enum.Enum):
    """The reason why some voters may not found a cluster yet."""

    MINORITY = enum.auto()  # they are too few
    RIVALS = enum.auto()  # their journals are unrelated; no time limit (rule 74)
    LAST_COPY = enum.auto()  # a missing voter may have the only copy; no time limit (rule 550)
    EMPTIED = enum.auto()  # they have no data, although one of them once had; no time limit (rule 75)
    MEMORY = enum.auto()  # a missing voter may have newer data in memory; ends after W (rule 66)
    DISK = enum.auto()  # a missing voter may have the only current journal; ends after W (rule 63 a)


@attrs.frozen(kw_only=True)
class DataChoice:
    """The choice that some voters make among their copies of the stored data."""

    states: States  # of those voters
    missing: list[str]  # the other voters
    founder: str | None  # None if the operator must choose
    wait: FoundingObstacle | None
    is_confirmed: bool = False  # a majority has intact journals from the history of the chosen data
    confirming: Collection[str] = ()  # the voters with such journals, even if they are too few
    keeps_cookies: bool = False  # the chosen data has every logout, so its login cookies stay valid (rule 78)
    may_lose_data: bool = False  # the chosen data may lack acknowledged events, and a voter has the setting (rule 554)

    @property
    def is_final(self) -> bool:
        """True if these voters may found a cluster without waiting for the others."""
        return self.wait is None

    def agrees_with(self, founder: str) -> bool:
        """Return True if the data of `founder`, which takes part, is as good as the chosen data."""
        if self.founder is None:
            return False
        chosen = self.states[self.founder]
        return founder == self.founder or (_contains(self.states[founder], chosen) and not _has_backup(chosen))

    def waiting_reason(self, wait_s: float) -> str | None:
        """Explain to the operator why a majority waits, if it does. `wait_s` is W."""
        if self.wait in (None, FoundingObstacle.MINORITY):
            return None
        missing = ", ".join(self.missing)
        if self.wait is FoundingObstacle.RIVALS:
            heads = _rivals(_heads(_ranked(self.states)))
            copies = [voter for voter, state in _rivals(self.states).items() if state.standalone_ms]
            *rivals, last = sorted({*heads, *copies})
            return (
                f"the journals of {', '.join(rivals)} and {last} come from different clusters or standalone runs, and "
                f"no cluster has a majority; {f'start {missing}, or ' if missing else ''}stop each voter with the "
                "wrong data, move its journal away, and start it. `wampha stored --file` shows what a journal contains"
            )
        if self.wait is FoundingObstacle.LAST_COPY:
            return _LAST_COPY.format(missing=missing, names=" ".join(self.missing))
        if self.wait is FoundingObstacle.EMPTIED:
            emptied = ", ".join(_emptied(self.states))
            return (
                f"waiting for {missing}, which may have the only stored data, because the journal of {emptied} is "
                f"gone; to start without any data, stop {emptied} and delete voter.json in node.data_dir"
            )
        return self._timed_waiting_reason(missing, wait_s)

    def _timed_waiting_reason(self, missing: str, wait_s: float) -> str:
        then = f"the data of {self.founder} is used" if _ranked(self.states) else "the cluster starts without data"
        if self.wait is FoundingObstacle.MEMORY:
            return (
                f"waiting up to {wait_s:.0f} s for {missing}, which may have newer stored data in memory; then {then}"
            )
        if not _ranked(self.states):
            return (
                f"waiting up to {wait_s:.0f} s for {missing} to start, because no running voter has stored data, "
                f"which is normal in a new cluster; after that time, {then}"
            )
        return (
            f"waiting up to {wait_s:.0f} s for {missing}, which may have the newest stored data, because the disk of a "
            f"running voter is new, damaged, was full, or has another cluster's data; then {then}"
        )

    def next_lineage(self, cluster: int) -> Lineage:
        """Return the lineage of the new cluster with the id `cluster`, which starts with the chosen data (rule 73)."""
        assert self.founder is not None
        founder = self.states[self.founder]
        ranked = _ranked(self.states)
        alone = len(self.states) + len(self.missing) == 1
        if not ranked or _has_backup(founder):
            return Lineage(cluster, (), alone, founder.restored_ms)
        version = version_of(founder)
        for other in map(version_of, ranked.values()):  # an earlier release may have written the founder's journal
            if version.lineage.id == UNKNOWN and other.lineage.id and other.generation == version.generation:
                version = version._replace(lineage=other.lineage)
        # If a majority has data without an id, every attempt to found a cluster with it must choose the same id.
        is_shared = version.lineage.id == UNKNOWN and self.is_confirmed and not alone
        return version.successor((is_shared and version.generation) or cluster, alone=alone)


def choose_data(states: States, voters: Collection[str]) -> DataChoice:
    """Choose among the copies of the voters in `states`, at least one. `voters` names all voters."""
    missing = sorted(set(voters) - set(states))
    ranked = _ranked(states)
    founder = _choose(ranked, voters) if ranked else min(states)
    if founder is None:
        return DataChoice(states=states, missing=missing, founder=None, wait=FoundingObstacle.RIVALS)
    chosen = states[founder]
    copies = _current_copies(chosen, ranked)
    is_confirmed = _is_confirmed(copies, voters)
    has_all_synced = is_majority([voter for voter, state in copies.items() if state.intact or state.incomplete], voters)
    if not is_majority(states, voters):
        wait: FoundingObstacle | None = FoundingObstacle.MINORITY
    elif not missing or _has_backup(chosen) or is_confirmed:
        wait = None
    else:
        wait = _wait_for_missing(states, voters)
    return DataChoice(
        states=states,
        missing=missing,
        founder=founder,
        wait=wait,
        is_confirmed=is_confirmed,
        confirming=_intact(copies),
        keeps_cookies=_keeps_cookies(chosen, states, is_confirmed=is_confirmed),
        may_lose_data=_is_strict(states) and not has_all_synced and _may_lack_events(chosen, states, missing),
    )


# ---- whose data


def _ranked(states: States) -> States:
    """Return the voters with data, by falling position. In a tie, undamaged data is first, then the smallest name."""
    names = sorted(voter for voter, state in states.items() if position_of(state) > NO_DATA)
    names.sort(key=lambda voter: (position_of(states[voter]), states[voter].intact), reverse=True)
    return {voter: states[voter] for voter in names}


def _choose(ranked: States, voters: Collection[str]) -> str | None:
    """Choose the data of the latest restore that no cluster has used yet, or else the best journal (rule 77)."""
    best = _best({voter: state for voter, state in ranked.items() if not _has_backup(state)}, voters)
    marked = max(ranked, key=lambda voter: ranked[voter].restored_ms)
    restored_ms = ranked[marked].restored_ms
    used_ms = version_of(ranked[best]).lineage.restored_ms if best else 0
    if restored_ms <= used_ms:
        return best
    # A founding has begun to write the restored data. If it has succeeded, those journals may have newer data.
    written = {voter: state for voter, state in ranked.items() if version_of(state).lineage.restored_ms == restored_ms}
    return _best(written, voters) or marked


def _best(ranked: States, voters: Collection[str]) -> str | None:
    """Choose among these voters' journals. Return None for different lineages without a majority (rule 74)."""
    for voter, state in ranked.items():
        contained = [other for other in ranked if _contains(state, ranked[other])]
        overrules_others = is_majority(contained, voters) and not state.standalone_ms
        if len(contained) == len(ranked) or overrules_others:
            return voter
    heads = _heads(ranked)
    ids = {_lineage_id(state) for state in _rivals(heads).values()}
    if len(ids) > 1:
        return None
    return next((voter for voter, state in heads.items() if not ids or _lineage_id(state) in ids), None)


def _heads(ranked: States) -> States:
    """Return the voters whose data no voter with a greater position contains."""
    heads = {}
    earlier: list[State] = []
    for voter, state in ranked.items():
        if not any(_contains(other, state) for other in earlier):
            heads[voter] = state
        earlier.append(state)
    return heads


def _rivals(heads: States) -> States:
    """Leave out journals without events, and those that are so damaged that their lineage is unknown.

    Data in memory is no rival either, because an operator could not inspect it.
    """
    known = {voter: state for voter, state in heads.items() if state.intact or _lineage_id(state) != UNKNOWN}
    return {voter: state for voter, state in known.items() if state.has_events}


# ---- how certain


def _current_copies(chosen: State, ranked: States) -> States:
    """Return the voters whose own, current directory has data from the history of the chosen data."""
    lineage_id = version_of(chosen).lineage.id
    related = {
        voter: state
        for voter, state in ranked.items()
        if version_of(state).lineage.id == lineage_id or _contains(chosen, state)
    }
    return {
        voter: state for voter, state in related.items() if not (_has_backup(state) or _is_superseded(voter, related))
    }


def _is_confirmed(copies: States, voters: Collection[str]) -> bool:
    return is_majority(_intact(copies), voters)


def _intact(states: States) -> list[str]:
    return [voter for voter, state in states.items() if state.intact]


def _is_superseded(voter: str, states: States) -> bool:
    """Return True if another voter knows a later run of this one than its directory does (rule 551)."""
    own = states[voter].runs
    if own is None:
        return False
    return any(state.runs.get(voter, 0) > own.get(voter, 0) for state in states.values() if state.runs)


def _is_strict(states: States) -> bool:
    """Return True if one of the voters has a journal and `cluster.require_intact_majority`."""
    return any(state.runs is not None for state in states.values())


def _may_lack_events(chosen: State, states: States, missing: Collection[str]) -> bool:
    """Return False for unconfirmed data that is a backup or has had only one writer, and for a first start."""
    if _has_backup(chosen) or (version_of(chosen).lineage.alone and chosen.intact):
        return False
    return bool(missing or _ranked(states) or _emptied(states))


def _wait_for_missing(states: States, voters: Collection[str]) -> FoundingObstacle | None:
    """Return the wait of a majority whose data is not confirmed, or None once it is over (rules 63 a, 66, 75, 550)."""
    if _is_strict(states):
        missing = set(voters) - states.keys()
        is_given_up = any(missing.issubset(state.given_up) for state in states.values())
        return None if is_given_up else FoundingObstacle.LAST_COPY
    return _wait_with_timer(states, voters)


def _wait_with_timer(states: States, voters: Collection[str]) -> FoundingObstacle | None:
    ranked = _ranked(states)
    if not ranked and _emptied(states):
        return FoundingObstacle.EMPTIED
    if is_majority([voter for voter, state in states.items() if state.waited], voters):
        return None
    if any(state.position is not None and not state.in_memory for state in states.values()):
        return FoundingObstacle.DISK
    is_majority_empty = is_majority(states.keys() - ranked.keys(), voters)
    if is_majority_empty or all(state.waited for state in ranked.values()):
        return None
    return FoundingObstacle.MEMORY


def _keeps_cookies(chosen: State, states: States, *, is_confirmed: bool) -> bool:
    """Return True if a majority confirms the data, or if one node has written it and now gains new voters."""
    are_others_new = len(_ranked(states)) == 1 and not _emptied(states)
    grows = version_of(chosen).lineage.alone and are_others_new
    return not _has_backup(chosen) and (is_confirmed or grows)


# ---- helpers


def version_of(state: State) -> Version:
    return Version(state.lineage or Lineage(), *position_of(state))


def _lineage_id(state: State) -> int:
    """Return a number that differs between unrelated copies. A standalone journal has only its time (rule 418)."""
    return state.standalone_ms or version_of(state).lineage.id


def _contains(state: State, other: State) -> bool:
    if state.standalone_ms and other.standalone_ms and not _may_continue(state, other):
        return False
    return version_of(state).contains(version_of(other).point)


def _may_continue(state: State, other: State) -> bool:
    """Return True if the times of two standalone journals allow that `other` is a copy of the first (rule 418)."""
    return state.standalone_ms >= other.standalone_ms and state.began_ms in (0, other.began_ms)


def _has_backup(state: State) -> bool:
    """Return True if the voter's data is what `wampha restore` has written."""
    return state.restored_ms > version_of(state).lineage.restored_ms


def _emptied(states: States) -> list[str]:
    """Return the voters that have lost their journal."""
    return sorted(voter for voter, state in states.items() if state.emptied)
