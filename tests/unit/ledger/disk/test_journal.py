"""The journal restores all data after a restart, and all but the last writes after a power failure."""

from __future__ import annotations

import errno
import shutil
import sys
import tempfile
from io import BytesIO
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.logger import LogLevel, capturedLogs

from tests.support.disk_errors import failing_stat
from tests.unit.ledger.storing import JOE, NOW_MS, Process, bequeath, content, event, publications, retained, soon
from wampha.base.metrics import Counters
from wampha.errors import StartError
from wampha.ledger.disk import journal as module
from wampha.ledger.disk import rewrite_schedule
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal import JournalState
from wampha.ledger.disk.journal_file import COMMAND, HEADS, Frame, FrameReader, pack
from wampha.ledger.disk.journal_writer import JournalWriter
from wampha.ledger.disk.rewrite_schedule import RETRY_S
from wampha.state.commands import (
    Clear,
    EndPeriod,
    EventToStore,
    HistorySpec,
    StoreBatch,
    encode,
)
from wampha.state.cookie_table import PERIOD_S

HEAD = HEADS[1]


def test_data_survives_a_restart(tmp_path: Path) -> None:
    first = Process(tmp_path / "data")
    first.keep(retained(1), retained(2, "com.h.b"), retained(3, lists=b"some"))
    first.keep(Clear("realm1", "exact", "com.h.b"))
    first.remember(b"1")
    first.remember(b"2")
    first.forget(b"2")
    first.end()
    second = Process(tmp_path / "data")
    assert content(second.machine) == content(first.machine)
    assert [one.publication for one in content(second.machine)[0]] == [1, 3]
    assert second.machine.tables.cookies.identity(b"1") == JOE
    assert second.machine.tables.cookies.identity(b"2") is None, "a logout survives the restart"
    assert second.index > first.index - 3
    assert list(second.machine.tables.up) == [second.incarnation], "no earlier incarnation remains"
    second.end()


_STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("keep"), st.integers(0, 6), st.booleans()),
        st.tuples(st.just("clear"), st.integers(0, 6)),
        st.tuples(st.just("remember"), st.integers(0, 4)),
        st.tuples(st.just("forget"), st.integers(0, 4)),
        st.tuples(st.just("period")),
        st.tuples(st.just("rewrite")),
        st.tuples(st.just("restart")),
    ),
    max_size=25,
)


@pytest.mark.slow
@settings(max_examples=40)
@given(_STEPS)
def test_a_restart_changes_nothing_after_any_sequence_of_commands(steps: list[tuple[Any, ...]]) -> None:
    with tempfile.TemporaryDirectory() as directory:
        node, publications = Process(Path(directory)), 0
        for kind, *of in steps:
            if kind == "keep":
                publications += 1
                node.keep(retained(publications, f"com.h.{of[0]}", lists=b"some" if of[1] else b""))
            elif kind == "clear":
                node.keep(Clear("realm1", "exact", f"com.h.{of[0]}"))
            elif kind == "remember":
                node.remember(bytes([of[0]]), periods=3)
            elif kind == "forget":
                node.forget(bytes([of[0]]))
            elif kind == "period":
                node.execute(EndPeriod(node.incarnation, node.machine.tables.cookies.period))
            elif kind == "rewrite":
                node.rewrite()
            else:
                node.end()
                before, node = node, Process(Path(directory))
                assert content(node.machine) == content(before.machine)
        node.end()


def test_the_counts_and_the_last_time_are_logged_at_the_start(tmp_path: Path) -> None:
    node = Process(tmp_path)
    node.keep(retained(1), retained(2))
    node.end()
    with capturedLogs() as logs:
        Process(tmp_path).end()
    [line] = logs
    assert (line["topics"], line["events"]) == (1, 2)
    assert (line["content"], line["time"]) == ("1 retained topic(s), 2 history event(s)", "2023-11-14 22:13:20 UTC")


def test_a_restart_knows_the_time_of_the_stop_and_reports_no_earlier_cut(tmp_path: Path) -> None:
    times = [NOW_MS]
    node = Process(tmp_path, lambda: times[-1])
    node.keep(*map(retained, range(5)))
    node.keep(EventToStore("realm1", event(5, "com.h.a"), False, (HistorySpec("prefix", "com.h.", 2, 10_000),)))
    assert node.machine.tables.kept.cuts.total() == 3
    times.append(NOW_MS + 60_000)
    node.end()
    later = Process(tmp_path)
    later.end()
    assert later.journal.stopped_ms == NOW_MS + 60_000
    assert not later.machine.tables.kept.cuts


