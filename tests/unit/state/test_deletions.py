"""A command that deletes or moves stored data takes all that it names, and nothing else."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from tests.unit.state.commands import ANN, LIMITS, A, B, Log
from wampha.state import apply_histories, apply_jobs, machine
from wampha.state.commands import (
    BELOW,
    FAILED_JOBS,
    JOB_KEYS,
    JOBS,
    VERSION,
    DeclareOrdered,
    Erase,
    Expire,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    InboxStoreBatch,
    JobRow,
    KeptEvent,
    Leave,
    MoveJobs,
    Outcome,
    Up,
    UseInboxes,
)
from wampha.state.inbox_requests import Open
from wampha.state.stored_event import weight

ORDERED = ExtendedHistorySpec("prefix", "a.", 100, 10**6, ordered=True)
QUEUE = ExtendedHistorySpec(JOBS, "mails", 100, 10**6)


def event(publication: int, topic: str = "a.b") -> KeptEvent:
    return KeptEvent(publication, topic, 0, 1, False, b"", b"", 1, 1, b"1")


def entry(
    publication: int, *histories: ExtendedHistorySpec, realm: str = "r", retain: bool = False, key: bytes = b""
) -> ExtendedEventToStore:
    return ExtendedEventToStore(realm, event(publication), retain, histories, key)


class Store(Log):
    """A machine whose only node stores and deletes events."""

    def __init__(self) -> None:
        super().__init__()
        self(Up(A, (), "", "", VERSION))
        self(DeclareOrdered(A, 1, (b"h",), "epoch"))
        self.kept = self.machine.tables.kept

    def write(self, *requests: Any, kind: Any = ExtendedStoreBatch) -> None:
        number = self.kept.handled_of(A).number + 1
        assert self(kind(A, number, 9, 9999, requests)) is Outcome.OK

    def erase(self, realm: str, match: str = "", topic: str = "") -> None:
        assert self(Erase(A, realm, match, topic, 1)) is Outcome.OK

    def add_jobs(self, *publications: int) -> list[JobRow]:
        """Queue a job for each publication id, which is also its key. Return the rows that name them."""
        self.write(*(entry(each, QUEUE, key=b"%d" % each) for each in publications))
        return [(self.index, place, each, "") for place, each in enumerate(publications)]

    def move(self, target: str, *jobs: JobRow) -> None:
        assert self(MoveJobs(A, "r", QUEUE.topic, JOBS, target, jobs)) is Outcome.OK

    def jobs(self, kind: str = JOBS) -> list[int]:
        return [each.event.publication for each in self.kept.archives["r"].histories[kind, QUEUE.topic].events]


@pytest.fixture
def store() -> Store:
    return Store()


# ---- erasing


def test_a_realm_with_an_ordered_history_also_loses_its_retained_events(store: Store) -> None:
    store.write(entry(1, ORDERED, retain=True), entry(2, ORDERED, retain=True, realm="other"))
    store.erase("r")
    assert not store.kept.archives["r"].has_events()
    assert store.kept.archives["other"].retained


def test_an_erased_realm_takes_no_event_of_another_from_the_same_entry(store: Store) -> None:
    store.write(entry(1, ORDERED), entry(2, ORDERED, realm="other"))
    store.erase("r")
    (history,) = store.kept.archives["other"].histories.values()
    assert [each.place for each in history.events] == [1]


def test_an_erased_realm_loses_its_inboxes(store: Store) -> None:
    store(UseInboxes(7))
    store.write(*(Open(realm, "phone", 0, 1, ANN, 9, False, LIMITS) for realm in ("r", "other")), kind=InboxStoreBatch)
    assert list(store.kept.inboxes) == ["r", "other"]
    store.erase("r")
    assert list(store.kept.inboxes) == ["other"]


def test_erasing_a_missing_history_leaves_the_others(store: Store) -> None:
    store.write(entry(1, ORDERED))
    store.erase("r", "prefix", "b.")
    assert list(store.kept.archives["r"].histories) == [("prefix", "a.")]
    assert store.kept.archives["r"].has_events()


def test_erased_realms_do_not_pile_up(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_histories, "EMPTY_HISTORIES_MAX", 2)
    for realm in "1234":
        store.write(entry(1, ORDERED, realm=realm))
        store.erase(realm)
    assert list(store.kept.archives) == ["3", "4"]


def test_only_empty_histories_are_forgotten(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_histories, "EMPTY_HISTORIES_MAX", 1)
    plain = ExtendedHistorySpec("prefix", "", 100, 10**6)
    second = msgspec.structs.replace(ORDERED, topic="a")
    store.write(entry(1, ORDERED, realm="full"), entry(2, ORDERED, realm="retained", retain=True))
    store.write(entry(3, plain, realm="plain"), entry(4, ORDERED, realm="two"), entry(5, second, realm="two"))
    store.erase("plain", BELOW, "a.")
    store.erase("retained", ORDERED.match, ORDERED.topic)
    store.erase("two", BELOW, "a.")
    assert store.kept.archives["full"].has_events()
    assert store.kept.archives["retained"].retained and not store.kept.archives["retained"].histories
    assert list(store.kept.archives["two"].histories) == [(second.match, second.topic)]


def erase_events(store: Store, count: int) -> None:
    store.write(*[entry(9, ORDERED)] * count)
    store.machine.take_changes()
    store.erase("r", BELOW, "a.")


def expire_events(store: Store, count: int) -> None:
    store.write(*[entry(9, ORDERED)] * count)
    store.machine.take_changes()
    store.write(Expire("r", ORDERED.match, ORDERED.topic, 1, count))


def delete_jobs(store: Store, count: int) -> None:
    jobs = store.add_jobs(*range(1, count + 1))
    store.machine.take_changes()
    store.move("", *jobs)


@pytest.mark.parametrize(("count", "is_enough"), [(6, False), (10, True)])
@pytest.mark.parametrize("delete", [erase_events, expire_events, delete_jobs])
def test_many_deletions_end_a_turn_of_the_event_loop(
    store: Store, monkeypatch: pytest.MonkeyPatch, delete: Callable[[Store, int], None], count: int, is_enough: bool
) -> None:
    monkeypatch.setattr(machine, "CHANGES_MAX", 10)
    delete(store, count)
    assert store.machine.has_many_changes() is is_enough


def test_a_node_that_leaves_takes_its_declaration_along(store: Store) -> None:
    store(Up(B, (), "", "", VERSION))
    store(DeclareOrdered(B, 2, (b"h",), "epoch"))
    store(DeclareOrdered(B, 1, (), "epoch"))
    assert store.counters["commands_stale"] == 1
    store(Leave(B))
    assert list(store.kept.ordering.declared) == [A]


# ---- keys


def test_a_key_is_found_behind_a_history_without_keys(store: Store) -> None:
    plain = ExtendedHistorySpec("prefix", "", 100, 10**6)
    for publication in (1, 2):
        store.write(entry(publication, plain, QUEUE, key=b"same"))
    assert store.jobs() == [1]


def test_an_event_without_a_key_repeats_none(store: Store) -> None:
    store.write(entry(1, ORDERED))
    assert apply_histories.first_with_key(store.kept.archives["r"], entry(1, ORDERED)) == 0


def test_only_an_event_for_a_queue_is_a_job() -> None:
    assert apply_histories.is_job(entry(1, ORDERED, QUEUE))
    assert not apply_histories.is_job(entry(1, ORDERED))
    assert not apply_histories.is_job(entry(1, retain=True))


# ---- jobs


def test_a_move_skips_the_jobs_that_are_gone_and_takes_the_rest(store: Store) -> None:
    _, second, third, _, fifth = store.add_jobs(1, 2, 3, 4, 5)
    store.move("", second, fifth)
    store.move(FAILED_JOBS, second, fifth, third)
    assert store.jobs() == [1, 4]
    assert store.jobs(FAILED_JOBS) == [3]


def test_a_move_needs_both_the_place_and_the_id_of_a_job(store: Store) -> None:
    first, _, _ = store.add_jobs(1, 2, 3)
    store.move("", first)
    store.move("", (store.index - 1, 0, 2, ""), (store.index - 1, 2, 9, ""))
    assert store.jobs() == [2, 3]


def test_a_repeated_move_of_the_last_job_changes_nothing(store: Store) -> None:
    (job,) = store.add_jobs(1)
    store.move(FAILED_JOBS, job)
    store.move(FAILED_JOBS, job)
    assert store.jobs(FAILED_JOBS) == [1]


def test_the_end_of_the_last_job_leaves_the_retained_events(store: Store) -> None:
    store.write(entry(1, retain=True))
    store.move("", *store.add_jobs(2))
    assert store.kept.archives["r"].retained


def test_a_queue_remembers_the_keys_of_its_newest_finished_jobs(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_jobs, "KEYS_MAX", 2)
    store.move(JOB_KEYS, *store.add_jobs(1, 2, 3))
    store.add_jobs(1, 2, 3)
    assert store.jobs() == [1]


@pytest.mark.parametrize("failed", [0, 1, 2])
def test_waiting_and_failed_jobs_fill_a_queue_to_its_last_byte(store: Store, failed: int) -> None:
    jobs = store.add_jobs(1, 2)
    store.move(FAILED_JOBS, *jobs[:failed])
    archive = store.kept.archives["r"]
    needed = sum(each.bytes for each in archive.histories.values()) + weight(event(3))
    enough = msgspec.structs.replace(QUEUE, bytes_max=needed)
    too_small = msgspec.structs.replace(QUEUE, bytes_max=needed - 1)
    tiny_history = msgspec.structs.replace(ORDERED, bytes_max=1)
    assert apply_jobs.full_queue(archive, (tiny_history, enough), event(3)) is None
    assert apply_jobs.full_queue(archive, (enough, too_small), event(3)) is too_small
