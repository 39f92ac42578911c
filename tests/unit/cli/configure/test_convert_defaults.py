"""Both converters suggest the recommended defaults, and leave the choice to the user."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.unit.config.conversion import WEB, node
from wampha.cli.configure.convert import convert
from wampha.config.load import load
from wampha.config.profiles import RECOMMENDED

SOURCES = {"crossbar-config": json.dumps(node(WEB)), "mosquitto-config": "listener 1883\nallow_anonymous true\n"}


@pytest.mark.parametrize("command", SOURCES)
def test_the_defaults_apply_once_their_line_is_uncommented(tmp_path: Path, command: str) -> None:
    source = tmp_path / "config.json"
    source.write_text(SOURCES[command])
    result = CliRunner().invoke(convert, [command, str(source)])
    line = f'defaults: "{RECOMMENDED}"'
    assert result.exit_code == 0 and line in result.stderr
    target = tmp_path / "config.yaml"
    target.write_text(result.stdout)
    assert not load(target).limits.trust_survivors
    target.write_text(result.stdout.replace(f"# {line}", line))
    assert load(target).limits.trust_survivors
