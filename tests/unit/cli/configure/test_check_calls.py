"""`wampha check` names the lines that keep an earlier release's rules for calls, until the file has chosen."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.support.nodes import ALL_RIGHTS, REALM, client_settings
from wampha.cli.configure.check import check

KEYS = ("session_calls_max", "rest_after_errors", "calls_bytes_max", "authorizer_parallel")
QUEUE = {"call_queue_max": 10}
AUTHORIZED = {"authorizer": "app.authorize"}


def checked(directory: Path, realm: Any, role: Any, limits: Any) -> Result:
    realms = [{"name": REALM, "roles": [ALL_RIGHTS | role], **realm}]
    file = directory / "a.yaml"
    file.write_text(json.dumps(client_settings(8080) | {"realms": realms, "limits": limits}))
    return CliRunner().invoke(check, [str(file)])


@pytest.mark.parametrize(
    ("realm", "role", "limits", "named"),
    [
        ({}, {}, {}, ()),
        ({"procedures": [{"uri": "api.*"}]}, {}, {"calls_bytes_max": 2**24}, ()),
        (QUEUE, AUTHORIZED, {}, KEYS),
        ({"procedures": [{"uri": "api.*"}]}, {}, {}, ("calls_bytes_max",)),
        ({}, AUTHORIZED | {"authorizer_parallel": False}, {}, ()),
        (QUEUE | {"rest_after_errors": []}, {"limits": {"session_calls_max": 5}}, {"calls_bytes_max": None}, ()),
    ],
)
def test_check_names_the_open_choices(tmp_path: Path, realm: Any, role: Any, limits: Any, named: Any) -> None:
    result = checked(tmp_path, realm, role, limits)
    assert result.exit_code == 0, result.output
    assert tuple(key for key in KEYS if key in result.output) == named


def test_a_listed_error_must_be_a_uri(tmp_path: Path) -> None:
    result = checked(tmp_path, {"rest_after_errors": ["*", "no database"]}, {}, {})
    assert result.exit_code == 1
    assert "rest_after_errors[1]: 'no database' is not a valid URI" in result.output