def test_a_write_is_synced_after_one_second(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DataDirectory, "start", lambda *_: None)  # the test runs the writer
    with (tmp_path / "journal").open("ab") as file:
        writer = JournalWriter(DataDirectory(tmp_path), file, 0, None, Counters())
        writer.append(b"record")
        for now, syncs in ((10.0, 0), (10.9, 0), (11.0, 1)):
            writer.step(now, wait=False)
            assert (writer.syncs, (tmp_path / "journal").read_bytes()) == (syncs, b"record")


@pytest.mark.slow
def test_a_truncated_file_keeps_all_complete_frames(tmp_path: Path) -> None:
    """A power failure can truncate the file at any byte."""
    node, contents, ends = Process(tmp_path / "whole"), [], []
    for number in range(4):
        contents.append(content(node.machine))
        soon(lambda: node.journal._writer.queued_bytes == 0)
        ends.append((tmp_path / "whole" / "journal").stat().st_size)
        node.keep(retained(number, f"com.h.{number}"))
    node.end()
    whole = (tmp_path / "whole" / "journal").read_bytes()
    for length in range(0, ends[-1] + 1, 7):
        directory = tmp_path / str(length)
        directory.mkdir()
        (directory / "journal").write_bytes(whole[:length])
        later = Process(directory)
        expected = [content for content, end in zip(contents, ends, strict=True) if end <= max(length, len(HEAD))]
        assert content(later.machine) == expected[-1]
        later.keep(retained(9, "com.h.new"))
        later.end()
        again = Process(directory)
        assert content(again.machine) == content(later.machine), "data written after the truncation is readable"
        again.end()


def test_a_whole_last_record_with_a_wrong_checksum_is_damage(tmp_path: Path) -> None:
    data = bytearray(journal_with_a_snapshot(tmp_path))
    data[-1] ^= 1
    (tmp_path / "journal").write_bytes(data)
    with capturedLogs():
        later = Process(tmp_path)
    assert publications(later) == [1, 2, 3, 4]
    assert [problem.kind for problem in later.journal.problems()] == ["journal_damaged"]
    later.end()


def read_all(data: bytes | bytearray) -> FrameReader:
    frames = FrameReader(BytesIO(data))
    list(frames)
    return frames


