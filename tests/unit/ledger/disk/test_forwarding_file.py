"""A start recovers the data that an earlier release had in a moved directory when it crashed (protocol rule 448)."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.support.disk_errors import failing_stat
from tests.unit.ledger.storing import Process, move_as_former_release, publications, retained
from wampha.errors import StartError
from wampha.ledger.disk import data_directory, forwarding_file
from wampha.ledger.disk.forwarding_file import recover_moved_data


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Return a configured path whose data is in `tmp_path / "moved"`."""
    data = tmp_path / "data"
    node = Process(data)
    node.keep(retained(1))
    node.end()
    move_as_former_release(data, tmp_path / "moved")
    return data


def stored_after_start(data: Path) -> list[int]:
    recover_moved_data(data)
    node = Process(data)
    node.end()
    return publications(node)


def test_a_start_copies_the_nodes_own_files_to_the_configured_path(data: Path, tmp_path: Path) -> None:
    own = ("a.voters", "decoy.key", "journal.unused-3", "lineage.json", "restored", "voter.json")
    for name in (*own, "notes.txt"):
        (tmp_path / "moved" / name).write_text(name)
    os.utime(tmp_path / "moved/lock", (1000, 1000))
    recover_moved_data(data)
    assert [(data / name).read_text() for name in own] == list(own)
    assert (data / "journal").read_bytes() == (tmp_path / "moved/journal").read_bytes()
    assert (data / "lock").stat().st_mtime == 1000
    assert not (data / "notes.txt").exists() and not list(tmp_path.rglob("*.wampha-*"))


@pytest.mark.parametrize("name", ["data/journal", "moved/.wampha-forwarded"])
def test_a_disk_error_decides_nothing(data: Path, tmp_path: Path, name: str) -> None:
    with failing_stat(tmp_path / name, errno.EIO), pytest.raises(OSError, match="Input/output error"):
        recover_moved_data(data)
    assert stored_after_start(data) == [1]


def test_a_failed_copy_stops_the_start_and_is_repeated(data: Path) -> None:
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(data_directory, "sync_data", Mock(side_effect=OSError(errno.ENOSPC, "No space left")))
        with pytest.raises(StartError, match="No space left; free some space, or set node"):
            recover_moved_data(data)
    assert stored_after_start(data) == [1]


def test_the_directory_of_a_running_node_is_not_copied(data: Path, tmp_path: Path) -> None:
    running = Process(tmp_path / "moved")
    with pytest.raises(StartError, match="another process is using"):
        recover_moved_data(data)
    running.end()


@pytest.mark.parametrize("change", ["move back", "move on", "configure the new place", "restore"])
def test_a_start_names_moved_data_that_it_does_not_use(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    place = tmp_path / "moved"
    if change == "move back":
        place.rename(data)
    elif change == "move on":
        place.rename(tmp_path / "elsewhere")
    elif change == "restore":
        Process(data).end()
    else:
        assert stored_after_start(place) == [1]
    monkeypatch.setattr(forwarding_file, "_log", log := Mock())
    assert stored_after_start(data) == ([1] if change == "move back" else [])
    assert [call.kwargs["place"] for call in log.warn.mock_calls] == ([] if change == "move back" else [place])
    assert forwarding_file.read(data) is None


@pytest.mark.parametrize("content", [b"", b"/torn", b"relative\n", b"/a\0b\n", b"/" * 5000 + b"\n"], ids=len)
def test_a_damaged_forwarding_file_is_ignored(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "data.wampha-moved").write_bytes(b"wampha moved 1\n" + content)
    assert forwarding_file.read(tmp_path / "data") is None


@pytest.mark.parametrize("name", ["app/data.wampha-moved", "app%2Fdata.wampha-moved"])
def test_a_forwarding_file_of_format_1_is_read_and_a_later_one_is_not(tmp_path: Path, name: str) -> None:
    (tmp_path / "app").mkdir()
    file = tmp_path / name
    file.write_bytes(b"wampha moved 1\n/srv/new\n")
    assert forwarding_file.read(tmp_path / "app/data") == (file, Path("/srv/new"))
    file.write_bytes(b"wampha moved 2\n/srv/new\n")
    assert forwarding_file.read(tmp_path / "app/data") is None


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_the_forwarding_file_of_another_user_is_ignored(data: Path) -> None:
    found = forwarding_file.read(data)
    assert found
    os.chown(found.path, 1234, -1)
    assert forwarding_file.read(data) is None
