"""`wampha dev` shortens a client's warning only if starting nodes are its whole cause."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from wampha.cli.launch import child, dev
from wampha.config.local_cluster import LocalCluster


@pytest.mark.parametrize(
    ("commands", "failures", "is_shortened"),
    [
        (["restart"], "{0}: [Errno 111] Connect call failed; {1}: [Errno 111] Connection refused", True),
        (["restart"], "{1}: Connection was refused by other side", True),
        (["restart"], "{0}: ECONNREFUSED; {1}: self-signed certificate", False),
        (["restart"], "{0}: ECONNREFUSED; ws://elsewhere/ws: ECONNREFUSED", False),
        (["kill node2", "start"], "{1}: ECONNREFUSED", True),
        (["kill node2", "start"], "{0}: ECONNREFUSED", False),
        (["pause node2", "start"], "{1}: ECONNREFUSED", False),
    ],
)
def test_a_warning_during_a_start(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], commands: list[str], failures: str, is_shortened: bool
) -> None:
    def warn(_seconds: float) -> None:
        reasons = failures.format(*os.environ["WAMPHA_URLS"].split(","))
        (tmp_path / "app1.log").write_text(f"WARNING: The Wampha client cannot connect, and keeps trying. {reasons}\n")

    with (
        closing(LocalCluster(None, tmp_path, count=2, isolated=True, timeout_s=1)) as files,
        patch.dict(os.environ),
        patch.object(child.subprocess, "Popen", return_value=Mock(poll=lambda: None)),
        patch.object(child, "signal_group"),
        patch.object(child, "has_members", return_value=False),
        patch.object(dev, "time", Mock(sleep=warn, monotonic=lambda: 0)),
        patch.object(dev.Console, "_unready", side_effect=[[], ["node2"], []]),  # only the second start waits
        patch.object(dev.Console, "_input", return_value=commands),
    ):
        dev.Console(files, tmp_path, as_json=False, isolated=True).run([["backend"]])
    short = "cannot connect yet, because the nodes are starting\n"
    expected = short if is_shortened else (tmp_path / "app1.log").read_text()
    assert capsys.readouterr().err == f"app1: {expected}"
