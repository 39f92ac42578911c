"""A standalone node merges its workers' journals when other processes take their place (protocol rule 565)."""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.support.disk_errors import failing_stat
from tests.support.settings import settings_from
from tests.unit.ledger.backups import filled
from tests.unit.ledger.storing import (
    GENERATION,
    Process,
    Voter,
    bequeath,
    content,
    left_topics,
    move_as_former_release,
    publications,
    retained,
)
from wampha.errors import StartError
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import HEADS
from wampha.node.worker_journals import prepare_journals

VOTERS = [{"name": "a", "address": "127.0.0.1:8071"}]
CLUSTER = {"name": "c", "listen": "tcp:8071", "advertise": "127.0.0.1:8071", "voters": VOTERS}


def left_by_workers(data: Path, *counts: int, generations: tuple[int, ...] = (0, 0, 0)) -> None:
    """Write the journals of three workers, each with a cookie and that many events."""
    for number, (count, later) in enumerate(zip(counts, generations, strict=True), 1):
        directory = data / f"worker-{number}" if number > 1 else data
        voter = Voter(directory, "a", f"worker-{number}.a" if number > 1 else "a")
        voter.storage.pledge(GENERATION + later)
        voter.found(GENERATION + later)
        voter.remember(b"cookie")
        for publication in range(1, count + 1):
            voter.keep(retained(publication, f"com.h.{publication}"))
        voter.end()


def prepare(data: Path, workers: int = 1, name: str = "a", **sections: Any) -> None:
    node = {"name": name, "data_dir": str(data)}
    prepare_journals(
        settings_from({"node": node, "realms": [{"name": "realm1"}], "listeners": [], **sections}), workers
    )


def stored(data: Path) -> tuple[list[int], int]:
    """Return the publications and the number of cookies that a node with one process finds."""
    process = Process(data)
    process.end()
    return publications(process), len(content(process.machine)[3])


@pytest.mark.parametrize("counts", [(3, 2, 1), (1, 3, 2), (1, 2, 3), (3, 3, 3)])
def test_one_process_gets_the_newest_journal(tmp_path: Path, counts: tuple[int, ...]) -> None:
    left_by_workers(tmp_path, *counts)
    for directory in (tmp_path, tmp_path / "worker-2"):
        (directory / "journal.former").touch()
    prepare(tmp_path)
    assert sorted(os.listdir(tmp_path)) == ["journal", "lock"]
    assert (tmp_path / "journal").read_bytes().startswith(HEADS[1])
    assert stored(tmp_path) == ([1, 2, 3], 1)


@pytest.mark.parametrize("name", ["worker-2/voter.json", "journal.incomplete"])
def test_a_disk_error_stops_the_start(tmp_path: Path, name: str) -> None:
    left_by_workers(tmp_path, 1, 3, 1)
    with failing_stat(tmp_path / name, errno.EIO), pytest.raises(StartError, match="Input/output error"):
        prepare(tmp_path)
    prepare(tmp_path)
    assert stored(tmp_path) == ([1, 2, 3], 1)


def test_the_merged_journal_has_the_testaments_that_the_workers_have_left(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 1, 1, 1)
    voter = Voter(tmp_path / "worker-2", "a", "worker-2.a")
    voter.found(GENERATION + 1)
    bequeath(voter, "com.state")
    voter.journal.close()
    prepare(tmp_path)
    assert left_topics(tmp_path) == ["com.state"]


@pytest.mark.parametrize("workers", [1, 2])
def test_a_standalone_node_does_not_start_without_a_journal_that_it_could_not_write(
    tmp_path: Path, workers: int
) -> None:
    (tmp_path / "journal.incomplete").touch()
    with pytest.raises(StartError, match="has no journal, because the last run could not write one"):
        prepare(tmp_path, workers)
    prepare(tmp_path, workers, cluster=CLUSTER)  # a voter gets the data from the others
    (tmp_path / "worker-3").mkdir()
    (tmp_path / "worker-3/journal").touch()
    prepare(tmp_path, workers)


@pytest.mark.parametrize("workers", [1, 2])
def test_the_moved_data_of_an_earlier_release_returns_before_any_worker_starts(tmp_path: Path, workers: int) -> None:
    node = Process(tmp_path / "data")
    node.keep(retained(1))
    node.end()
    move_as_former_release(tmp_path / "data", tmp_path / "moved")
    prepare(tmp_path / "data", workers)
    assert stored(tmp_path / "data")[0] == [1]


def test_a_later_generation_beats_a_longer_journal(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 3, 1, 1, generations=(0, 1, 1))
    prepare(tmp_path)
    assert stored(tmp_path)[0] == [1]


