"""The table of inboxes keeps its accounts, and is equal after a snapshot and after a journal's replay."""

from __future__ import annotations

import gc
import random
import shutil
from collections import Counter
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.unit.ledger.storing import Process, event
from tests.unit.state.commands import ANN, LIMITS, posted, write
from wampha.base.metrics import Counters
from wampha.ledger.disk.journal_file import HEADS, PIECE, FrameReader, pack
from wampha.ledger.disk.stored_data import has_events, persistent_part
from wampha.messages.payload import Payload
from wampha.state import inbox_requests, snapshot
from wampha.state.apply_inboxes import cost_of
from wampha.state.commands import (
    INBOXES_SINCE,
    VERSION,
    ExtendedReport,
    InboxStoreBatch,
    Incarnation,
    Outcome,
    Posted,
    UnsupportedError,
    Up,
    UseInboxes,
    encode,
)
from wampha.state.disposal import DISPOSAL
from wampha.state.inbox_requests import Close, Filter, Finish, InboxLimits, Listen, Open, Save, Trim
from wampha.state.inbox_table import FREEING_COST, RECEIPTS_MAX, REFERENCE_BYTES, SEPARATOR, InboxChanges, InboxTable
from wampha.state.machine import Machine
from wampha.state.session_updates import Claim, Join
from wampha.state.session_updates import Testament as Will
from wampha.state.stored_event import StoredEvent, weight

A = Incarnation("a", 1)
FILTERS = [Filter(pattern, group) for pattern in ("a", "", "a.#", "#") for group in ("", "g", "h\0")]
SAMPLE = Path(__file__).parents[1] / "ledger" / "journal-inboxes"


def any_request(chance: random.Random, table: InboxTable | None) -> Any:
    """Return a request that mostly has the right holder. Some name a group or a seat."""
    pick, inboxes = chance.choice, table.inboxes if table else {}
    name, serial = pick(["x", "y", "z", *inboxes]), table.serial if table else 0
    own = ("realm1", name, inboxes[name].holder if name in inboxes and chance.random() < 0.9 else pick((0, 1)))
    filters = tuple(Filter(each.pattern, each.group, b"d" * pick((0, 5)), pick((True, False))) for each in FILTERS)
    user = (pick(("ann", "bob")), "user", pick(("verified", "none")), False)
    return pick(
        [
            Open(*own, pick((1, 2)), user, pick((0, 9, 9)), chance.random() < 0.1, InboxLimits(3, 2000, 40_000)),
            Listen(*own, tuple(chance.sample(filters, 2)), (pick(filters),), pick((0, 2, 2))),
            Save(*own, serial - pick((-1, 2, 4)), b"s" * pick((0, 9)), (pick((1, 2)),)),
            Finish(*own, pick(filters), tuple(range(serial - pick((1, 9)), serial + 1))),
            pick((Close(*own, 5, pick((None, 0, 9))), Trim(*own, pick((-1, 700))))),
            *(posted(chance.randrange(1, 999), pick(("a", "a.b", "c")), name, pick((0, 0, 1, 2))) for _ in range(3)),
        ]
    )


def check_accounts(table: InboxTable) -> None:
    queues = {name: inbox.queue[inbox.head :] for name, inbox in table.inboxes.items()}
    copies = Counter(serial for queue in queues.values() for serial in queue)
    sizes = {serial: weight(table.events[serial].event) for serial in table.events}
    assert copies == {serial: table.events.copies_of(serial) for serial in table.events}
    assert table.queue_bytes == sum(sizes.values()) + REFERENCE_BYTES * copies.total()
    assert table.record_bytes == sum(each.record_bytes for each in table.inboxes.values())
    assert table.record_bytes == sum(table._accounts.values())
    assert 0 < table.sessions == sum(SEPARATOR not in name for name in queues) <= 3
    for name, inbox in table.inboxes.items():
        assert inbox.event_bytes == sum(map(sizes.__getitem__, queues[name]))
        assert not inbox.count or all(table.inboxes[seat].count == table.inboxes[seat].size for seat in inbox.seats)


def apply(machine: Machine, *requests: Any) -> None:
    number = machine.tables.kept.handled_of(A).number + 1
    assert machine.apply(number + 1, encode(InboxStoreBatch(A, number, 0, 0, requests))) is Outcome.OK


def new_machine() -> Machine:
    machine = Machine(Counters())
    machine.execute(1, Up(A, (), "", "", VERSION))
    return machine


