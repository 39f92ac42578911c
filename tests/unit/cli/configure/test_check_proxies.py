"""`wampha check` notes a `busy_timeout_s` that `trusted_proxies` cancels, and names the line that helps."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest
import yaml
from click.testing import CliRunner

from tests.support.nodes import client_settings
from tests.unit.config import conversion
from wampha.cli.configure.check import check

PROXIED: Final = {"trusted_proxies": {"addresses": ["10.1.0.0/24"], "header": "proxy-protocol"}}
BUSY: Final = {"limits": {"busy_timeout_s": 600}}
PATH: Final = {"path": "/ws", "type": "websocket"}


def notes(folder: Path, settings: dict[str, Any]) -> list[str]:
    file = folder / "checked.json"
    file.write_text(json.dumps(settings))
    result = CliRunner().invoke(check, [str(file)])
    assert result.exit_code == 0, result.output
    return [line for line in result.output.splitlines() if "cancels busy_timeout_s" in line]


@pytest.mark.parametrize(
    ("sections", "listener", "places"),
    [
        ({}, PROXIED, []),
        (BUSY, {}, []),
        (BUSY, PROXIED, ["listener"]),
        ({}, PROXIED | BUSY, ["listener"]),
        (BUSY, {**PROXIED, "limits": {"busy_timeout_s": 0}}, []),
        (BUSY, {**PROXIED, "limits": {"ping_timeout_s": 600}}, []),
        (BUSY, {**PROXIED, "limits": {"ping_timeout_s": 600}, "paths": [PATH]}, []),
        (BUSY, {**PROXIED, "protocols": ["mqtt"], "mqtt": {"realm": "realm1"}}, []),
        (BUSY, {**PROXIED, "paths": [PATH]}, ["listener"]),
        ({}, {**PROXIED, "paths": [PATH | BUSY, PATH | {"path": "/other"}]}, ["path /ws"]),
        (BUSY, {**PROXIED, "paths": [{**PATH, "limits": {"ping_timeout_s": 5}}]}, ["listener", "path /ws"]),
    ],
)
def test_the_note_names_each_place_that_needs_the_line(
    tmp_path: Path, sections: dict[str, Any], listener: dict[str, Any], places: list[str]
) -> None:
    settings = client_settings(8080) | sections
    settings["listeners"] = [settings["listeners"][0] | listener]
    found = "\n".join(notes(tmp_path, settings))
    assert re.findall(r" on (listener|path \S+)", found) == places
    assert found.count("{ping_timeout_s: 600}") == len(places)


@pytest.mark.limit("_PING_TIMEOUT_MAX_S")
def test_the_named_line_is_valid_in_a_converted_file_and_removes_the_note(tmp_path: Path) -> None:
    settings, _ = conversion.converted(tmp_path, conversion.node(conversion.WEB))
    listener = settings["listeners"][0]
    listener |= PROXIED
    (note,) = notes(tmp_path, settings)
    assert "after 30 s" in note
    listener["limits"] |= yaml.safe_load(note.split("`")[1])["limits"]
    assert listener["limits"] == {"busy_timeout_s": 86_400, "ping_timeout_s": 3600}
    assert notes(tmp_path, settings) == []


def test_a_crossbar_file_must_be_converted_first(tmp_path: Path) -> None:
    endpoint = {"type": "twisted", "server_string": "haproxy:tcp:8080"}
    (note,) = notes(tmp_path, conversion.node({**conversion.WEB, "endpoint": endpoint}))
    output = CliRunner().invoke(check, [str(tmp_path / "checked.json")]).output
    assert output.index("first convert the file") < output.index(note)
