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

SWITCHES = [key for key, retired in RETIRED.items() if retired is Retired.SWITCH]
ENVIRONMENT = {"ON": "true", "OFF": "false", "RELEASE": "0.15"}
REALM = {"name": "app", "roles": [{"name": "guest", "permissions": [{"uri": "com.*", "allow": {"subscribe": True}}]}]}
PLAIN = {
    "node": {"name": "a", "drain": {}},
    "cluster": {
        "name": "demo",
        "listen": "tcp:8071:interface=127.0.0.1",
        "advertise": "127.0.0.1:8071",
        "voters": [{"name": "a", "address": "127.0.0.1:8071"}],
    },
    "realms": [REALM],
    "realm_templates": [REALM | {"name": "tenants.*"}],
    "listeners": [
        {
            "endpoint": "tcp:1883",
            "protocols": ["mqtt"],
            "mqtt": {"realm": "app"},
            "auth": {"anonymous": {"role": "guest"}},
        }
    ],
    "limits": {},
    "monitoring": {"auth": {"operators": {"ann": {"ticket": "a long enough secret"}}}},
}


@pytest.fixture
def file(tmp_path: Path) -> Path:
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


@pytest.mark.parametrize("value", ["0.12", "0.15", "0.99", 0.15, None, {"env": "RELEASE"}])
def test_no_value_of_defaults_has_an_effect(file: Path, value: object) -> None:
    assert loaded(file, {"defaults": value}) == loaded(file, {})


@pytest.mark.parametrize("value", [True, "true", "yes", {"env": "ON"}])
def test_switches_that_are_on_have_no_effect(file: Path, value: object) -> None:
    assert loaded(file, dict.fromkeys(SWITCHES, value)) == loaded(file, {})


@pytest.mark.parametrize("value", [False, "false", {"env": "OFF"}, None, 1])
@pytest.mark.parametrize("key", SWITCHES)
def test_a_switch_that_is_not_on_is_refused(file: Path, key: str, value: object) -> None:
    with pytest.raises(ConfigError) as raised:
        loaded(file, {key: value})
    (line,) = str(raised.value).splitlines()
    assert line.endswith(f" {key.replace('.*', '[0]')}: is always on now, so remove this setting")


@pytest.mark.parametrize(("value", "seconds"), [(None, 2), ("null", 2), (0, 0), ("3", 3)])
def test_only_null_selects_the_default_time_for_answers(file: Path, value: object, seconds: float) -> None:
    assert loaded(file, {"node.drain.answer_s": value}).settings.node.drain.answer_s == seconds


def test_null_selects_waiting_streams(file: Path) -> None:
    realm = loaded(file, {"realms.*.procedures": [{"uri": "com.feed", "pause_streams": None}]}).settings.realms[0]
    assert realm.procedures[0].pause_streams is True


def test_a_reload_that_removes_the_keys_changes_nothing(file: Path) -> None:
    before = loaded(file, {"defaults": "0.15", **dict.fromkeys(SWITCHES, True)})
    plan = plan_reload(before.settings, loaded(file, {}), standalone=False)
    assert (plan.changed, plan.restart) == ((), ())


def test_check_does_not_mention_the_keys(file: Path) -> None:
    loaded(file, {})
    usual = CliRunner().invoke(check, [str(file)])
    loaded(file, {"defaults": "0.15", **dict.fromkeys(SWITCHES, True)})
    result = CliRunner().invoke(check, [str(file)])
    assert (result.exit_code, result.output) == (0, usual.output)
