"""Crossbar's `mqtt` transports become listeners that admit the same devices, and no other clients."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest

from tests.unit.config.conversion import REALM, ROLE, TCP, WEB, converted, made, node
from wampha.config.crossbar.load import examine
from wampha.config.load import load
from wampha.errors import ConfigError

DEVICE: Final = {"name": "device", "permissions": [{"uri": "*", "allow": {"publish": True, "subscribe": True}}]}
REALMS: Final = [{"name": "realm1", "roles": [ROLE, DEVICE]}, {**REALM, "name": "codecs"}]
TICKET: Final = {"ticket": {"type": "static", "principals": {"buoy": {"ticket": "ebb", "role": "device"}}}}
DYNAMIC: Final = {"type": "dynamic", "decoder": "codec.decode", "encoder": "codec.encode"}
REST: Final = {"match": "prefix", "uri": "", "type": "passthrough"}
OPTIONS: Final = "workers[0].transports[0].options"


def mqtt(**options: Any) -> dict[str, Any]:
    """Return a transport. An option with the value None is omitted."""
    stated = {key: value for key, value in {"realm": "realm1", **options}.items() if value is not None}
    return {"type": "mqtt", "endpoint": {**TCP, "port": 1883}, "options": stated}


def listener(tmp_path: Path, transport: Any) -> tuple[dict[str, Any], list[str]]:
    settings, notes = converted(tmp_path, node(transport, realms=REALMS))
    return settings["listeners"][0], notes


def universal(tmp_path: Path, options: Any, **parts: Any) -> dict[str, Any]:
    transport = {"type": "universal", "endpoint": TCP, "mqtt": {"options": {"realm": "realm1", **options}}, **parts}
    return listener(tmp_path, transport)[0]


def test_a_plain_transport_admits_anonymous_clients_and_passes_payloads_through(tmp_path: Path) -> None:
    assert listener(tmp_path, mqtt(role="anonymous")) == (
        {
            "endpoint": "tcp:1883",
            "protocols": ["mqtt"],
            "mqtt": {"realm": "realm1", "dots": "separator", "packet_bytes_max": 2_097_155, "payloads": [REST]},
            "auth": {"anonymous": {"role": "anonymous"}, "reasons": "crossbar"},
            "optional": True,
        },
        [],
    )


def test_keys_of_the_mapping_are_prefixes_and_a_codec_defaults_to_the_transports_realm(tmp_path: Path) -> None:
    mapping = {"": DYNAMIC, "a.b": {"type": "native", "serializer": "cbor"}, "c.": {**DYNAMIC, "realm": "codecs"}}
    settings, notes = converted(tmp_path, node(mqtt(payload_mapping=mapping), realms=REALMS))
    assert settings["listeners"][0]["mqtt"]["payloads"] == [
        {"match": "prefix", "uri": "", **DYNAMIC, "realm": "realm1"},
        {"match": "prefix", "uri": "a.b", "type": "native", "serializer": "cbor"},
        {"match": "prefix", "uri": "c.", **DYNAMIC, "realm": "codecs"},
    ]
    assert not notes
    assert "authenticator_timeout_s" not in settings["limits"], "a codec is no authenticator"


@pytest.mark.parametrize(
    ("entry", "note"),
    [
        ({"type": "native", "serializer": "ubjson"}, "UBJSON is not supported"),
        ({"type": "native"}, "should have the type"),
        ({"type": "guess"}, "should have the type"),
        ({**DYNAMIC, "encoder": "a b"}, "should have the type"),
        ({**DYNAMIC, "realm": "nowhere"}, 'there is no realm "nowhere"'),
    ],
)
def test_an_unusable_mapping_is_missing_and_passes_payloads_through(entry: Any, note: str) -> None:
    conversion = made(node(mqtt(payload_mapping={"": DYNAMIC, "a": entry})))
    assert conversion.settings["listeners"][0]["mqtt"]["payloads"][1] == {**REST, "uri": "a"}
    (line,) = conversion.missing
    assert line.startswith(f"{OPTIONS}.payload_mapping.a: {note}")


@pytest.mark.parametrize("key", ["a/b", "#", "a.+", "a b", "a..b"])
def test_a_key_that_never_matches_is_left_out(tmp_path: Path, key: str) -> None:
    result, (note,) = listener(tmp_path, mqtt(payload_mapping={key: DYNAMIC}))
    assert result["mqtt"]["payloads"] == [REST]
    assert "matches no topic" in note


@pytest.mark.parametrize(("given", "role"), [("device", "device"), ("unknown", "anonymous")])
def test_the_role_is_used_if_it_exists_and_gets_a_note(tmp_path: Path, given: str, role: str) -> None:
    result, (note,) = listener(tmp_path, mqtt(role=given))
    assert result["auth"]["anonymous"] == {"role": role}
    assert note.startswith(f"{OPTIONS}.role: ")


def test_auth_replaces_the_role_and_keeps_only_methods_for_mqtt(tmp_path: Path) -> None:
    wampcra = {"type": "static", "users": {"ada": {"secret": "tide", "role": "device"}}}
    result, (note,) = listener(tmp_path, mqtt(role="anonymous", auth={**TICKET, "wampcra": wampcra}))
    assert set(result["auth"]) == {"ticket", "reasons"}
    assert note.startswith(f"{OPTIONS}.auth.wampcra: is ignored")


@pytest.mark.parametrize("realm", [None, "placeholder"])
def test_without_a_realm_only_logins_that_assign_one_remain(tmp_path: Path, realm: str | None) -> None:
    ticket = {"type": "dynamic", "authenticator": "a.login", "authenticator-realm": "codecs"}
    result, _ = listener(tmp_path, mqtt(realm=realm, auth={"ticket": ticket, "anonymous": {"type": "static"}}))
    assert "realm" not in result["mqtt"]
    assert set(result["auth"]) == {"ticket", "reasons"}


@pytest.mark.parametrize(
    "options",
    [{"realm": None}, {"realm": "nowhere"}, {"auth": {"cookie": {}}}, {"auth": {"anonymous": {"role": "nobody"}}}],
)
def test_a_node_starts_without_a_transport_that_no_device_could_use(tmp_path: Path, options: Any) -> None:
    (tmp_path / "config.json").write_text(json.dumps(node(mqtt(**options), WEB, realms=REALMS)))
    loaded = examine(tmp_path / "config.json")
    assert [each.endpoint for each in loaded.settings.listeners] == ["tcp:8080"]
    assert any("transports[0]" in line for line in loaded.warnings)


def test_a_universal_port_shares_equal_logins(tmp_path: Path) -> None:
    result = universal(tmp_path, {}, rawsocket={}, websocket={"ws": {"type": "websocket"}})
    assert result["protocols"] == ["websocket", "rawsocket", "mqtt"]
    assert "auth" not in result["mqtt"]


@pytest.mark.parametrize(
    ("devices", "others", "expected"), [({"auth": TICKET}, {}, "ticket"), ({}, {"auth": TICKET}, "anonymous")]
)
def test_a_universal_port_keeps_different_logins_apart(
    tmp_path: Path, devices: Any, others: Any, expected: str
) -> None:
    result = universal(tmp_path, devices, rawsocket=others)
    assert result["protocols"] == ["rawsocket", "mqtt"]
    assert set(result["mqtt"]["auth"]) == {expected, "reasons"}
    assert expected not in result["auth"]


def test_a_port_for_mqtt_and_web_pages_admits_no_wamp_client(tmp_path: Path) -> None:
    universal(tmp_path, {}, web={"paths": {"info": {"type": "nodeinfo"}}})
    (result,) = load(tmp_path / "config.yaml").listeners
    assert list(filter(result.admits, result.protocols)) == ["mqtt"]
    assert not result.websocket_paths


def test_an_invalid_value_is_reported_at_its_place_in_the_crossbar_file() -> None:
    principals = {"a": {"certificate-sha1": "short", "role": "anonymous"}}
    auth = {"anonymous": {"type": "static"}, "tls": {"type": "static", "principals": principals}}
    with pytest.raises(ConfigError) as caught:
        made(node(mqtt(auth=auth)))
    (line,) = caught.value.problems
    assert line.startswith(f"{OPTIONS}.auth.tls.principals.a.certificate-sha1: ")


@pytest.mark.parametrize(
    ("endpoint", "cause"),
    [({"port": "$DEVICES"}, "DEVICES is not set"), ({"tls": {"key": "a.key", "certificate": "a.pem"}}, "a.pem")],
)
def test_a_node_starts_without_a_transport_whose_endpoint_is_unusable(
    tmp_path: Path, endpoint: Any, cause: str
) -> None:
    devices = {**mqtt(), "endpoint": {**TCP, "port": 1883, **endpoint}}
    (tmp_path / "config.json").write_text(json.dumps(node({"type": "rawsocket", "endpoint": TCP}, devices)))
    loaded = examine(tmp_path / "config.json", environment={})
    assert [each.protocols for each in loaded.settings.listeners] == [("rawsocket",)]
    assert any("transports[1]" in line and cause in line for line in loaded.warnings)
