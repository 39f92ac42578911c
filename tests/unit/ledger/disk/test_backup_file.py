"""A backup holds the data of one moment, and no cut or change of it goes unnoticed."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.unit.ledger.backups import SAMPLES, Disk, backup_of, filled, origin, publications_in, read, spilled
from tests.unit.ledger.storing import NOW_MS, Process, retained
from wampha.errors import StartError
from wampha.ledger.disk import backup_file
from wampha.ledger.disk.backup_file import TrailerCheck, backup_parts
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE, HEADS
from wampha.ledger.disk.restore import RESTORED, restore
from wampha.ledger.disk.stored_file import UnusableFileError
from wampha.state.commands import Clear
from wampha.state.tables import Tables


def events(tables: Tables) -> dict[str, Any]:
    return {
        realm: (dict(archive.retained), {key: list(each.events) for key, each in archive.histories.items()})
        for realm, archive in tables.kept.archives.items()
    }


def is_refused(content: bytes) -> bool:
    try:
        return read(content).fault is not None
    except UnusableFileError:
        return True


def test_a_backup_has_the_events_and_its_origin_but_no_cookie(tmp_path: Path) -> None:
    process = filled(tmp_path)
    content = backup_of(process)
    stored = read(content)
    assert (stored.fault, stored.origin, stored.size_bytes) == (None, origin(process.index), len(content))
    assert events(stored.data.tables) == events(process.machine.tables)
    assert b"secret cookie" not in content and len(process.machine.tables.cookies) == 1


def test_changes_during_a_backup_are_left_out(tmp_path: Path) -> None:
    process = Process(tmp_path)
    process.keep(retained(1, "com.h.a"), retained(2, "com.h.b"))
    before, parts = events(process.machine.tables), backup_parts(process.machine.tables, origin(process.index))
    process.keep(Clear("realm1", "exact", "com.h.a"), retained(3, "com.h.b"), retained(4, "com.h.c"))
    process.end()
    assert events(read(b"".join(parts)).data.tables) == before


@pytest.mark.slow
@pytest.mark.parametrize("fill", [filled, spilled])
def test_every_cut_changed_byte_and_addition_is_noticed(tmp_path: Path, fill: Callable[[Path], Process]) -> None:
    content = backup_of(fill(tmp_path), disk=Disk(tmp_path))
    for at in range(len(content)):
        assert is_refused(content[:at]), at
        assert is_refused(content[:at] + content[at + 1 :]), at
        assert is_refused(content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]), at
    assert is_refused(content + b"\n") and is_refused(content + content)


@pytest.mark.parametrize("size", [1, 7, 58, 59, 1000])
def test_the_trailer_is_checked_in_parts_of_any_size(tmp_path: Path, size: int) -> None:
    content, check = backup_of(filled(tmp_path)), TrailerCheck()
    for at in range(0, len(content), size):
        assert check.fault()
        check.add(content[at : at + size])
    assert check.fault() is None


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "it is empty"),
        (b"wampha back", "cut after 11 bytes"),
        (b"wampha backup 3\n{}", "a backup of format 3, which this release cannot read; use the release that wrote"),
        (b"wampha journal 17\n", "a journal of format 17"),
        (b"wampha backup 1\r\n{}", "changed its line ends"),
        (b"\x1f\x8b\x08" + bytes(100), "neither a Wampha backup nor a journal"),
    ],
)
def test_an_unusable_file_gets_its_cause(content: bytes, message: str) -> None:
    with pytest.raises(UnusableFileError, match=message):
        read(content)


@pytest.mark.parametrize("number", backup_file.HEADS)
def test_each_format_has_a_whole_sample(number: int) -> None:
    stored = read((SAMPLES / f"format-{number}.backup").read_bytes())
    assert (stored.fault, stored.file_format, stored.origin and stored.origin.cluster) == (None, number, "test")


def test_the_sample_of_format_1_has_its_events() -> None:
    archive = read((SAMPLES / "format-1.backup").read_bytes()).data.tables.kept.archives["realm1"]
    assert {topic: each[-1].event.data for topic, each in archive.retained.items()} == {
        "history.a": b'["one"]',
        "history.b": b'["two"]',
    }
    assert [len(history.events) for history in archive.histories.values()] == [2]


def test_the_sample_of_format_2_has_the_events_of_its_segments() -> None:
    """Its first segment was dropped during the backup."""
    assert publications_in((SAMPLES / "format-2.backup").read_bytes()) == [3, 5, 6, 7]


def test_a_journal_is_read_with_its_cookies_and_faults(tmp_path: Path) -> None:
    process = filled(tmp_path)
    content = (tmp_path / FILE).read_bytes()
    stored = read(content)
    assert (stored.fault, stored.origin, len(stored.data.tables.cookies)) == (None, None, 1)
    assert (
        stored.data.tables.kept.archives["realm1"].retained.keys() == events(process.machine.tables)["realm1"][0].keys()
    )
    assert "last record is incomplete" in str(read(content[:-1]).fault)
    assert "damaged after byte" in str(read(content.replace(b"com.h.a", b"com.h.x")).fault)
    assert "inside its snapshot" in str(read(HEADS[2]).fault)


def test_a_journal_that_was_cut_between_two_records_looks_whole(tmp_path: Path) -> None:
    filled(tmp_path, "com.h.a")
    first = (tmp_path / FILE).read_bytes()
    filled(tmp_path, "com.h.b")
    assert (tmp_path / FILE).read_bytes().startswith(first) and read(first).fault is None


def test_a_node_names_the_command_if_its_journal_is_a_backup(tmp_path: Path) -> None:
    content = backup_of(filled(tmp_path))
    (tmp_path / FILE).write_bytes(content)
    with pytest.raises(StartError, match=r"is a backup, not a journal; .* `wampha restore FILE"):
        Process(tmp_path)
    assert (tmp_path / FILE).read_bytes() == content


class Crash(BaseException):
    pass


class CrashingDirectory(DataDirectory):
    """A directory whose process dies before its n-th change."""

    steps_left = 0

    def _step(self) -> None:
        self.steps_left -= 1
        if self.steps_left < 0:
            raise Crash

    def sync(self, file: Any) -> None:
        self._step()

    def sync_names(self) -> None:
        self._step()

    def rename(self, name: str, new_name: str) -> None:
        self._step()
        super().rename(name, new_name)

    def remove(self, name: str) -> None:
        self._step()
        super().remove(name)


def test_a_crash_during_a_restore_loses_no_journal_and_never_marks_the_previous_one(tmp_path: Path) -> None:
    data = read(backup_of(filled(tmp_path / "source", "com.h.saved"))).data
    for steps in range(100):
        path = tmp_path / str(steps)
        filled(path, "com.h.previous")
        previous, directory = (path / FILE).read_bytes(), CrashingDirectory(path)
        directory.steps_left = steps
        try:
            restore(directory, data, NOW_MS)
        except Crash:
            is_replaced = events(read((path / FILE).read_bytes()).data.tables) == events(data.tables)
            assert is_replaced or ((path / FILE).read_bytes() == previous and not (path / RESTORED).exists())
            restore(DataDirectory(path), data, NOW_MS)  # the operator repeats the command
        assert (path / "journal.unused-0").read_bytes() == previous
        assert (path / RESTORED).read_text() == f'{{"time_ms":{NOW_MS}}}\n' and not list(path.glob("*.new"))
        if directory.steps_left >= 0:
            return
    pytest.fail("the restore never ended")