@pytest.mark.parametrize("torn_bytes", [0, 5, 20], ids=["last", "before a torn header", "before torn content"])
def test_each_flipped_bit_of_a_whole_record_is_damage(torn_bytes: int) -> None:
    record = pack(Frame(COMMAND, NOW_MS, b"event" + bytes(7)))
    for bit in range(8 * len(record)):
        data = bytearray(record + record[:torn_bytes])
        data[bit // 8] ^= 1 << bit % 8
        assert read_all(data).damaged, bit


def test_a_payload_of_zeros_does_not_excuse_a_whole_record() -> None:
    record = pack(Frame(COMMAND, NOW_MS, b"event" + bytes(2000) + b"limits"))
    assert read_all(record.replace(b"event", b"Event")).damaged


def test_a_whole_record_before_a_tail_of_zeros_is_damage() -> None:
    record = pack(Frame(COMMAND, NOW_MS, b"event"))
    assert read_all(record.replace(b"event", b"Event") + bytes(4096)).damaged


@pytest.mark.parametrize("later_bytes", [0, 4096], ids=["one record", "several records"])
def test_zeros_in_place_of_the_end_of_a_record_are_a_torn_write(later_bytes: int) -> None:
    record = pack(Frame(COMMAND, NOW_MS, b"event" * 60))
    for written in range(len(record) - 7):
        tail = record[:written].ljust(len(record) + later_bytes, b"\x00")
        frames = read_all(record + tail)
        assert (frames.damaged, frames.torn_bytes) == (False, len(tail)), written


def test_a_record_without_its_end_and_a_tail_of_zeros_are_torn_writes() -> None:
    record = pack(Frame(COMMAND, NOW_MS, b"event" + bytes(20)))
    for tail in (*(record[:length] for length in range(1, len(record))), bytes(4096)):
        frames = read_all(record + tail)
        assert (frames.damaged, frames.torn_bytes) == (False, len(tail))


def journal_with_a_snapshot(directory: Path) -> bytes:
    """Write events 1 and 2 and a cookie in a snapshot, and then a logout and events 3 to 5 as commands."""
    node = Process(directory)
    node.keep(retained(1, "com.1"), retained(2, "com.h.2"))
    node.remember(b"cookie")
    node.rewrite()
    node.forget(b"cookie")
    for number in (3, 4, 5):
        node.keep(retained(number, f"com.{number}"))
    node.end()
    return (directory / "journal").read_bytes()


def frame_starts(data: bytes) -> list[int]:
    file = BytesIO(data)
    file.seek(len(HEAD))
    frames = FrameReader(file)
    return [len(HEAD), *(frames.offset for _ in frames)]


FRAMES = {  # in the order of the file: the retained events that remain without this frame
    "header": [1, 2, 3, 4, 5],
    "retained": [3, 4, 5],
    "history": [1, 2, 3, 4, 5],
    "cookies": [1, 2, 3, 4, 5],
    "end": [1, 2, 3, 4, 5],
    "logout": [1, 2, 3, 4, 5],
    "event": [1, 2, 4, 5],
}


@pytest.mark.limit("_FRAME_MAX")  # the frame counts as damaged, and the later ones are read
@pytest.mark.fault(13)
@pytest.mark.parametrize("byte", [0, 2, 8, 20], ids=["impossible length", "length beyond the end", "kind", "content"])
@pytest.mark.parametrize("frame", FRAMES)
def test_a_damaged_file_is_kept_and_its_other_records_are_read(tmp_path: Path, frame: str, byte: int) -> None:
    data = bytearray(journal_with_a_snapshot(tmp_path))
    data[frame_starts(data)[list(FRAMES).index(frame)] + byte] ^= 0x40
    (tmp_path / "journal").write_bytes(data)
    with capturedLogs() as logs:
        later = Process(tmp_path)
    assert [line["log_level"] for line in logs] == [LogLevel.error, LogLevel.info]
    assert [problem.kind for problem in later.journal.problems()] == ["journal_damaged"]
    assert publications(later) == FRAMES[frame]
    assert len(later.machine.tables.cookies) == 0, "a lost record may be a logout"
    later.keep(retained(6, "com.6"))
    later.end()
    with capturedLogs() as logs:
        last = Process(tmp_path)
    assert (publications(last), [line["log_level"] for line in logs]) == ([*FRAMES[frame], 6], [LogLevel.info])
    last.end()
    assert (tmp_path / "journal.damaged").read_bytes() == data
    assert (tmp_path / "journal.damaged").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("harm", ["cut in the snapshot", "last two frames", "a block of zeros"])
def test_damage_is_not_taken_for_a_torn_write(tmp_path: Path, harm: str) -> None:
    data = bytearray(journal_with_a_snapshot(tmp_path))
    starts = frame_starts(data)
    if harm == "cut in the snapshot":
        del data[starts[2] + 5 :]
    elif harm == "last two frames":
        data[starts[-2] - 5 : starts[-2] + 5] = b"0123456789"
    else:
        data[starts[5] : starts[6] + 30] = bytes(starts[6] + 30 - starts[5])
    (tmp_path / "journal").write_bytes(data)
    with capturedLogs():
        later = Process(tmp_path)
    later.end()
    assert publications(later) == {"last two frames": [1, 2, 3], "a block of zeros": [1, 2, 4, 5]}.get(harm, [1, 2])
    assert (tmp_path / "journal.damaged").read_bytes() == data


def test_a_frame_inside_the_payload_of_a_torn_write_is_not_read(tmp_path: Path) -> None:
    node = Process(tmp_path)
    inner = pack(Frame(COMMAND, NOW_MS, encode(StoreBatch(node.incarnation, 1, 50, 100_000, (retained(7),)))))
    node.keep(retained(1, data=inner + b"x" * 100))
    node.end()
    (tmp_path / "journal").write_bytes((tmp_path / "journal").read_bytes()[:-50])
    with capturedLogs():
        later = Process(tmp_path)
    later.end()
    assert publications(later) == []
    assert not (tmp_path / "journal.damaged").exists()


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(0, 4), st.binary(max_size=40)), max_size=4), st.binary(max_size=30))
def test_any_file_content_either_loads_or_raises_start_error(written: list[tuple[int, bytes]], rest: bytes) -> None:
    with tempfile.TemporaryDirectory() as directory:
        pieces = [pack(Frame(kind, NOW_MS, data)) for kind, data in written]
        (Path(directory) / "journal").write_bytes(HEAD + b"".join(pieces) + rest)
        try:
            node = Process(Path(directory))
        except StartError:
            return
        node.keep(retained(1))
        node.end()


