"""The login and the routes that an uplink's process derives from its settings."""

from __future__ import annotations

import json

import pytest

from wampha.extensions.uplinks.child.plan import KINDS, Plan


@pytest.mark.parametrize(("credentials", "methods"), [({}, ["tls"]), ({"ticket": "secret"}, None)])
def test_a_certificate_logs_in_only_without_other_credentials(
    credentials: dict[str, str], methods: list[str] | None
) -> None:
    settings = {
        "urls": ["wss://hub.example.com/ws"],
        "realm": "ship",
        "authid": "ship1",
        "heartbeat_s": 10,
        "tls": {"certificate": "ship.pem", "key": "ship.key"},
        "export": dict.fromkeys(KINDS, ()),
        "import": dict.fromkeys(KINDS, ()),
    }
    assert Plan.read(json.dumps(settings | credentials)).login.get("authmethods") == methods


def test_only_the_patterns_of_one_direction_with_a_common_target_are_rivals() -> None:
    def listed(**patterns: dict[str, str]) -> dict[str, list[dict[str, str]]]:
        return {kind: [{"uri": uri, "as": alias} for uri, alias in patterns.get(kind, {}).items()] for kind in KINDS}

    settings = {
        "urls": ["wss://hub.example.com/ws"],
        "realm": "ship",
        "authid": "ship1",
        "heartbeat_s": 10,
        "export": listed(topics={"a.*": "x.*", "b.*": "y.*"}, stored={"c": "x.c"}),
        "import": listed(topics={"d.*": "x.*"}),
    }
    routes = Plan.read(json.dumps(settings)).routes
    rivals = {route.uri: [each.uri for each in route.rivals] for route in routes["topics"] + routes["stored"]}
    assert rivals == {"a.": ["c"], "b.": [], "c": ["a."], "d.": []}
