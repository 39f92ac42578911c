"""Mutants of the rules for stored data (protocol rules 60-69). `test_power_failures.py` detects each of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final
from unittest.mock import patch

from wampha.ledger import bootstrap
from wampha.ledger.bootstrap import Bootstrap
from wampha.ledger.cluster_identity import ClusterIdentity
from wampha.ledger.data_choice import DataChoice, position_of
from wampha.ledger.engine import Engine
from wampha.ledger.journal import Journal
from wampha.ledger.journal_file import FILE
from wampha.ledger.journal_writer import JournalWriter
from wampha.ledger.storage import Storage
from wampha.ledger.stored_data import Position, StoredData

MUTANTS: Final[dict[str, Callable[[], AbstractContextManager[Any]]]] = {}  # name -> context manager with the bug


def _wrapped(name: str, owner: Any, attribute: str) -> Callable[[Callable[..., Any]], None]:
    """Define a mutant that replaces a method. The decorated function gets the original as its first argument."""

    def add(instead: Callable[..., Any]) -> None:
        original = getattr(owner, attribute)
        MUTANTS[name] = lambda: patch.object(owner, attribute, lambda *args: instead(original, *args))

    return add


@contextmanager
def _compared_by(key: Callable[[Position], int]) -> Iterator[None]:
    """Make voters choose the founder, and agree to it, by `key` instead of by the whole position."""

    def choose(self: DataChoice) -> str:
        return max(sorted(self._states), key=lambda voter: key(position_of(self._states[voter])))

    def accepts(self: Storage, generation: int, position: Position, lineage: object) -> bool:
        return key(self.offer.position) <= key(position) and generation > self.highest_generation

    with (
        patch.object(DataChoice, "_choose", choose),
        patch.object(Storage, "accepts", accepts),
        patch.object(Bootstrap, "_may_have_newer_data", lambda _, state: not state.recovering),
    ):
        yield


MUTANTS["60-sync"] = lambda: patch.object(JournalWriter, "_sync", lambda *_: None)
MUTANTS["61-index-alone"] = lambda: _compared_by(lambda position: position.log_index)
MUTANTS["63-first-name"] = lambda: _compared_by(lambda position: 0)
# Generations ignore the clock.
MUTANTS["64-clock"] = lambda: patch.object(bootstrap, "next_generation", lambda highest, now_ms: highest + 1)
# An empty disk counts like any other.
MUTANTS["63-empty-disk"] = lambda: patch.object(DataChoice, "_is_confirmed", True)
MUTANTS["67-waits-forever"] = lambda: patch.object(Bootstrap, "_is_stuck", lambda *_: False)
# The new log starts at index 1.
MUTANTS["68-new-log"] = lambda: patch.object(Engine, "start_after", lambda *_: None)
MUTANTS["69-waits-for-disk"] = lambda: patch.object(Journal, "_hangs", lambda *_: False)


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


@_wrapped("65-before-majority", Bootstrap, "_propose")
def _the_founder_writes_before_a_majority_has_pledged(original: Any, self: Bootstrap, now: float) -> None:
    with patch.object(Bootstrap, "_may_decide", lambda *_: True):
        original(self, now)


@_wrapped("65-merged", Bootstrap, "_adopt")
def _each_voter_adds_its_own_retained_events(original: Any, self: Bootstrap, data: StoredData) -> None:
    for realm, own in list(self._storage.offer.tables.kept.archives.items()):
        archive = data.tables.kept.in_realm(realm)
        for topic in own.retained.keys() - archive.retained.keys():
            archive.restore(own.retained[topic][-1])
    original(self, data)


@_wrapped("66-journal-only", Storage, "offer_tables")
def _a_survivor_offers_nothing(original: Any, self: Storage, *args: Any) -> None:
    self.offer = StoredData()
