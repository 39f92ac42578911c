"""An older release and today's code run the same file of Crossbar.io."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.dropin.projects import PROJECTS
from tests.support.nodes import START_S, error_lines, eventually, serves, spawn
from tests.support.ports import free_ports
from tests.support.releases import ROOT, V0_10, reported_version, unpacked
from tests.support.wampclient import AnsweredError, Session
from wampha import __version__

pytestmark = [pytest.mark.integration, pytest.mark.release]


@contextmanager
def serving(folder: Path, port: int, code: Path) -> Iterator[None]:
    command = [sys.executable, "-m", "wampha", "start", "--cbdir", str(folder)]
    path = folder / "log"
    with path.open("wb") as log, spawn(command, folder, log, {"PYTHONPATH": str(code)}) as process:
        try:
            eventually(lambda: serves(port), START_S, "a session", path.read_text)
            yield
        finally:
            process.terminate()
    assert error_lines(path.read_text()) == []


def test_an_unchanged_file_keeps_its_permissions_through_an_upgrade_and_a_rollback(tmp_path: Path) -> None:
    project = PROJECTS["a role that may little"]
    (port,) = free_ports(1)
    (tmp_path / project.name).write_text(project.text(port))
    release = unpacked(V0_10, tmp_path / "release")
    for code in (release, ROOT, release):
        version = __version__ if code == ROOT else reported_version(V0_10)
        with serving(tmp_path, port, code), Session(port) as session:
            assert session.welcome["agent"] == f"wampha-{version}"
            session.subscribe("org.tide.news")
            with pytest.raises(AnsweredError, match=r"wamp\.error\.not_authorized"):
                session.subscribe("org.tide.logbook")
