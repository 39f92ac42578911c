"""One file serves this release and the last one, which has settings that are gone."""

from __future__ import annotations

import copy
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from wampha.cli.configure.check import check
from wampha.config.load import Loaded, examine
from wampha.config.reload_plan import plan_reload
from wampha.config.retired import RETIRED, Retired
from wampha.errors import ConfigError

KEY = "limits.former_bytes_max"
SWITCH = "realms.*.former_switch"
ENVIRONMENT = {"ON": "true", "OFF": "false"}
REALM = {"name": "app", "roles": [{"name": "guest", "permissions": [{"uri": "com.*", "allow": {"subscribe": True}}]}]}
PLAIN = {
    "realms": [REALM],
    "listeners": [{"endpoint": "tcp:8080:interface=127.0.0.1", "auth": {"anonymous": {"role": "guest"}}}],
    "limits": {},
}


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Retire two made-up settings, because the real list is often empty."""
    monkeypatch.setitem(RETIRED, KEY, Retired.KEY)
    monkeypatch.setitem(RETIRED, SWITCH, Retired.SWITCH)
    return tmp_path / "node.yaml"


def loaded(file: Path, stated: dict[str, Any]) -> Loaded:
    """Write and load a file with these further keys. A `*` in a key means a list's first entry."""
    data = copy.deepcopy(PLAIN)
    for key, value in stated.items():
        *steps, name = key.split(".")
        section: Any = data
        for step in steps:
            section = section[0 if step == "*" else step]
        section[name] = value
    file.write_text(json.dumps(data))
    return examine(file, ENVIRONMENT)


@pytest.mark.parametrize("value", [1000, "text", False, None, {"env": "OFF"}])
def test_no_value_of_a_key_has_an_effect(file: Path, value: object) -> None:
    assert loaded(file, {KEY: value}).settings == loaded(file, {}).settings


@pytest.mark.parametrize("value", [True, "true", "yes", {"env": "ON"}])
def test_a_switch_that_is_on_has_no_effect(file: Path, value: object) -> None:
    assert loaded(file, {SWITCH: value}).settings == loaded(file, {}).settings


@pytest.mark.parametrize("value", [False, "false", {"env": "OFF"}, None, 1])
def test_a_switch_that_is_not_on_is_refused(file: Path, value: object) -> None:
    with pytest.raises(ConfigError) as raised:
        loaded(file, {SWITCH: value})
    (line,) = str(raised.value).splitlines()
    assert line.endswith(" realms[0].former_switch: is always on now, so remove this setting")


def test_a_reload_that_removes_the_keys_changes_nothing(file: Path) -> None:
    before = loaded(file, {KEY: 1000, SWITCH: True})
    plan = plan_reload(before.settings, loaded(file, {}), standalone=True)
    assert (plan.changed, plan.restart) == ((), ())


def test_check_warns_of_each_key(file: Path) -> None:
    loaded(file, {KEY: 1000, SWITCH: True})
    result = CliRunner().invoke(check, [str(file)])
    assert result.exit_code == 0
    for key in (KEY, "realms[0].former_switch"):
        assert f"{key}: warning: has no effect any more; remove it" in result.output


@pytest.mark.parametrize(("key", "value"), [("defaults", "0.15"), ("limits.pace_moves", True)])
def test_a_key_that_has_left_the_list_is_refused(file: Path, key: str, value: object) -> None:
    with pytest.raises(ConfigError, match=f" {key}: unknown key"):
        loaded(file, {key: value})