@pytest.mark.parametrize("seed", range(4))
def test_any_requests_give_the_same_table_with_and_without_snapshots(seed: int) -> None:
    chance, steady, restored = random.Random(seed), new_machine(), new_machine()
    for _ in range(30):
        before, encoder = steady.snapshot(), steady.begin_snapshot()
        restored.restore(restored.snapshot())
        for _ in range(15):
            request = any_request(chance, steady.tables.kept.inboxes.get("realm1"))
            for machine in (steady, restored):
                apply(machine, request)
                for table in machine.tables.kept.inboxes.values():
                    check_accounts(table)
        assert list(iter(encoder.piece, None)) == before
        assert restored.snapshot() == steady.snapshot()


def test_an_older_release_reads_a_snapshot_until_inboxes_are_used() -> None:
    machine, older = new_machine(), Machine(Counters(), reads=4)
    assert len(snapshot._DECODER.decode(machine.snapshot()[0][1:]).more) == 1  # type: ignore[union-attr]
    older.restore(machine.snapshot())
    machine.execute(2, UseInboxes(7))
    machine.execute(3, UseInboxes(8))
    with pytest.raises(UnsupportedError):
        older.restore(machine.snapshot())
    machine.restore(machine.snapshot())
    assert machine.tables.kept.inbox_epoch == 7


def opened(table: InboxTable, name: str, authid: str, *filters: Filter) -> int | None:
    """Open an inbox, and return the number of filters that it got, or None if there is no room for it."""
    table.apply(Open("realm1", name, 0, 1, (authid, *ANN[1:]), 9, True, table.limits), InboxChanges())
    table.apply(Listen("realm1", name, 1, filters), InboxChanges())
    return len(table.inboxes[name].filters) if name in table.inboxes else None


@pytest.mark.limit("_RECORD_BYTES_MAX")  # inboxes: the filter is refused
def test_one_users_inboxes_and_filters_leave_room_for_other_users() -> None:
    table = InboxTable("realm1", LIMITS)
    assert [opened(table, str(number), "bob") for number in range(1100)].count(0) == 900
    assert [opened(table, f"d{number}", f"user{number}") for number in range(110)].count(0) == 100
    table = InboxTable("realm1", InboxLimits(1000, 1 << 20, 20 << 20))
    filters = [Filter(f"a.{number}", data=bytes(10_000)) for number in range(500)]
    assert [opened(table, name, "bob", *filters) for name in "xyz"] == [408, 408, 103]
    assert opened(table, "other", "ann", Filter("a")) == 1


# inboxes: the oldest receipt is forgotten, so its publisher's repeat would be published again
@pytest.mark.limit("RECEIPTS_MAX")
@pytest.mark.parametrize(("bytes_max", "count"), [(1 << 28, RECEIPTS_MAX), (2000, 32)])
def test_an_inbox_keeps_a_limited_number_of_receipts(bytes_max: int, count: int) -> None:
    table, stored = InboxTable("realm1", InboxLimits(9, 1000, bytes_max)), StoredEvent(1, 0, event(1, "a"))
    opened(table, "x", "ann")
    for receipt in range(1, count + 3):
        table.post(stored, InboxChanges(), posted(1, "a", "x", receipt))
    assert table.inboxes["x"].receipts == tuple(range(3, count + 3))


def test_one_users_receipts_leave_room_for_other_users() -> None:
    table, stored = InboxTable("realm1", InboxLimits(9, 1000, 100_000)), StoredEvent(1, 0, event(1, "a"))
    opened(table, "x", "bob")
    for receipt in range(1, 2000):
        table.post(stored, InboxChanges(), posted(1, "a", "x", receipt))
    assert opened(table, "y", "ann", Filter("a")) == 1


@pytest.mark.limit("QUEUE_BYTES_MAX")  # inboxes: a higher setting has no effect, and `wampha check` says so
@pytest.mark.limit("EXTENDED_BYTES_MAX")
@pytest.mark.parametrize(("is_extended", "count"), [(False, 3), (True, 6)])
def test_a_queue_fits_into_a_piece_of_a_snapshot(
    monkeypatch: pytest.MonkeyPatch, is_extended: bool, count: int
) -> None:
    monkeypatch.setattr(inbox_requests, "EXTENDED_BYTES_MAX", 2000)
    monkeypatch.setattr(inbox_requests, "QUEUE_BYTES_MAX", 1000)
    table = InboxTable("realm1", InboxLimits(9, 1 << 20, 1 << 28, is_extended))
    opened(table, "x", "ann", Filter("a"))
    for number in range(9):
        table.post(StoredEvent(1, 0, event(number, "a")), InboxChanges())
    assert table.inboxes["x"].count == count


