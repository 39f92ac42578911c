"""Deleted data leaves the journal, also after a crash, and at a limited rate."""

from __future__ import annotations

from pathlib import Path

from tests.unit.ledger.storing import NOW_MS, Process, retained
from wampha.limits import MIB
from wampha.state.commands import Erase


def erased(directory: Path) -> Process:
    """Return a process that has stored and deleted a secret, but not rewritten its journal yet."""
    process = Process(directory)
    process.keep(retained(1, data=b"secret"))
    process.execute(Erase(process.incarnation, "realm1", "", "", NOW_MS))
    process.settle()
    (directory / "journal.former").write_bytes(b"secret")
    return process


def secret_files(process: Process, now: float) -> list[str]:
    process.journal.ticked(now)
    process.settle(now)
    return sorted(path.name for path in process.journal.path.parent.iterdir() if b"secret" in path.read_bytes())


def test_a_deletion_is_finished_after_a_restart_and_only_once(tmp_path: Path) -> None:
    erased(tmp_path).end()
    assert b"secret" in (tmp_path / "journal").read_bytes()
    process = Process(tmp_path)
    assert not list(process.machine.tables.kept.realms()) and not process.journal.status()["erased"]
    assert secret_files(process, 0.0) == []
    assert process.journal.status()["erased"] == process.machine.tables.kept.erased != 0
    process.end()
    (tmp_path / "journal.former").write_bytes(b"a later secret")
    process = Process(tmp_path)
    assert secret_files(process, 0.0) == ["journal.former"]
    process.end()


def test_the_rewrites_for_deletions_have_a_limited_rate(tmp_path: Path) -> None:
    process = erased(tmp_path)
    assert secret_files(process, 0.0) == []
    process.keep(retained(2, data=b"secret"))
    process.execute(Erase(process.incarnation, "realm1", "", "", NOW_MS))
    process.settle()
    assert secret_files(process, 0.5) == ["journal"]
    assert secret_files(process, 1.5) == []
    process.end()


def test_a_larger_journal_waits_longer_for_the_next_rewrite(tmp_path: Path) -> None:
    process = erased(tmp_path)
    process.journal._writer.snapshot_bytes = 8 * MIB
    assert secret_files(process, 0.0) == []
    process.keep(retained(2, data=b"secret"))
    process.execute(Erase(process.incarnation, "realm1", "", "", NOW_MS))
    process.settle()
    assert (secret_files(process, 2.9), secret_files(process, 3.0)) == (["journal"], [])
    process.end()