def test_cookies_expire_while_no_node_runs(tmp_path: Path) -> None:
    first = Process(tmp_path)
    first.remember(b"short", periods=3)
    first.remember(b"long", periods=9)
    first.end()
    second = Process(tmp_path, lambda: NOW_MS + int(4 * PERIOD_S * 1000))
    assert [second.machine.tables.cookies.identity(cookie) for cookie in (b"short", b"long")] == [None, JOE]
    second.end()
    back = Process(tmp_path, lambda: 0)  # a machine without a hardware clock starts in 1970
    assert back.machine.tables.cookies.identity(b"long") == JOE
    back.end()


def test_each_downtime_counts_once_towards_cookie_expiry(tmp_path: Path) -> None:
    hour_ms = 3600 * 1000
    first = Process(tmp_path)
    first.remember(b"day", periods=int(24 * 3600 / PERIOD_S))
    first.end()
    for hour in range(1, 24):
        node = Process(tmp_path, lambda hour=hour: NOW_MS + hour * hour_ms)
        assert node.machine.tables.cookies.identity(b"day") == JOE
        if hour == 20:
            node.remember(b"later", periods=int(2 * 3600 / PERIOD_S))
        node.execute(EndPeriod(node.incarnation, node.machine.tables.cookies.period))
        assert (node.machine.tables.cookies.identity(b"later") == JOE) == (20 <= hour < 22)
        node.end()
    last = Process(tmp_path, lambda: NOW_MS + 24 * hour_ms)
    assert len(last.machine.tables.cookies) == 0
    last.end()


def test_a_clock_that_was_behind_at_the_last_write_adds_no_downtime(tmp_path: Path) -> None:
    wall_ms = NOW_MS
    first = Process(tmp_path, lambda: wall_ms)
    first.remember(b"early", periods=3)
    wall_ms -= 24 * 3600 * 1000
    first.remember(b"late", periods=3)
    first.end()
    second = Process(tmp_path, lambda: NOW_MS)
    second.end()
    assert len(second.machine.tables.cookies) == 2


# ---- the file


def test_the_file_is_rewritten_when_it_has_grown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rewrite_schedule, "REWRITE_BYTES", 10_000)
    node = Process(tmp_path)
    for number in range(300):
        node.keep(retained(number, data=b"x" * 200))
        node.journal.ticked(number * RETRY_S)
        node.settle()
        writer = node.journal._writer
        assert writer.length <= 2 * writer.snapshot_bytes + 10_000 + 500, "twice the data, and one more record"
    node.end()
    assert (tmp_path / "journal").stat().st_size < 20_000
    later = Process(tmp_path)
    assert content(later.machine) == content(node.machine)
    later.end()


def test_restarts_do_not_postpone_the_rewrite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rewrite_schedule, "REWRITE_BYTES", 10_000)
    for life in range(20):
        node = Process(tmp_path)
        for number in range(20):
            node.keep(retained(life * 100 + number, data=b"x" * 200))
        node.settle()
        node.journal.ticked(0.0)
        node.settle()
        node.end()
    assert (tmp_path / "journal").stat().st_size < 20_000


@pytest.mark.parametrize("harm", ["removed", "moved", "emptied"])
def test_a_removed_or_changed_file_is_rewritten(tmp_path: Path, harm: str) -> None:
    path = tmp_path / "journal"
    node = Process(tmp_path)
    node.keep(retained(1))
    soon(lambda: node.journal._writer.queued_bytes == 0)
    if harm == "removed":
        path.unlink()
    elif harm == "moved":
        path.replace(tmp_path / "away")
        path.write_text("another one")
    else:
        path.write_text("")
    with capturedLogs() as logs:
        node.keep(retained(2, "com.h.b"))
        soon(lambda: node.journal._writer.failure)
        node.journal.ticked(0.0)
        node.settle()
        node.journal.ticked(1.0)
    assert [line["log_level"] for line in logs] == [LogLevel.error, LogLevel.error]
    assert all(line["sentence"].endswith("changed its journal; restart this node") for line in logs)
    assert "has written it again" in logs[1]["sentence"]
    node.end()
    later = Process(tmp_path)
    assert content(later.machine) == content(node.machine)
    later.end()