@pytest.mark.parametrize("fields", [(1000, 1 << 27, 1 << 28), (1000, 1 << 27, 1 << 28, True)])
def test_a_snapshot_has_the_limits_of_release_0_9_unless_they_are_extended(fields: Any) -> None:
    apply(machine := new_machine(), Open("realm1", "x", 0, 1, ANN, 9, True, InboxLimits(*fields)))
    assert msgspec.msgpack.encode(fields) in b"".join(snapshot.encode(machine.tables))
    assert persistent_part(machine.tables).newest == len(fields) + 2


def test_a_drop_counts_the_references_of_release_0_9() -> None:
    """With another number, the releases would drop different wills (rule 225)."""
    stored = StoredEvent(1, 0, event(1, "a"))
    table = InboxTable("realm1", InboxLimits(9, weight(stored.event), 1 << 28))
    opened(table, "x", "ann", Filter("a"))
    for _ in range(2):
        table.post(stored, changes := InboxChanges())
    assert (len(changes.dropped), changes.references, changes.work) == (1, 1 + 8, 1 + 8 + 24)


def test_a_forbidden_event_takes_a_serial_as_in_release_0_9() -> None:
    apply(machine := new_machine(), Open("realm1", "x", 0, 1, ANN, 9, True, LIMITS))
    apply(machine, Listen("realm1", "x", 1, (Filter("a"),)), posted(1, "a", "", 0, ("x",)), posted(2))
    assert [*machine.tables.kept.inboxes["realm1"].inboxes["x"].queue] == [2]


def test_an_entry_with_many_references_ends_the_iteration() -> None:
    machine, names = new_machine(), list(map(str, range(500)))
    apply(machine, *(Open("realm1", name, 0, 1, ANN, 9, True, LIMITS) for name in names))
    apply(machine, *(Listen("realm1", name, 1, (Filter("a"),)) for name in names))
    apply(machine, *map(posted, range(190)))
    assert not machine.has_many_changes()
    apply(machine, *map(posted, range(10)))
    assert machine.has_many_changes()


# ---- the journal


def test_a_node_frees_a_dropped_table_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    gc.collect()
    monkeypatch.setattr(DISPOSAL, "is_enabled", True)
    table = InboxTable("realm1", InboxLimits(9999, 1 << 20, 1 << 28))
    for number in range(2500):
        opened(table, str(number), "ann")
    inboxes, sizes = table.inboxes, []
    del table
    while DISPOSAL:
        DISPOSAL.free_some()
        sizes.append(len(inboxes))
    assert sizes[:2] == [1500, 500]


def write_sample(directory: Path) -> Process:
    """Write each kind of row and request. The stored sample came from this function."""
    process, own, jobs = Process(directory), ("realm1", "x", 1), Filter("a.#", "g", b"data")
    process.execute(UseInboxes(7))
    write(process, Open("realm1", "x", 0, 1, ANN, 9, True, LIMITS), Listen(*own, (Filter("a"), jobs), (), 2))
    write(process, *(posted(number, "a", "x", number) for number in range(1, 6)), Save(*own, 1, b"early"))
    process.rewrite()
    write(process, posted(6), Save(*own, 2, b"state", (1, 2)), Finish(*own, jobs, (2,)), Trim(*own, 1000))
    write(process, Open("realm1", "y", 0, 2, ANN, 9, True, LIMITS), Listen("realm1", "y", 2, (Filter("#"),)))
    write(process, Close(*own, 5000, 60))
    will = Will(7, "a", Payload.of(["offline"]), {}, {"_acknowledge": True})
    facts = (Join(3, "realm1", "", "", "", ""), Claim(3, "key", will, None, False))
    process.execute(ExtendedReport(process.incarnation, 1, facts, 1000, 9, 9999))
    process.end()
    return process


def rows(process: Process) -> dict[str, Any]:
    table = process.machine.tables.kept.inboxes["realm1"]
    return {
        name: (
            [table.events[serial].event.publication for serial in each.queue[each.head :]],
            (each.holder, each.state, each.receipts, each.closed_ms, each.expiry_s, each.dropped, len(each.filters)),
        )
        for name, each in table.inboxes.items()
    }


