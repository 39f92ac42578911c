"""Copying the stored data needs little memory, and ends under load (protocol rules 250-253)."""

from __future__ import annotations

import subprocess
import sys
import tracemalloc
from collections.abc import Callable
from io import BytesIO
from itertools import islice
from pathlib import Path

import pytest
from twisted.logger import capturedLogs

from tests.unit.ledger.backups import origin
from tests.unit.ledger.harness import Bench, Pieces
from wampha.base.gc_pause import uncollected
from wampha.base.metrics import Counters
from wampha.ledger.consensus import transfer
from wampha.ledger.consensus.replication import BATCHES_MAX
from wampha.ledger.consensus.transfer import WINDOW_BYTES, Snapshot, SnapshotSender
from wampha.ledger.disk import journal_file
from wampha.ledger.disk.backup_file import backup_parts, snapshot_frames
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_load import JournalLoad
from wampha.ledger.disk.stored_data import StoredData
from wampha.ledger.disk.stored_file import read_stored_file
from wampha.ledger.founding.initial_data import InitialDataReceiver, InitialDataSender
from wampha.ledger.frames import Answer, Append, Piece
from wampha.ledger.lease import LeaseBook
from wampha.ledger.timing import Timing
from wampha.state import snapshot
from wampha.state.commands import VERSION, Incarnation, KeptEvent
from wampha.state.machine import Machine
from wampha.state.snapshot import Decoder, Encoder, encode
from wampha.state.stored_event import StoredEvent
from wampha.state.tables import Tables

DATA_BYTES = 4_000_000
ENDS = ((b"", 8, 1), (b"", 9, 1))
# Loads 40 MB in a thread, frees most of it, and loads it again. Prints the growth in bytes.
RELOAD = """
import threading
from wampha.system.memory import keep_freed_memory
keep_freed_memory()
blocks = []
load = lambda: blocks.extend(b"x" * size for size in [10_000] * 4000)
resident = lambda: int(open("/proc/self/statm").read().split()[1]) * 4096
thread = threading.Thread(target=load)
thread.start(), thread.join()
before = resident()
del blocks[:-1]
load()
print(resident() - before)
"""


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 10)


def filled(letter: bytes = b"x") -> Tables:
    """Return tables whose events are all in two histories. Half of them are retained too."""
    tables = Tables()
    archive = tables.kept.in_realm("realm1")
    for number in range(200):
        event = KeptEvent(number, f"a.b.{number % 100}", 0, 1, False, b"", b"", 0, 1, letter * (DATA_BYTES // 200))
        archive.retained.put(event.topic, (stored := StoredEvent(*divmod(number + 3, 3), event),))
        for prefix in ("a.", "a.b."):
            archive.history("prefix", prefix).restore(stored)
    return tables


def copies_for(work: Callable[[], object]) -> float:
    """Return the work's peak memory as a multiple of the data."""
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1] / DATA_BYTES
    finally:
        tracemalloc.stop()


def journal() -> bytes:
    return b"".join((journal_file.HEADS[1], *snapshot_frames(filled(), 99, 0)))


def test_a_sender_keeps_no_encoded_events_and_repeats_the_same_bytes() -> None:
    tables = filled()
    pieces, sent = encode(tables), Snapshot(Encoder(tables), ENDS, 9)
    assert copies_for(lambda: all(map(sent.piece, range(len(pieces) + 1)))) < 0.2
    tables.kept.in_realm("realm1").clear("prefix", "")
    assert list(map(sent.piece, range(len(pieces)))) == pieces


def test_a_founder_releases_the_events_without_the_garbage_collector() -> None:
    tables = filled()
    stored = tables.kept.in_realm("realm1").history("prefix", "a.").events[0]
    before = sys.getrefcount(stored)
    with uncollected():
        InitialDataSender(Bench(), StoredData(tables=tables)).send("b", 0.0)
        assert sys.getrefcount(stored) == before


def test_a_dropped_machine_releases_its_tables_without_the_garbage_collector() -> None:
    tables = Tables()
    before = sys.getrefcount(tables)
    with uncollected():
        Machine(Counters()).install(tables)
        assert sys.getrefcount(tables) == before


def test_the_event_loop_reuses_the_memory_that_a_thread_has_loaded() -> None:
    printed = subprocess.run([sys.executable, "-c", RELOAD], capture_output=True, check=True, env={}).stdout
    assert int(printed) < 10**7


@pytest.mark.slow
def test_a_receiver_has_each_event_once_and_reuses_only_equal_ones() -> None:
    machine, pieces = Machine(Counters()), encode(filled())
    assert copies_for(lambda: machine.restore(pieces)) < 1.2
    assert copies_for(lambda: machine.restore(pieces)) < 0.2
    machine.restore(others := encode(filled(b"y")))
    assert machine.snapshot() == others


@pytest.mark.parametrize("kind", ["backup", "journal"])
def test_reading_a_file_needs_memory_only_for_its_data(kind: str) -> None:
    file = BytesIO(journal() if kind == "journal" else b"".join(backup_parts(filled(), origin(99))))
    assert copies_for(lambda: read_stored_file(file, only_whole=True)) < 1.2


def test_a_start_a_restore_and_a_transfer_show_their_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_file, "_REPORTED_BYTES", DATA_BYTES)
    (tmp_path / "journal").write_bytes(content := journal())
    with capturedLogs() as logs:
        JournalLoad(DataDirectory(tmp_path), Machine(Counters()), None).run()
    reports: list[int] = []
    read_stored_file(BytesIO(content), report=reports.append)
    assert reports == [each["mb"] for each in logs] == [4, 8]
    assert list(dict.fromkeys(map(Decoder(VERSION).add, encode(filled())))) == list(range(101))


