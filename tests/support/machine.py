"""A pretended machine in a test's directory, for the code that chooses a node's default directories."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from wampha.config import directories as default_directories
from wampha.system import directories

AUTH = {"anonymous": {"role": "guest"}}
REALM = {"name": "app", "roles": [{"name": "guest"}]}


def listener(endpoint: str, **more: Any) -> dict[str, Any]:
    return {"endpoint": endpoint, "auth": AUTH, **more}


class Machine:
    """All below `root` counts as a lasting disk, except for `root / "tmp"`.

    The user's home is `root / "h"`. The system's directories are `root / "etc"` and `root / "var"`.
    """

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root = root
        self.state = root / "h/.local/state/wampha"
        self.read_only: set[Path] = set()  # also for root
        self.file_systems: dict[Path, list[str]] = {}  # mount point -> its types
        (root / "h").mkdir()
        for name in ("XDG_STATE_HOME", "STATE_DIRECTORY", "PWD"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("HOME", str(root / "h"))
        monkeypatch.setenv("TMPDIR", str(root / "tmp"))
        monkeypatch.setattr(directories, "_TEMPORARY_DIRECTORIES", ())
        monkeypatch.setattr(directories, "_mounted_file_systems", lambda: self.file_systems)
        monkeypatch.setattr(default_directories, "_SYSTEM_DIRECTORY", root / "etc")
        monkeypatch.setattr(default_directories, "_SYSTEM_DATA", root / "var")
        access = os.access

        def limited_access(path: Path, mode: int, **options: Any) -> bool:
            is_read_only = any(Path(path).is_relative_to(each) for each in self.read_only)
            return access(path, mode, **options) and not (mode & os.W_OK and is_read_only)

        monkeypatch.setattr(os, "access", limited_access)

    def file(self, path: str = "app/c.yaml", **sections: Any) -> Path:
        """Write a configuration without stores, unless `sections` adds some."""
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps({"realms": [REALM], "listeners": [listener("tcp:8080")], **sections}))
        return file


@contextmanager
def pretended_machine(monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    with TemporaryDirectory(prefix="", dir="/tmp") as root:  # short enough for a socket in the state directory
        yield Machine(Path(root).resolve(), monkeypatch)
