"""The workers of a standalone node share equal files of segments by hard links."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.unit.ledger.backups import spilled
from tests.unit.ledger.storing import Process, soon
from wampha.ledger.disk import segment_files
from wampha.ledger.disk.segment_files import CHECK_S


@pytest.mark.limit("_SHARES_MAX")
def test_a_worker_shares_the_files_of_an_earlier_run_in_steps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(segment_files, "_SHARES_MAX", 2)
    spilled(tmp_path / "first")
    shutil.copytree(tmp_path / "first", tmp_path / "second")
    worker = Process(tmp_path / "second")
    worker.journal._directory.twins = [tmp_path / "first"]
    files = worker.journal.segments
    shared = []
    for step in range(3):
        files.ticked(step * CHECK_S, may_write=True)
        worker.settle()
        soon(lambda: files.collect_results() or not files._is_checking)
        shared.append(sum(file.stat().st_nlink - 1 for file in (tmp_path / "second/segments").iterdir()))
    worker.end()
    assert shared == [0, 2, 3]
