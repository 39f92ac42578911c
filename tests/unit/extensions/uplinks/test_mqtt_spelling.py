"""A pattern in MQTT's spelling gets an error or a warning, with the WAMP pattern to write instead."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from wampha.config.load import examine
from wampha.errors import ConfigError

UPLINK: Final = {"urls": ["wss://hub.example.com/ws"], "realm": "ship", "authid": "ship1", "ticket": "secret"}
MQTT: Final = {"protocols": ["mqtt"], "mqtt": {"realm": "ship"}}


def warnings_of(folder: Path, crossings: dict[str, Any], listener: dict[str, Any] = MQTT) -> list[str]:
    """Load a site's file, and return the warnings about its uplink. Raises ConfigError."""
    roles = [{"name": "crew", "permissions": [{"uri": "log.*", "allow": {"publish": True}}]}]
    settings = {
        "realms": [{"name": "ship", "roles": roles}, {"name": "other", "roles": roles}],
        "listeners": [{"endpoint": "tcp:8080", "auth": {"anonymous": {"role": "crew"}}, **listener}],
        "uplinks": [UPLINK | {"export": crossings}],
    }
    file = folder / "ship.yaml"
    file.write_text(yaml.safe_dump(settings))
    return [each for each in examine(file).warnings if "uplinks[0].export" in each]


@pytest.mark.parametrize(
    ("entry", "spelling"),
    [
        ("room/+/humidity", "room.*.humidity"),
        ({"uri": "room.+.humidity"}, "room.*.humidity"),
        ("+/humidity", "*.humidity"),
        ("room/+", "room.*"),
        ("home/#", "home.*"),
        ("#", "*"),
        ("home/+/lamp/#", "home.*"),
        ("/home/#", "%.home.*"),
        ({"uri": "log.*", "as": "ship1/log/#"}, "ship1.log.*"),
        ({"uri": "log.*", "as": "ship1/+"}, "ship1.*"),
    ],
)
def test_a_wildcard_of_mqtt_is_refused_also_without_mqtt(tmp_path: Path, entry: Any, spelling: str) -> None:
    with pytest.raises(ConfigError) as caught:
        warnings_of(tmp_path, {"topics": [entry]}, listener={})
    (problem,) = caught.value.problems
    assert problem.endswith(f'write "{spelling}"')
    assert warnings_of(tmp_path, {"topics": [spelling]}) == []


@pytest.mark.parametrize(
    ("entry", "key", "spelling"),
    [
        ("boiler/temperature", "uri", "boiler.temperature"),
        ("garden/*", "uri", "garden.*"),
        ("/garden/rain", "uri", "%.garden.rain"),
        ({"uri": "log.*", "as": "ship1/log.*"}, "as", "ship1.log.*"),
    ],
)
def test_a_slash_gets_a_warning_in_a_realm_with_mqtt(tmp_path: Path, entry: Any, key: str, spelling: str) -> None:
    (warning,) = warnings_of(tmp_path, {"topics": [entry]})
    assert f"topics[0].{key}" in warning
    assert f'write "{spelling}"' in warning


def test_the_warning_explains_a_dot_within_a_level(tmp_path: Path) -> None:
    (warning,) = warnings_of(tmp_path, {"topics": ["firmware/1.2/state"]})
    assert "%2E" in warning


@pytest.mark.parametrize("listener", [{}, MQTT | {"mqtt": {"realm": "other"}}])
def test_a_slash_is_plain_text_in_a_realm_without_mqtt(tmp_path: Path, listener: dict[str, Any]) -> None:
    assert warnings_of(tmp_path, {"topics": ["boiler/temperature"]}, listener) == []


def test_a_procedure_may_have_a_slash_and_a_level_may_contain_a_plus(tmp_path: Path) -> None:
    assert warnings_of(tmp_path, {"procedures": ["files/read"], "topics": ["phone.+4912.*"]}) == []