def test_a_far_receiver_gets_a_window_of_bytes() -> None:
    sender = SnapshotSender(bench := Bench(), lambda: Snapshot(Encoder(filled()), ENDS, 9))
    sender.send_pieces("b", first=0, term=1, commit=0, now=0.0)
    sender.on_taken("b", 9, 1, 0.0)
    for _ in range(50):
        sender.send_pieces("b", first=0, term=1, commit=0, now=0.0)
    assert WINDOW_BYTES <= sum(len(piece.data) for piece in bench.taken(Piece)) < 1.1 * WINDOW_BYTES


@pytest.mark.limit("_UNDER_WAY_BYTES_MAX")
@pytest.mark.parametrize(("piece_bytes", "count"), [(1_600_000, 4), (15 << 20, 1)])
def test_the_largest_events_travel_one_at_a_time(piece_bytes: int, count: int) -> None:
    source = Pieces([])
    source._left = [bytes(piece_bytes)] * 9
    sender = SnapshotSender(bench := Bench(), lambda: Snapshot(source, ENDS, 9))
    sender.send_pieces("b", first=0, term=1, commit=0, now=0.0)
    sender.on_taken("b", 9, len(bench.taken(Piece)), 0.0)
    for first in (1, 1 + count):
        for _ in range(3):
            sender.send_pieces("b", first=0, term=1, commit=0, now=0.0)
        assert [piece.number for piece in bench.taken(Piece)] == list(range(first, first + count))
        sender.on_taken("b", 9, first + count, 0.0)


@pytest.mark.parametrize(("leader", "commit", "is_kept"), [("b", 2, True), ("c", 2, False), ("b", 3, False)])
def test_a_receiver_drops_its_pieces_for_another_leader_or_for_entries(leader: str, commit: int, is_kept: bool) -> None:
    bench = Bench()
    bench.engine.received("b", Piece(1, 40, 3, 0, b"ta", None), False)
    bench.engine.received(leader, Append(2, commit, 1, 0, ((b"\x01", 2, 2), (b"\x01", 3, 2))), False)
    bench.engine.tick()
    assert bool(bench.engine.receiving) is is_kept


@pytest.mark.limit("BATCHES_MAX")
def test_a_lagging_peer_gets_the_log_only_as_fast_as_it_answers() -> None:
    def sent() -> list[int]:
        bench.engine.tick()
        appends = [body for to, body in bench.sent if to == "b" and isinstance(body, Append)]
        bench.sent.clear()
        return [entry[1] for append in appends for entry in append.entries]

    bench = Bench(batch_bytes_max=10)
    bench.elect()
    sent()
    for _ in range(30):
        bench.engine.propose(b"x" * 10, lambda *_: None)
    first = sent()
    assert (len(first), sent()) == (BATCHES_MAX, [])
    bench.engine.received("b", Answer(1, first[1], False, True), False)
    assert sent() == [first[-1] + 1]
    bench.engine.received("b", Answer(1, first[1], True, False), False)  # the others were lost
    assert sent() == [index + 1 for index in first]


@pytest.mark.limit("_THROTTLE_MAX_S")
def test_only_a_node_that_advances_throttles_and_only_for_five_minutes() -> None:
    book = LeaseBook(timing=Timing.of(), name="a", voters="a", term=1, now=0, grants_from=0)
    book.start = 1
    book.advance(Incarnation("a", 1), 1000, Tables(), 0)

    def throttles(now: float, applied: int, incarnation: int = 1) -> bool:
        book.record_ping(Incarnation("b", incarnation), applied, now)
        return any(now < end for _, end in book.throttled.values())

    assert [throttles(10, 1), throttles(11, 2), throttles(15, 2)] == [False, True, False]
    assert [throttles(300, 3), throttles(320, 4)] == [True, False]
    assert [throttles(330, 1, incarnation=2), throttles(331, 2, incarnation=2)] == [False, True]


def test_a_founder_sends_each_piece_once_despite_a_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer, "WINDOW_BYTES", DATA_BYTES // 20)
    sender = InitialDataSender(bench := Bench(), data := StoredData(tables=filled()))
    receiver = InitialDataReceiver(1, data.lineage, StoredData())
    sender.send("b", 0.0)
    for count, (_, piece) in enumerate(bench.sent):  # grows with each acknowledgement
        assert isinstance(piece, Piece)
        assert piece.number == count
        sender.send("b", now := 0.0 if count < 20 else 60.0)
        receiver.add(piece, 0)
        sender.on_taken("b", receiver.acknowledgement(piece), now)
    assert receiver.percent == 100


@pytest.mark.parametrize("pieces", [0, 3])
def test_an_abandoned_rewrite_or_backup_releases_the_events_without_the_garbage_collector(pieces: int) -> None:
    tables = filled()
    stored = tables.kept.in_realm("realm1").history("prefix", "a.").events[0]
    before = sys.getrefcount(stored)
    with uncollected():
        list(islice(snapshot_frames(tables, 99, 0), pieces))
        assert sys.getrefcount(stored) == before
