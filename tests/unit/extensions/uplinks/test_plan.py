"""The login that an uplink's process derives from its settings."""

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
