"""The pytest fixture, which both the router and the Python client ship."""

from __future__ import annotations

import subprocess
import sys
import venv
from pathlib import Path
from typing import Final

import pytest

from tests.support.commands import environment
from tests.support.releases import ROOT

CLIENT: Final = ROOT / "clients/python/src/wampha_client"
TEST: Final = """
def test_it(wampha):
    assert len(wampha.urls) == 1
"""


def run_pytest(project: Path, *packages: str, path: str = "") -> str:
    """Run a test with the packages' fixtures, on a Python that has no command `wampha` beside it. Return the output."""
    venv.create(project / "env", symlinks=True)
    (libraries,) = project.glob("env/lib/*/site-packages")
    (libraries / "pytest.pth").write_text(str(Path(pytest.__file__).parents[1]))
    for package in packages:
        (libraries / f"{package}.pth").write_text(str(CLIENT.parent if package == CLIENT.name else ROOT))
    options = " ".join(f"-p {package}.testing.fixtures" for package in packages)
    (project / "pytest.ini").write_text(f"[pytest]\naddopts = {options}\nwampha_dev = --nodes 1\n")
    (project / "test_it.py").write_text(TEST)
    command = [str(project / "env/bin/python"), "-m", "pytest"]
    variables = environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PATH=path, PYTHONPATH="")
    done = subprocess.run(command, cwd=project, env=variables, capture_output=True, text=True, timeout=240, check=False)
    return done.stdout + done.stderr


def test_both_packages_have_the_same_files() -> None:
    def files(package: Path) -> dict[str, str]:
        return {file.name: file.read_text() for file in package.glob("testing/*.py")}

    assert files(CLIENT) == files(ROOT / "wampha"), f"copy wampha/testing to {CLIENT}"


def test_the_routers_fixture_needs_neither_the_client_nor_the_path(tmp_path: Path) -> None:
    assert "1 passed" in run_pytest(tmp_path, "wampha")


def test_both_fixtures_load_together_and_the_clients_finds_the_router_on_the_path(tmp_path: Path) -> None:
    assert "1 passed" in run_pytest(tmp_path, "wampha", "wampha_client", path=str(Path(sys.executable).parent))


def test_a_missing_router_gives_one_line(tmp_path: Path) -> None:
    output = run_pytest(tmp_path, "wampha_client")
    (line,) = output.partition("ERROR at setup")[2].partition("\n=")[0].splitlines()[1:]
    assert line.startswith("Cannot find the command `wampha`. Install the router")
