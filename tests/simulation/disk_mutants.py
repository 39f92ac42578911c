"""Mutants of the rules for stored data. `test_power_failures.py` detects `MUTANTS`, and `test_slips.py` the others."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final
from unittest.mock import patch

import msgspec

from wampha.ledger.consensus.engine import Engine
from wampha.ledger.disk import journal_load, storage
from wampha.ledger.disk.hang_detector import HangDetector
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.journal_writer import JournalWriter
from wampha.ledger.disk.lineage import Lineage, Version
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import Position, StoredData
from wampha.ledger.founding import bootstrap, data_choice
from wampha.ledger.founding.bootstrap import Bootstrap
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.founding.data_choice import States, position_of
from wampha.ledger.founding.free_voters import FreeVoters
from wampha.ledger.founding.pledges import Pledge, Proposing
from wampha.ledger.founding.quorum_watch import QuorumWatch

Mutants = dict[str, Callable[[], AbstractContextManager[Any]]]  # name -> context manager with the bug
MUTANTS: Final[Mutants] = {}  # of the rules for power failures
SLIP_MUTANTS: Final[Mutants] = {}  # of the rules for an operator's slips


def _wrapped(name: str, owner: Any, attribute: str, into: Mutants = MUTANTS) -> Callable[[Callable[..., Any]], None]:
    """Define a mutant that replaces a method. The decorated function gets the original as its first argument."""

    def add(instead: Callable[..., Any]) -> None:
        original = getattr(owner, attribute)
        into[name] = lambda: patch.object(owner, attribute, lambda *args, **named: instead(original, *args, **named))

    return add


@contextmanager
def _compared_by(key: Callable[[Position], int]) -> Iterator[None]:
    """Make voters choose the founder, and agree to it, by `key` instead of by the whole position."""

    def choose(ranked: States, voters: object) -> str:
        return max(sorted(ranked), key=lambda voter: key(position_of(ranked[voter])))

    def accepts(self: Storage, generation: int, position: Position, lineage: object) -> bool:
        return key(self.offer.position) <= key(position) and generation > self.highest_generation

    with (
        patch.object(data_choice, "_choose", choose),
        patch.object(Storage, "accepts", accepts),
        patch.object(FreeVoters, "_may_have_newer_data", lambda _, state: not state.recovering),
    ):
        yield


MUTANTS["60-sync"] = lambda: patch.object(JournalWriter, "_sync", lambda *_, **__: None)
MUTANTS["61-index-alone"] = lambda: _compared_by(lambda position: position.log_index)
MUTANTS["63-first-name"] = lambda: _compared_by(lambda position: 0)
# Generations ignore the clock.
MUTANTS["64-clock"] = lambda: patch.object(bootstrap, "next_generation", lambda highest, now_ms: highest + 1)
# An empty disk counts like any other.
MUTANTS["63-empty-disk"] = lambda: patch.object(data_choice, "_is_confirmed", lambda *_: True)
MUTANTS["67-waits-forever"] = lambda: patch.object(QuorumWatch, "count_time", lambda *_: None)
# The new log starts at index 1.
MUTANTS["68-new-log"] = lambda: patch.object(Engine, "start_after", lambda *_: None)
MUTANTS["69-waits-for-disk"] = lambda: patch.object(HangDetector, "check", lambda *_: False)


@_wrapped("62-in-place", JournalWriter, "_begin")
def _the_new_file_replaces_the_old_one_at_once(original: Any, self: JournalWriter, data: bytes) -> None:
    original(self, data)
    self._directory.keep(f"{FILE}.new", FILE)
    self._directory.sync_names()


@_wrapped("62-without-vote", ClusterIdentity, "tick_journal")
def _a_recovering_voter_writes(original: Any, self: ClusterIdentity) -> None:
    pledged = self.bootstrap is not None and self.bootstrap.recovering and self.bootstrap.pledge is not None
    with patch.object(ClusterIdentity, "recovering", pledged):
        original(self)


@_wrapped("64-in-memory", JournalWriter, "store")
def _a_pledge_is_not_stored(original: Any, self: JournalWriter, name: str, data: bytes) -> None:
    pass


# The founder writes before a majority has pledged.
MUTANTS["65-before-majority"] = lambda: patch.object(Proposing, "_may_decide", lambda *_: True)


@_wrapped("65-merged", Pledge, "_adopt")
def _each_voter_adds_its_own_retained_events(original: Any, self: Pledge, data: StoredData) -> None:
    if self._life.storage.loading:  # it has freed them
        self._life.storage.tick(self._life.context.clock.now(), has_leader=False)
    for realm, own in list(self._life.storage.offer.tables.kept.archives.items()):
        archive = data.tables.kept.in_realm(realm)
        for topic in own.retained.keys() - archive.retained.keys():
            archive.restore(own.retained[topic][-1])
    original(self, data)


@_wrapped("66-journal-only", Storage, "offer_tables")
def _a_survivor_offers_nothing(original: Any, self: Storage, *args: Any) -> None:
    self.offer = StoredData()


# ---- slips


def _replaced(name: str, owner: Any, attribute: str, value: Any) -> None:
    SLIP_MUTANTS[name] = lambda: patch.object(owner, attribute, value)


def _nothing(*_: Any) -> None:
    pass


_replaced("66-holds-both", Storage, "release", _nothing)
_replaced("66-not-reloaded", journal_load.LoadingPhase, "read_again", _nothing)
_replaced("74-by-position", data_choice, "_best", lambda ranked, _: next(iter(ranked), None))
_replaced("75-emptied", Storage, "emptied", False)
_replaced("75-stalled", storage, "STALLED_S", math.inf)
_replaced("76-not-kept", JournalWriter, "keep_as_unused", _nothing)
# A restart or a founding counts as a change of the data.
_replaced("76-any-position", Version, "points_since", lambda *_: ())
_replaced("77-ignored", journal_load, "read_restored_ms", lambda _: 0)
_replaced("77-joins", Bootstrap, "_gives_way", lambda *_: False)
_replaced("77-mark-stays", Journal, "end_restore", _nothing)
_replaced("78-cookies", data_choice, "_keeps_cookies", lambda *_, **__: True)
_replaced("79-forgotten", JournalWriter, "_mark_incomplete", _nothing)


@_wrapped("73-no-ancestors", Version, "successor", SLIP_MUTANTS)
def _only_the_last_founding_is_known(original: Any, self: Version, new_id: int, *, alone: bool) -> Lineage:
    return msgspec.structs.replace(original(self, new_id, alone=alone), ancestors=(self.point,))


@_wrapped("73-standalone-inherits", Version, "successor", SLIP_MUTANTS)
def _a_standalone_node_keeps_the_id(original: Any, self: Version, new_id: int, *, alone: bool) -> Any:
    return original(self, self.lineage.id or new_id, alone=alone)


@_wrapped("74-no-majority", data_choice, "_best", SLIP_MUTANTS)
def _a_majority_does_not_overrule_another_lineage(original: Any, ranked: States, voters: Any) -> Any:
    return original(ranked, [*voters, "x", "y", "z"])


@_wrapped("75-no-data", data_choice, "_wait_for_missing", SLIP_MUTANTS)
def _a_majority_without_data_never_waits(original: Any, states: States, voters: Any) -> Any:
    return original(states, voters) if data_choice._ranked(states) else None


@_wrapped("75-silent", Storage, "tick", SLIP_MUTANTS)
def _a_loading_voter_does_not_answer(original: Any, self: Storage, now: float, *, has_leader: bool) -> None:
    original(self, now, has_leader=has_leader)
    self.stalled = self.loading


@_wrapped("76-by-position", Journal, "_passed_over_content", SLIP_MUTANTS)
def _only_a_greater_position_is_kept(original: Any, self: Journal, successor: Version) -> Any:
    origin = successor.lineage.ancestors[:1]
    return None if origin and origin[0][1:] >= self.version[1:] else original(self, successor)


@_wrapped("77-ends-early", Storage, "adopt", SLIP_MUTANTS)
def _the_mark_ends_with_the_first_write(original: Any, self: Storage, data: StoredData) -> None:
    original(self, data)
    assert self.journal is not None
    self.journal.end_restore()


@_wrapped("77-wins-twice", data_choice, "_choose", SLIP_MUTANTS)
def _any_backup_wins(original: Any, ranked: States, voters: Any) -> Any:
    backups = (voter for voter, state in ranked.items() if data_choice._has_backup(state))
    return next(backups, None) or original(ranked, voters)
