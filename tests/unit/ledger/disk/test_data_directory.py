"""The data directory on file systems that cannot sync a directory, or have no hard links."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
from twisted.logger import capturedLogs, formatEvent

from wampha.ledger.disk import data_directory
from wampha.ledger.disk.data_directory import DataDirectory


@pytest.mark.parametrize("code", [errno.EINVAL, errno.ENOTSUP])
def test_an_unsupported_sync_gets_one_warning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(code, os.strerror(code))))
    directory = DataDirectory(tmp_path)
    with capturedLogs() as logged:
        directory.sync_names()
        directory.sync_names()
    (warning,) = map(formatEvent, logged)
    assert "cannot sync a directory" in warning


def test_a_failed_sync_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.EIO, "Input/output error")))
    with pytest.raises(OSError, match="Input/output"):
        DataDirectory(tmp_path).sync_names()


def test_without_hard_links_a_file_is_kept_as_a_whole_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EPERM, "Operation not permitted")))
    (tmp_path / "journal").write_bytes(b"events")
    directory = DataDirectory(tmp_path)
    directory.keep("journal", "kept")
    assert ((tmp_path / "kept").read_bytes(), (tmp_path / "kept").stat().st_mode & 0o777) == (b"events", 0o600)
    monkeypatch.setattr(os, "fdatasync", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device")))
    with pytest.raises(OSError, match="No space"):
        directory.keep("journal", "partial")
    assert not directory.exists("partial")


def test_a_sync_covers_the_buffered_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced_sizes = []
    monkeypatch.setattr(data_directory, "sync_data", lambda file: synced_sizes.append(os.fstat(file).st_size))
    directory = DataDirectory(tmp_path)
    with directory.open("journal.new", "wb") as file:
        file.write(b"x" * 1000)
        directory.sync(file)
    assert synced_sizes == [1000]
