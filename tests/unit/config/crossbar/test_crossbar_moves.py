"""The conversion warns about each guest and component that a cluster may move to another node."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner

from tests.unit.config.conversion import WEB, node, run
from wampha.cli import main

GUEST: Final = {"type": "guest", "id": "coordinator", "executable": "sh"}
CLASS: Final = {"type": "class", "id": "backend", "classname": "app.Backend", "realm": "realm1"}


def written(folder: Path, *components: dict[str, Any]) -> Path:
    data = node(WEB, components=list(components))
    data["workers"] += [GUEST, {**GUEST, "id": "unused", "options": {"disabled": True}}]
    file = folder / "config.json"
    file.write_text(json.dumps(data))
    return file


@pytest.mark.parametrize(("classname", "exit_code"), [("app.Backend", 0), ("crossbar.unknown.Backend", 2)])
def test_each_gets_a_warning_that_changes_no_exit_code(tmp_path: Path, classname: str, exit_code: int) -> None:
    result = run(written(tmp_path, CLASS | {"classname": classname}))
    assert result.exit_code == exit_code, result.output
    for text in (result.stderr, result.stdout):
        warned = re.findall(r'warning: (\S+): in a cluster, "(\w+)" can move', text)
        assert warned == [("workers[0].components[0]", "backend"), ("workers[1]", "coordinator")]


def test_a_standalone_node_gets_no_warning(tmp_path: Path) -> None:
    result = CliRunner().invoke(main, ["check", str(written(tmp_path))])
    assert result.exit_code == 0, result.output
    assert "can move" not in result.output
