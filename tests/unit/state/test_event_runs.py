"""Storing, moving and dropping many events together has the result of handling each alone."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.unit.state.commands import A, Log
from tests.unit.state.random_commands import FIRST_COMMANDS
from wampha.state import apply_jobs
from wampha.state.commands import (
    FAILED_JOBS,
    JOBS,
    Clear,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    KeptEvent,
    MoveJobs,
    Outcome,
)
from wampha.state.history import History
from wampha.state.losses import Losses
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight

QUEUE = ExtendedHistorySpec(JOBS, "mail", 1 << 30, 1 << 30)
CHAT = ExtendedHistorySpec("prefix", "", 1000, 1 << 30)


def event(publication: int, size: int = 1) -> KeptEvent:
    return KeptEvent(publication, "a", 0, 1, False, b"", b"", 0, 1, bytes(size))


WEIGHT = weight(event(1))


def request(publication: int, *specs: ExtendedHistorySpec, size: int = 1) -> ExtendedEventToStore:
    return ExtendedEventToStore("r", event(publication, size), False, specs, b"%d" % publication)


class Store:
    """A machine whose only node stores events and moves jobs."""

    def __init__(self) -> None:
        self._log = Log()
        for command in FIRST_COMMANDS:
            self._log(command)
        self.kept = self._log.machine.tables.kept

    def write(self, *requests: Any) -> tuple[int, ...]:
        """Apply a batch, and return the places of its refused requests."""
        assert self._log(ExtendedStoreBatch(A, self.kept.handled_of(A).number + 1, 9, 9999, requests)) is Outcome.OK
        return self.kept.handled_of(A).refused

    def move(self, target: str) -> None:
        """Move all waiting jobs."""
        rows = tuple((each.index, each.place, each.event.publication, "") for each in self.queue(JOBS).events)
        assert self._log(MoveJobs(A, "r", QUEUE.topic, JOBS, target, rows)) is Outcome.OK

    def queue(self, kind: str) -> History:
        return self.kept.archives["r"].histories[kind, QUEUE.topic]


def test_a_batch_fills_a_queue_to_its_last_byte() -> None:
    store = Store()
    small = msgspec.structs.replace(QUEUE, bytes_max=3 * WEIGHT)
    assert not store.write(request(1, small), request(2, small))
    assert store.write(request(3, small), request(4, small), request(5, small)) == (1, 2)
    assert [each.event.publication for each in store.queue(JOBS).events] == [1, 2, 3]


def test_a_history_that_is_not_ordered_stores_no_key() -> None:
    store = Store()
    store.write(request(1, CHAT))
    assert store.kept.archives["r"].histories[CHAT.match, CHAT.topic].events[0].key == b""


def test_only_the_queues_of_a_job_need_room() -> None:
    tiny_history = msgspec.structs.replace(CHAT, bytes_max=1)
    assert not Store().write(request(1, tiny_history, QUEUE))


def test_a_refused_job_leaves_no_empty_archive() -> None:
    store = Store()
    assert store.write(request(1, msgspec.structs.replace(QUEUE, bytes_max=1))) == (0,)
    assert not store.kept.archives


def test_a_cleared_topic_leaves_no_empty_archive() -> None:
    store = Store()
    store.write(msgspec.structs.replace(request(1), retain=True))
    assert store.kept.archives
    store.write(Clear("r", "exact", "a"))
    assert not store.kept.archives


@pytest.mark.parametrize("target", [JOBS, FAILED_JOBS])
def test_the_limit_of_keys_drops_no_moved_job(target: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_jobs, "KEYS_MAX", 2)
    store = Store()
    store.write(*(request(number, QUEUE) for number in range(1, 6)))
    store.move(target)
    assert len(store.queue(target).events) == 5


def test_a_large_job_among_many_moved_ones_stays_large() -> None:
    store = Store()
    store.write(*(request(number, QUEUE) for number in range(1, 20)), request(20, QUEUE, size=LARGE_BYTES))
    large_bytes = store.queue(JOBS).large_bytes
    store.move(FAILED_JOBS)
    assert store.queue(FAILED_JOBS).large_bytes == large_bytes > 0


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({"events_max": 10}, {}),
        ({"bytes_max": 10 * WEIGHT}, {}),
        ({"topic_events_max": 10}, {}),
        ({"events_max": 4}, {"limit": 6}),
        ({"bytes_max": 4 * WEIGHT}, {"bytes_max": 6}),
        ({"topic_events_max": 4}, {"topic_limit": 6}),
        ({"topic_events_max": 4, "events_max": 7}, {"topic_limit": 6}),
        ({"topic_events_max": 4, "events_max": 4}, {"limit": 6}),
        ({"topic_events_max": 7, "events_max": 4}, {"topic_limit": 3, "limit": 3}),
    ],
)
def test_only_a_lowered_limit_counts_as_a_cut(limits: dict[str, int], expected: dict[str, int]) -> None:
    store = Store()
    store.write(*(request(number, CHAT) for number in range(1, 11)))
    for number in (11, 12):
        store.write(request(number, msgspec.structs.replace(CHAT, **limits)))
    assert {cut.setting: count for cut, count in store.kept.cuts.items()} == expected


def test_a_lowered_limit_that_replaces_one_event_counts_as_a_cut() -> None:
    store = Store()
    store.write(request(1, CHAT, size=5 * WEIGHT))
    store.write(request(2, msgspec.structs.replace(CHAT, bytes_max=2 * WEIGHT)))
    assert store.kept.cuts.total() == 1


def test_many_events_out_of_order_are_dropped_together() -> None:
    events = [StoredEvent(index, 0, event(index)) for index in (5, 2, *range(10, 30))]
    history = History()
    history.restore_all(events)
    assert history.events.at((5, 1)) is None  # the second event has the id of this place
    history.drop_all(events[1:-1])
    assert list(history.events) == list(history.of_topic("a")) == [events[0], events[-1]]


def test_the_loss_of_an_older_event_keeps_the_newest_lost_position() -> None:
    losses = Losses(10_000, 0, 0)
    for position in (7, 9, 8):
        losses.add("a", position)
    assert losses.by_topic["a"].position == losses.newest == 9
