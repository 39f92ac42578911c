"""Another version of Twisted or Autobahn gets one clear line, and stops a node only if it cannot work."""

from __future__ import annotations

import json
from importlib import metadata
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.support.locks import LOCKS, locked
from tests.support.nodes import client_settings
from wampha.cli import main
from wampha.node.libraries import TESTED, explain_incompatibility, version_warnings


def install(monkeypatch: pytest.MonkeyPatch, **versions: str) -> None:
    real = metadata.version
    monkeypatch.setattr(metadata, "version", lambda name: versions.get(name) or real(name))


def test_the_tested_versions_are_the_pinned_ones() -> None:
    assert TESTED.items() <= locked(LOCKS[0]).items()
    assert version_warnings() == []


@pytest.mark.parametrize(
    ("name", "version", "paths", "status"),
    [
        ("autobahn", "24.4.2", True, 0),
        ("twisted", "27.1.0rc1", True, 0),
        ("twisted", "25.5.0", True, 0),
        ("twisted", "24.11.0", False, 0),
        ("twisted", "24.11.0", True, 1),
        ("twisted", "22.10.0", False, 1),
    ],
)
def test_check_names_the_installed_and_the_needed_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, name: str, version: str, paths: bool, status: int
) -> None:
    settings = client_settings(8080)
    settings["listeners"][0]["paths"] = [{"path": "/a", "type": "json", "value": 1}] if paths else []
    (tmp_path / "a.yaml").write_text(json.dumps(settings))
    install(monkeypatch, **{name: version})
    done = CliRunner().invoke(main, ["check", str(tmp_path / "a.yaml")])
    (line,) = (line for line in done.output.splitlines() if f"{name} {version} is installed" in line)
    assert done.exit_code == status and f"pip install {name}=={TESTED[name]}" in line


def test_a_failure_is_blamed_on_a_library_only_if_its_version_differs(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(TypeError), explain_incompatibility():
        raise TypeError("a bug")
    install(monkeypatch, autobahn="20.12.3")
    with pytest.raises(SystemExit, match=r"no CBORSerializer.*autobahn 20\.12\.3"), explain_incompatibility():
        raise AttributeError("no CBORSerializer")
