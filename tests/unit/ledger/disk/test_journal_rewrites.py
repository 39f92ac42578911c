"""A rewrite ends under any load, and removes deleted events in time (protocol rule 259)."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import IO

import pytest

from tests.simulation.clock import VirtualClock
from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.power_failures import data_on_disk
from tests.unit.ledger.storing import NOW_MS, Process, content, event, retained
from wampha.base.metrics import Counters
from wampha.ledger.disk import journal, journal_rewrite, rewrite_schedule
from wampha.ledger.disk.journal import Journal, JournalState
from wampha.ledger.disk.rewrite_schedule import REFRESH_S
from wampha.ledger.disk.sync_times import RECENT_S
from wampha.state import snapshot
from wampha.state.commands import Clear, EventToStore, HistorySpec, Incarnation, Up
from wampha.state.machine import Machine

DATA_BYTES = 4_000_000


class Node(Process):
    """A standalone node with a slow, simulated disk."""

    def __init__(self, disk: Disk, rewrite_after_changes: int | None = None) -> None:
        self.disk, self.clock, self.machine = disk, VirtualClock(), Machine(Counters())
        self.counters = Counters(SimpleNamespace(now=lambda: self.now))
        directory = SimulatedDirectory(disk, self.clock, Random(1))
        self.journal = Journal(
            directory, self.machine, lambda: NOW_MS, counters=self.counters, rewrite_after_changes=rewrite_after_changes
        )
        self.index, self.incarnation, self.now = self.journal.index, Incarnation("node", 1), 1.0
        self.execute(Up(self.incarnation, (), "", "", self.machine.reads))

    def tick(self, times: int = 1, operations: int = 3) -> None:
        for _ in range(times):
            self.now += 0.05
            self.journal.ticked(self.now)
            for _ in range(operations):
                self.journal._writer.step(self.now, wait=False)

    def publish(self) -> None:
        spec = HistorySpec("prefix", "", 10**6, DATA_BYTES)
        self.keep(EventToStore("realm1", event(self.index, "a", data=bytes(40_000)), False, (spec,)))

    def publish_until_paused(self) -> None:
        for _ in range(1000):
            self.publish()
            self.tick()
            if self.journal.needs_pause:
                return
        raise AssertionError("no pause")

    def is_stored(self) -> bool:
        return content(data_on_disk(self.disk.synced_content("journal"))) == content(self.machine)


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Node:
    for module, name in (
        (rewrite_schedule, "REWRITE_BYTES"),
        (journal, "WAITING_BYTES_MAX"),
        (journal_rewrite, "_LAG_BYTES"),
        (journal_rewrite, "_SNAPSHOT_QUEUE_BYTES"),
    ):
        monkeypatch.setattr(module, name, getattr(module, name) // 64)
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 10)
    return Node(Disk())


@pytest.mark.slow
def test_rewrites_end_and_limit_disk_and_memory_under_any_load(node: Node) -> None:
    while node.index < 600:
        if not node.journal.needs_pause:
            node.publish()
        node.tick()
        assert sum(len(each.data) for each in node.disk.files.values()) < 3.3 * DATA_BYTES
        assert not node.journal._rewrite or len(node.journal._rewrite._tail) < DATA_BYTES / 8
        assert not node.journal.failure and node.now < 200
    node.tick(100)
    assert node.is_stored()


def test_a_disk_that_fills_during_a_rewrite_keeps_the_old_file(node: Node) -> None:
    node.publish_until_paused()
    old, node.disk.full = node.disk.synced_content("journal"), True
    node.tick(10)
    assert node.journal.failure == "No space left on device"
    assert list(node.disk.files) == ["journal", "journal.incomplete"]
    for _ in range(300):
        node.publish()
        node.tick(operations=9)
        assert not node.journal.needs_pause and not node.journal.sync(node.index)
    assert node.disk.synced_content("journal").startswith(old)
    node.disk.full = False
    node.tick(300)
    assert node.is_stored() and not node.journal.failure


def test_a_disk_that_hangs_during_a_rewrite_ends_the_pause(node: Node) -> None:
    node.publish_until_paused()
    node.tick(45, operations=0)
    for _ in range(60):
        node.publish()
        node.tick(operations=0)
        assert not node.journal.needs_pause
    assert node.journal.state is JournalState.FAILED
    node.tick(400)
    assert node.is_stored() and not node.journal.failure


def test_deleted_events_leave_the_disk_in_time_and_an_unchanged_file_stays(node: Node) -> None:
    for restarts, wait_s in ((True, 3600), (False, REFRESH_S)):
        node.keep(retained(1), EventToStore("realm1", event(2, "gone", data=b"private"), True, ()))
        node.keep(Clear("realm1", "exact", "gone"))
        node.tick(30)
        node = Node(node.disk) if restarts else node
        node.tick(30)
        assert b"private" in node.disk.synced_content("journal")
        node.now += wait_s
        node.tick(30)
        assert b"private" not in node.disk.synced_content("journal") and node.is_stored()
    file = node.disk.files["journal"]
    node.now += 2 * REFRESH_S
    node.tick(30)
    assert node.disk.files["journal"] is file


def is_rewritten(node: Node, *, changes: int, wait_s: float) -> bool:
    file = node.disk.files["journal"]
    for _ in range(changes):
        node.keep(retained(1))
    node.tick(30)
    node.now += wait_s
    node.tick(30)
    assert node.is_stored()
    return node.disk.files["journal"] is not file


def test_an_early_rewrite_needs_a_large_store_many_changes_and_a_rested_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rewrite_schedule, "_EARLY_BYTES_PER_S", 400)  # the snapshot takes about 100 s
    node = Node(Disk(), rewrite_after_changes=10)
    node.publish()
    node.journal._begin_rewrite()
    node.tick(30)
    assert not is_rewritten(node, changes=10, wait_s=200), "the store is small"
    monkeypatch.setattr(rewrite_schedule, "_SMALL_SNAPSHOT_BYTES", 30_000)
    assert is_rewritten(node, changes=0, wait_s=0)
    assert not is_rewritten(node, changes=10, wait_s=80)
    assert is_rewritten(node, changes=0, wait_s=30)
    assert not is_rewritten(node, changes=9, wait_s=200)
    restarted = Node(node.disk, rewrite_after_changes=10)
    assert is_rewritten(restarted, changes=1, wait_s=200), "the changes of the earlier run count"


def test_a_nearly_full_disk_postpones_the_periodic_rewrite(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.publish()
    file = node.disk.files["journal"]
    for free_bytes, stays in ((1000, True), (10**9, False)):
        monkeypatch.setattr(SimulatedDirectory, "space", lambda _, free=free_bytes: (free, 10**9))
        node.tick(30)
        node.now += REFRESH_S
        node.tick(30)
        assert (node.disk.files["journal"] is file) is stays


def test_a_sync_makes_the_next_commands_share_one_that_needs_no_question(node: Node) -> None:
    def publish_twice() -> bool:
        for _ in range(2):
            node.keep(EventToStore("realm1", event(node.index, f"topic{node.index}"), True, ()))
        for _ in range(3):
            node.journal._writer.step(node.now, wait=False)
        stored_too_soon = node.journal._writer.synced >= (0, node.index - 1)
        node.journal._writer.step(node.now, wait=False)
        return node.is_stored() and not stored_too_soon

    assert not publish_twice(), "without a waiting publisher, the disk syncs only once a second"
    assert not node.journal.sync(node.index)
    node.tick()
    assert [publish_twice() for _ in range(5)] == [True, True, True, True, False]
    assert node.journal.sync(node.index - 2) and not node.journal.sync(node.index - 1)


@pytest.mark.parametrize("seed", range(10))
def test_wakes_alone_end_each_wait_and_only_after_its_sync(node: Node, seed: int) -> None:
    """Events and questions arrive at random, also in the middle of a sync."""
    chance = Random(seed)
    writer = node.journal._writer
    waiting: list[int] = []
    sync_file = writer._sync_file

    def check() -> None:
        for index in [each for each in waiting if node.journal.sync(each, check)]:
            assert b"event %d." % index in node.disk.synced_content("journal")
            waiting.remove(index)

    def publish() -> None:
        node.keep(retained(1, data=b"event %d." % (node.index + 1)))

    def ask() -> None:
        waiting.append(node.index)
        check()

    def sync_slowly(file: IO[bytes]) -> None:
        for action in chance.choice([(), (), (ask,), (publish,), (ask, *[publish] * 9, ask)]):
            action()
        sync_file(file)

    writer._sync_file = sync_slowly
    for _ in range(10):
        for action in (publish, *chance.choices([publish, ask], k=chance.randrange(3))):
            action()
        while not writer.is_idle:
            writer.step(node.now, wait=False)
        assert not waiting and not writer.failure


def test_a_failed_disk_wakes_nobody(node: Node) -> None:
    """Otherwise the event loop and the thread would keep each other busy."""
    wakes = []
    node.disk.full = True
    node.publish()
    assert not node.journal.sync(node.index, lambda: wakes.append(True))
    node.tick(5)
    assert not wakes


def test_the_status_shows_a_running_sync_and_then_its_time(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = []

    def sync_slowly(*_: object) -> None:
        for _second in range(3):
            node.now += 1
            seen.append(node.journal.status()["sync_s"])

    monkeypatch.setattr(SimulatedDirectory, "sync", sync_slowly)
    node.publish()
    node.tick(30)
    assert seen == [1, 2, 3] and node.journal.status()["sync_s"] == 3
    assert node.counters.distributions["journal_sync_seconds"].sum == pytest.approx(3)
    node.now += RECENT_S
    assert node.journal.status()["sync_s"] == 0


def test_a_rewrite_that_lags_without_waiting_for_the_disk_does_not_blame_it(node: Node) -> None:
    node.publish_until_paused()
    assert node.journal.is_slow
    node.tick(20, operations=20)
    node.journal._begin_rewrite()
    for _ in range(10):
        node.publish()
    for _ in range(20):
        node.journal._writer.step(node.now, wait=False)
    node.tick()
    assert node.journal.needs_pause and not node.journal.is_slow


@pytest.mark.parametrize("has_room", [True, False])
def test_the_old_file_outlasts_a_slow_rewrite_while_it_has_room(
    node: Node, has_room: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SimulatedDirectory, "space", lambda _: (10**9 if has_room else 1000, 10**9))
    node.tick(30)
    node.journal._begin_rewrite()
    for _ in range(30):
        node.publish()
        node.journal._writer.step(node.now, wait=False)
    node.tick()
    node.publish()
    node.tick(30)
    assert node.journal.is_slow and node.is_stored() is has_room
    node.tick(250)
    assert node.is_stored() and not node.journal.is_slow
