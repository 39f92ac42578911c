"""While tenants come and go, the last release and today's code apply one log to equal tables."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import pytest

from tests.support import releases
from wampha.base.metrics import Counters
from wampha.base.reserves import with_reserve
from wampha.state import apply_histories, commands, inbox_requests
from wampha.state.commands import FAILED_JOBS, JOB_KEYS, JOBS, ExtendedHistorySpec, Incarnation
from wampha.state.event_table import Archive, EventTable
from wampha.state.machine import Machine
from wampha.state.stored_event import INBOX_COPY, is_inbox_copy, weight

OWNER = Incarnation("a", 1)
REALMS = [f"tenant.{number}" for number in range(6)]
SPECS = [
    ExtendedHistorySpec("prefix", "a", 2, 900),
    ExtendedHistorySpec("prefix", "a.", 2, 900, ordered=True),
    ExtendedHistorySpec(JOBS, "mail", 900, 900),
]
INBOXES = [f"device{number}" for number in range(5)]
ENTRIES = 4000
EMPTY_MAX = 2


def random_request(rng: Random) -> Any:
    realm = rng.choice(REALMS)
    data = bytes(rng.choice([1, 1, 1000]))  # the largest fits into no store
    event = commands.KeptEvent(rng.randrange(1, 2**53), "a.b", 0, 1, False, b"", b"", 1, 1, data)
    specs = tuple(spec for spec in SPECS if rng.random() < 0.4)
    store = commands.ExtendedEventToStore(realm, event, rng.random() < 0.3, specs, rng.choice([b"", b"1", b"2"]))
    expire = commands.Expire(realm, "prefix", rng.choice(["a", "a."]), 1, 9)
    return rng.choice([store, store, expire, expire, commands.Clear(realm, rng.choice(["exact", "prefix"]), "a.b")])


def random_command(rng: Random, kept: EventTable) -> commands.Command:
    realm = rng.choice(REALMS)
    requests = tuple(random_request(rng) for _ in range(rng.randint(1, 4)))
    batch = commands.ExtendedStoreBatch(OWNER, kept.handled_of(OWNER).number + 1, 9, 900, requests)
    source, target = rng.choice([(JOBS, JOB_KEYS), (JOBS, FAILED_JOBS), (FAILED_JOBS, ""), (JOB_KEYS, "")])
    rows = []
    if history := (kept.of(realm) or Archive()).histories.get((source, "mail")):
        rows = [(each.index, each.place, each.event.publication, "") for each in history.events]
    move = commands.MoveJobs(OWNER, realm, "mail", source, target, tuple(rows))
    erase = commands.Erase(OWNER, realm, *rng.choice([("", ""), ("exact", "a.b"), ("prefix", "a.")]), 1)
    return rng.choice([batch, batch, move, move, erase])


def check_bookkeeping(kept: EventTable) -> None:
    for archive in kept.archives.values():
        assert archive.retained or archive.histories
        assert all(history.events or history.losses for history in archive.histories.values())
    summaries = {realm: archive.summary(realm) for realm, archive in kept.archives.items()}
    assert kept.total_bytes() == sum(each.size for each in summaries.values())
    assert kept.index.with_data.keys() == {realm for realm, each in summaries.items() if each.has_data}
    assert kept.index.with_kind[JOBS] == {realm for realm, each in summaries.items() if JOBS in each.kinds}


def test_each_entry_gives_equal_snapshots_and_leaves_nothing_empty(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    limit = apply_histories.EMPTY_HISTORIES_MAX
    monkeypatch.setattr(apply_histories, "EMPTY_HISTORIES_MAX", EMPTY_MAX)
    rng, machine = Random(1), Machine(Counters())
    fixed = {1: commands.Up(OWNER, (), "", "", commands.VERSION), 50: commands.DeclareOrdered(OWNER, 1, (), "epoch")}
    entries, snapshots = [], {}
    for index in range(1, ENTRIES):
        entries.append(commands.encode(fixed.get(index) or random_command(rng, machine.tables.kept)))
        assert machine.apply(index, entries[-1]) is commands.Outcome.OK
        snapshots[index] = machine.snapshot()
        if index % 500 == 0:
            machine.restore(snapshots[index])
        if rng.random() < 0.5:  # no result may depend on when the index was last read
            check_bookkeeping(machine.tables.kept)
    assert machine.tables.kept.ordering.floor

    installs = {index: snapshots[index] for index in range(700, ENTRIES, 700)}
    their_limit, theirs = replayed_by_last_release(entries, installs, tmp_path)
    assert their_limit == limit
    assert not [index for index, snapshot in snapshots.items() if snapshot != theirs[index - 1]]


def random_inbox_request(rng: Random) -> Any:
    name = rng.choice(INBOXES)
    lists = rng.choice([b"", msgspec.msgpack.encode({INBOX_COPY: True})])
    data = bytes(rng.choice([1, 1, 5000]))  # the largest fits into no queue
    event = commands.KeptEvent(
        rng.randrange(1, 2**53), rng.choice(["a.b", "b", "c"]), 0, 1, True, lists, b"", 1, 1, data
    )
    names = tuple(rng.sample(INBOXES, rng.randint(0, 3)))
    posted = commands.Posted("realm", event, False, (), names=names, is_only=bool(lists) or rng.random() < 0.5)
    limits = inbox_requests.InboxLimits(9, 4000, 10**6, is_extended=True)
    opening = inbox_requests.Open("realm", name, rng.choice([0, 1]), 1, ("", "", "", False), 9, True, limits)
    listen = inbox_requests.Listen("realm", name, 1, (inbox_requests.Filter(rng.choice(["a.b", "a.#", "b"])),))
    save = inbox_requests.Save("realm", name, 1, rng.choice([50, 1 << 62]), b"")
    return rng.choice([opening, listen, listen, save, *8 * [posted]])


def test_copies_for_some_inboxes_give_equal_snapshots(tmp_path: Path) -> None:
    rng = Random(1)
    machine = Machine(Counters())
    fixed = {1: commands.Up(OWNER, (), "", "", commands.VERSION), 2: commands.ExtendInboxes(1)}
    entries = []
    snapshots = []
    copy_sizes = set()
    for index in range(1, 500):
        requests = tuple(random_inbox_request(rng) for _ in range(3))
        batch = commands.InboxStoreBatch(OWNER, machine.tables.kept.handled_of(OWNER).number + 1, 9, 900, requests)
        entries.append(commands.encode(fixed.get(index, batch)))
        assert machine.apply(index, entries[-1]) is commands.Outcome.OK
        snapshots.append(machine.snapshot())
        if index % 50 == 0:
            machine.restore(snapshots[-1])
        for table in machine.tables.kept.inboxes.values():
            events = (stored.event for _, stored in table.events.newest_first())
            assert table.copy_bytes == sum(map(weight, filter(is_inbox_copy, events)))
            copy_sizes.add(table.copy_bytes)
    assert len(copy_sizes) > 10
    _, theirs = replayed_by_last_release(entries, {}, tmp_path)
    assert theirs == snapshots


def test_histories_with_a_reserve_have_equal_gaps(tmp_path: Path) -> None:
    rng = Random(1)
    machine = Machine(Counters())
    entries = []
    snapshots = {}
    for index in range(1, 400):
        if index % 40 == 1:
            limit = rng.choice([10, 30, 60])
            specs = (ExtendedHistorySpec("prefix", "a.", with_reserve(limit), 10**6, topic_events_max=limit),)
            topics = [*[rng.choice(["a.x", "a.y"])] * 25, "a.quiet", "a.x"]
        chosen = rng.choices(topics, k=rng.choice([1, 3, 25]))
        events = (
            commands.KeptEvent(rng.randrange(1, 2**53), each, 0, 1, False, b"", b"", 1, 1, b"") for each in chosen
        )
        requests = tuple(commands.ExtendedEventToStore("r", event, False, specs, b"") for event in events)
        command = commands.ExtendedStoreBatch(OWNER, machine.tables.kept.handled_of(OWNER).number + 1, 9, 900, requests)
        if index == 1:
            command = commands.Up(OWNER, (), "", "", commands.VERSION)
        elif index % 25 == 0:
            command = commands.Erase(OWNER, "r", "exact", rng.choice(["a.x", "a.y"]), 1)
        entries.append(commands.encode(command))
        assert machine.apply(index, entries[-1]) is commands.Outcome.OK
        snapshots[index] = machine.snapshot()
    installs = {index: snapshots[index] for index in range(7, 400, 7)}
    _, theirs = replayed_by_last_release(entries, installs, tmp_path)
    assert theirs == list(snapshots.values())


def replayed_by_last_release(entries: list[bytes], installs: dict[int, Any], tmp_path: Path) -> Any:
    replayed = subprocess.run(
        [sys.executable, str(Path(__file__).with_name("replay.py"))],
        input=msgspec.msgpack.encode((entries, installs, EMPTY_MAX)),
        env={"PYTHONPATH": str(releases.unpacked(releases.LAST, tmp_path / "release"))},
        stdout=subprocess.PIPE,
        check=True,
    )
    return msgspec.msgpack.decode(replayed.stdout)
