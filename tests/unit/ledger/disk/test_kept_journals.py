"""Journals that a node sets aside get unique names, and are never overwritten."""

from __future__ import annotations

from pathlib import Path

from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.kept_journals import keep_damaged, keep_unused, kept_journals


def replace_journal(path: Path, content: bytes) -> None:
    (path / "journal.new").write_bytes(content)
    (path / "journal.new").replace(path / "journal")


def test_a_kept_journal_is_never_overwritten_and_kept_only_once(tmp_path: Path) -> None:
    directory, names = DataDirectory(tmp_path), []
    (tmp_path / "journal.former").touch()
    for content in (b"one", b"one", b"two", b"one"):
        replace_journal(tmp_path, content)
        names.append((keep_unused(directory, 7), keep_damaged(directory)))
    first, second = ("journal.unused-7", "journal.damaged"), ("journal.unused-7-2", "journal.damaged-2")
    assert names == [first, first, second, first]
    assert [(tmp_path / name).read_bytes() for name in (*first, *second)] == [b"one", b"one", b"two", b"two"]
    assert kept_journals(directory) == sorted([*first, *second, "journal.former"])