@pytest.mark.parametrize("change", [{"name": "b"}, {"cluster": CLUSTER}])
def test_another_name_or_a_cluster_merges_them_too(tmp_path: Path, change: dict[str, Any]) -> None:
    left_by_workers(tmp_path, 1, 2, 2)
    prepare(tmp_path, 2, **change)
    assert not (tmp_path / "voter.json").exists() and stored(tmp_path)[0] == [1, 2]


def test_the_same_workers_keep_their_journals(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 1, 2, 2)
    before = {file: file.read_bytes() for file in tmp_path.rglob("journal")}
    prepare(tmp_path, 2)
    assert {file: file.read_bytes() for file in tmp_path.rglob("journal")} == before


def test_only_voting_workers_need_the_directory_in_advance(tmp_path: Path) -> None:
    prepare(tmp_path / "data")
    prepare(tmp_path / "data", 2, cluster=CLUSTER)
    assert not (tmp_path / "data").exists()
    prepare(tmp_path / "data", 2)
    assert (tmp_path / "data").stat().st_mode & 0o777 == 0o700


def test_a_standalone_journal_such_as_a_restored_one_wins(tmp_path: Path) -> None:
    data = tmp_path / "data"
    left_by_workers(data, 3, 3, 3)
    filled(tmp_path / "other", "com.h.restored")
    shutil.copy(tmp_path / "other/journal", data)
    prepare(data)
    assert stored(data)[0] == [1] and not (data / "worker-2").exists()


def test_a_lost_first_journal_is_replaced(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 2, 2, 1)
    (tmp_path / "journal").unlink()
    prepare(tmp_path)
    assert stored(tmp_path)[0] == [1, 2]


def test_a_damaged_journal_loses_and_is_kept(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 1, 3, 3)
    journal = tmp_path / "worker-2/journal"
    journal.write_bytes(damaged := journal.read_bytes().replace(b"com.h.2", b"com.h.9"))
    (tmp_path / "journal.damaged-worker-2").write_bytes(b"earlier")
    prepare(tmp_path)
    assert [file.read_bytes() for file in sorted(tmp_path.glob("journal.damaged*"))] == [b"earlier", damaged]
    assert stored(tmp_path) == ([1, 2, 3], 1)


def test_an_incomplete_journal_loses_a_tie_because_it_may_lack_a_logout(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 2, 2, 1)
    (tmp_path / "journal.incomplete").touch()
    prepare(tmp_path)
    assert not (tmp_path / "journal.incomplete").exists() and stored(tmp_path) == ([1, 2], 1)


@pytest.mark.parametrize(("owner", "step"), [(DataDirectory, "sync"), (DataDirectory, "remove"), (shutil, "rmtree")])
def test_the_next_start_completes_a_failed_merge(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: object, step: str
) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    left_by_workers(tmp_path, 1, 2, 3)
    with monkeypatch.context() as patch:
        patch.setattr(owner, step, fail)
        with pytest.raises(StartError, match=r"cannot merge .*: No space left"):
            prepare(tmp_path)
    prepare(tmp_path)
    assert stored(tmp_path) == ([1, 2, 3], 1) and not list(tmp_path.glob("worker-*/journal"))


def test_the_journal_of_a_running_worker_stays(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 1, 2, 2)
    running = Voter(tmp_path / "worker-3", "a", "worker-3.a")
    with pytest.raises(StartError, match="another process is using"):
        prepare(tmp_path)
    running.journal.close()
    prepare(tmp_path)
    assert stored(tmp_path)[0] == [1, 2]


def test_a_journal_of_a_later_release_stops_the_merge(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 1, 1, 1)
    (tmp_path / "worker-2/journal").write_bytes(b"wampha journal 9\n")
    with pytest.raises(StartError, match="a newer release wrote it"):
        prepare(tmp_path)
    assert (tmp_path / "worker-2/journal").exists()


def test_only_a_workers_own_files_are_deleted(tmp_path: Path) -> None:
    left_by_workers(tmp_path, 1, 2, 2)
    (tmp_path / "worker-2/main.py").touch()
    prepare(tmp_path)
    assert sorted(os.listdir(tmp_path / "worker-2")) == [".gitignore", "lock", "main.py"]
    assert not (tmp_path / "worker-3").exists()


def test_another_nodes_directory_is_not_taken_for_a_workers(tmp_path: Path) -> None:
    filled(tmp_path / "worker-2")
    voter = Voter(tmp_path / "worker-3", "blue", "worker-3")
    voter.storage.pledge(GENERATION)
    voter.found()
    voter.end()
    before = sorted(tmp_path.rglob("*"))
    prepare(tmp_path)
    assert sorted(tmp_path.rglob("*")) == before
