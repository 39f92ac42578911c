"""Creating `node.run_dir`."""

from __future__ import annotations

from pathlib import Path

from wampha.node.run_dir import make_run_dir


def test_a_private_run_dir_is_created_with_its_parents(tmp_path: Path) -> None:
    directory = tmp_path / "run" / "node-0"
    make_run_dir(str(directory))
    assert directory.stat().st_mode & 0o777 == 0o700