@pytest.mark.parametrize("is_sample", [False, True])
def test_a_restart_keeps_the_inboxes_and_forgets_the_epoch(tmp_path: Path, is_sample: bool) -> None:
    if is_sample:
        shutil.copy(SAMPLE, tmp_path / "journal")
    else:
        write_sample(tmp_path)
    process = Process(tmp_path)
    process.settle()
    process.end()
    assert rows(process) == {
        "x": ([4, 5, 6, 7], (1, b"state", (3, 4, 5), 5000, 60, 1, 2)),
        "\0g\0a.#": ([1, 3, 4, 5, 6, 7], (0, b"", (), 0, 0, 0, 1)),
        "y": ([7], (2, b"", (), 0, 9, 0, 1)),
    }
    tables = process.machine.tables
    assert (tables.newest, tables.kept.inbox_epoch, has_events(tables)) == (INBOXES_SINCE, 0, True)


def test_a_damaged_snapshot_gives_no_inboxes(tmp_path: Path) -> None:
    frames = list(FrameReader(BytesIO(SAMPLE.read_bytes()[len(HEADS[1]) :])))
    pieces = b"".join(pack(frame) for frame in frames if frame.kind == PIECE)
    (tmp_path / "journal").write_bytes(HEADS[1] + pieces + b"damage" * 20 + pack(frames[-1]))
    process = Process(tmp_path)
    process.end()
    assert process.journal.findings.damage and not process.machine.tables.kept.inboxes


def test_a_holder_reads_new_events_after_a_damage_has_lost_earlier_ones(tmp_path: Path) -> None:
    process = Process(tmp_path)
    write(process, Open("realm1", "x", 0, 1, ANN, 9, True, LIMITS), Listen("realm1", "x", 1, (Filter("a"),)))
    process.rewrite()
    write(process, Posted("realm1", event(1, "a", data=b"intact"), False, ()))
    write(process, Save("realm1", "x", 1, 1, b"has read serial 1"))
    process.end()
    (tmp_path / "journal").write_bytes((tmp_path / "journal").read_bytes().replace(b"intact", b"broken"))
    process = Process(tmp_path)
    process.settle()
    write(process, posted(2))
    process.end()
    inbox = process.machine.tables.kept.inboxes["realm1"].inboxes["x"]
    assert inbox.state and inbox.queue[-1] > 1


def test_the_estimated_cost_of_a_request_follows_the_messages_that_it_frees() -> None:
    inbox = SimpleNamespace(queue=list(range(1, 111)), head=10, count=100, filters=FILTERS[:2])
    kept = SimpleNamespace(inboxes={"realm1": SimpleNamespace(inboxes={"x": inbox})})
    own = ("realm1", "x", 1)

    def freed(request: Any) -> float:
        return cost_of(kept, request) / FREEING_COST

    assert freed(Close("realm1", "unknown", 1, 5, None)) == 0
    assert freed(Close("no inboxes", "x", 1, 5, None)) == 0
    assert freed(Save(*own, 30, b"", ())) == 20
    assert freed(Listen(*own, (), (), 0)) == len(inbox.filters)
    assert freed(Close(*own, 5, None)) == freed(Trim(*own, 700)) == inbox.count + len(inbox.filters)
    few, more = (msgspec.structs.replace(Trim(*own, 700), serials=tuple(range(11, 11 + count))) for count in (3, 7))
    assert 3 < freed(few) < inbox.count / 2
    assert freed(more) - freed(few) == pytest.approx(4)


def test_an_event_costs_more_if_it_pushes_others_out_of_several_queues() -> None:
    full = 1 << 24

    def cost(size: int, *queue_bytes: int) -> int:
        members = {number: SimpleNamespace(event_bytes=each) for number, each in enumerate(queue_bytes)}
        index = SimpleNamespace(match=lambda _: [members])
        kept = SimpleNamespace(inboxes={"realm1": SimpleNamespace(limits=InboxLimits(9, full, full), index=index)})
        return cost_of(kept, Posted("realm1", event(1, "a", data=bytes(size)), False, (), b"", ""))

    assert cost(10_000, 0, 0) == cost(10, 0, 0) == cost(10, 0) + 1
    assert cost(10_000, full) == cost(10_000, 0)
    assert cost(10_000, 0, full) > cost(10, 0, full) > cost(10, 0, 0)
    assert cost(10_000, 0, full) < 10_000 * FREEING_COST, "it pushes out fewer events than it has bytes"


def test_the_epoch_of_inboxes_fits_a_signed_64_bit_number() -> None:
    machine = new_machine()
    machine.execute(2, UseInboxes((3 << 62) + 7))
    machine.restore(machine.snapshot())
    assert machine.tables.kept.inbox_epoch == 7, "all releases must derive the same epoch from one command"