def test_the_temporary_file_of_a_killed_process_is_removed(tmp_path: Path) -> None:
    (tmp_path / "journal.new").write_bytes(HEAD + b"half")
    node = Process(tmp_path)
    assert not (tmp_path / "journal.new").exists()
    node.end()


def test_a_full_disk_is_logged_once_and_the_data_is_written_later(tmp_path: Path) -> None:
    node = Process(tmp_path)
    node.keep(retained(1))
    soon(lambda: node.journal._writer.queued_bytes == 0)
    writer = node.journal._writer
    writer._file.close()
    writer._file = open("/dev/full", "wb")  # noqa: SIM115 - the writer closes it
    with capturedLogs() as logs:
        node.keep(retained(2))
        soon(lambda: writer.failure is not None)
        node.journal._schedule._allowed_at = 5.0
        for now in (1.0, 2.0, 3.0):
            node.journal.ticked(now)
        node.keep(retained(3, "com.h.b"))
        node.journal.ticked(6.0)
        node.settle(6.0)
        node.journal.ticked(7.0)
    assert [line["log_level"] for line in logs] == [LogLevel.error, LogLevel.info]
    assert "No space left" in logs[0]["failure"]
    node.end()
    later = Process(tmp_path)
    assert content(later.machine) == content(node.machine)
    later.end()


def test_closing_writes_the_data_that_a_full_disk_missed(tmp_path: Path) -> None:
    node = Process(tmp_path)
    node.keep(retained(1))
    soon(lambda: node.journal._writer.queued_bytes == 0)
    node.journal._writer._file.close()
    node.journal._writer._file = open("/dev/full", "wb")  # noqa: SIM115 - the writer closes it
    node.keep(retained(2, "com.h.b"))
    soon(lambda: node.journal._writer.failure)
    node.end()
    later = Process(tmp_path)
    assert content(later.machine) == content(node.machine)
    later.end()


def test_an_abandoned_rewrite_leaves_nothing_in_the_next_file(tmp_path: Path) -> None:
    node = Process(tmp_path)
    node.keep(EventToStore("realm1", event(1, "com.a", data=b"x" * 3000), True, ()))
    node.journal._begin_rewrite()
    for _ in range(2):  # the snapshot's first piece, then the event
        node.journal.ticked(0.0)
    node.keep(Clear("realm1", "exact", "com.a"))
    node.rewrite()
    node.end()
    with capturedLogs() as logs:
        later = Process(tmp_path)
    assert (content(later.machine), logs) == (content(node.machine), [])
    later.end()


@pytest.mark.limit("WAITING_BYTES_MAX")
@pytest.mark.fault(14)
def test_a_hanging_disk_does_not_block_and_gets_all_data_later(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "WAITING_BYTES_MAX", 5000)
    node, released = Process(tmp_path), []
    writer = node.journal._writer

    def hang(_: bytes) -> None:
        soon(lambda: bool(released))

    writer._queue(hang, b"")
    for number in range(100):
        node.keep(retained(number, data=b"x" * 100))
    assert node.journal.state is JournalState.FAILED
    node.journal.ticked(0.0)
    released.append(True)
    node.settle()
    node.journal.ticked(RETRY_S + 1)
    node.settle()
    node.end()
    later = Process(tmp_path)
    assert content(later.machine) == content(node.machine)
    later.end()


def test_a_pause_of_the_process_is_no_hanging_disk(tmp_path: Path) -> None:
    node, released = Process(tmp_path), []
    node.settle()
    node.journal._writer._queue(lambda _: soon(lambda: bool(released)), b"")
    failures = []
    for now in (100.0, 110.0, 111.0, 112.0, 113.0, 120.0):
        node.journal.ticked(now)
        failures.append(node.journal.failure)
    released.append(True)
    node.end()
    assert failures == [None] * 4 + ["the disk does not respond"] * 2


def test_the_directory_stays_locked_while_the_disk_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a late write could end up in the next process's file."""
    monkeypatch.setattr(module, "_CLOSE_S", 0.01)
    node, released = Process(tmp_path), []
    node.journal._writer._queue(lambda _: soon(lambda: bool(released)), b"")
    node.keep(retained(1))
    with capturedLogs() as logs:
        node.end()
    assert [line["failure"] for line in logs] == ["the disk is too slow"]
    with pytest.raises(StartError, match="another process is using the directory"):
        Process(tmp_path)
    released.append(True)
    monkeypatch.undo()
    node.journal.close()
    Process(tmp_path).end()


# ---- startup errors


def test_two_processes_cannot_share_a_directory(tmp_path: Path) -> None:
    node = Process(tmp_path)
    with pytest.raises(StartError, match="another process is using the directory"):
        Process(tmp_path)
    node.end()
    Process(tmp_path).end()


@pytest.mark.parametrize(
    ("found", "message"),
    [
        (b"wampha journal 3\nsomething", "a newer release wrote it"),
        (b"my diary\n", "it is not a Wampha journal"),
    ],
)
def test_a_file_that_cannot_be_read_is_left_as_it_is(tmp_path: Path, found: bytes, message: str) -> None:
    (tmp_path / "journal").write_bytes(found)
    with pytest.raises(StartError, match=message):
        Process(tmp_path)
    assert (tmp_path / "journal").read_bytes() == found


def test_a_disk_error_does_not_pass_for_a_missing_journal(tmp_path: Path) -> None:
    first = Process(tmp_path)
    first.keep(retained(1))
    first.end()
    with failing_stat(tmp_path / "journal", errno.EIO), pytest.raises(StartError, match="Input/output error"):
        Process(tmp_path).end()
    second = Process(tmp_path)
    assert content(second.machine) == content(first.machine)
    second.end()


def test_startup_fails_if_the_writer_thread_cannot_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(Thread, "start", refuse)
    with pytest.raises(StartError, match="can't start new thread; raise this process's limit on threads"):
        Process(tmp_path)


def test_an_unusable_directory_is_named_in_the_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(StartError, match=r"node\.data_dir: cannot use the directory .*/file: "):
        Process(tmp_path / "file")


def test_files_of_the_first_format_are_read(tmp_path: Path) -> None:
    """The release that introduced the journal wrote this file. Every later release must read it."""
    shutil.copyfile(Path(__file__).parent.with_name("journal-1"), tmp_path / "journal")
    node = Process(tmp_path)
    assert [(one.publication, one.topic, one.data) for one in content(node.machine)[0]] == [
        (2, "com.h.b", b"\x01two"),
        (3, "com.h.a", b"\x01three"),
    ]
    assert [one.publication for one in content(node.machine)[1]["realm1", "prefix", "com.h."]] == [1, 2, 3]
    assert node.machine.tables.cookies.identity(b"cookie") == JOE
    node.end()


def write_example(path: Path) -> None:
    """Create a file like `journal-1`: `python -m tests.unit.ledger.disk.test_journal FILE`."""
    directory = path.with_name("example")
    node = Process(directory)
    node.keep(retained(1, data=b"\x01one"))
    node.remember(b"cookie", periods=10_000_000)
    node.rewrite()
    node.keep(retained(2, "com.h.b", data=b"\x01two"), retained(3, data=b"\x01three"))
    node.end()
    (directory / "journal").replace(path)
    shutil.rmtree(directory)


if __name__ == "__main__":
    write_example(Path(sys.argv[1]))


# ---- retained testaments


def test_retained_testaments_are_stored_as_commands_that_all_releases_read(tmp_path: Path) -> None:
    process = Process(tmp_path)
    process.keep(retained(1, "com.cleared"), retained(2, "com.replaced"))
    bequeath(process, "com.replaced", "com.new", "com.no_room")
    bequeath(process, "com.cleared", _clear=True)
    process.end()
    with (tmp_path / "journal").open("rb") as file:
        file.seek(len(HEAD))
        assert [frame.content[0] for frame in FrameReader(file)] == [1, 1, 1, 1]
    again = Process(tmp_path)
    assert content(again.machine) == content(process.machine)
    assert list(again.machine.tables.kept.archives["realm1"].retained) == ["com.new", "com.replaced"]
    again.end()


@pytest.mark.limit("_TESTAMENTS_BYTES_MAX")
def test_testaments_that_exceed_a_frame_are_stored_by_a_rewrite(tmp_path: Path) -> None:
    process = Process(tmp_path)
    bequeath(process, *["com.large"] * 170, "com.last", data=bytes(100_000))
    process.end()
    again = Process(tmp_path)
    assert not again.journal.findings.damage
    assert list(again.machine.tables.kept.archives["realm1"].retained) == ["com.large", "com.last"]
    again.end()
