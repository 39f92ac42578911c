"""An uplink converts an MQTT publisher's JSON only for a hub that needs that."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE
from wampha.extensions.uplinks.child.json_bytes import for_target
from wampha.messages.json_bytes import JSON_BYTES
from wampha_client.relay import Message, RelaySession, pack

FORM = pack(b'[{ "price": 21.50, "binary": "\\u0000AAE=" }]')


@pytest.mark.parametrize(
    ("knows_form", "payload"), [(True, FORM), (False, pack({"price": 21.5, "binary": b"\x00\x01"}))]
)
def test_the_target_decides_the_form(knows_form: bool, payload: bytes) -> None:
    publication = ROUTE.publication(Message("log.a", {JSON_BYTES: True}, FORM, 1))
    assert publication is not None
    sent = for_target(cast(RelaySession, SimpleNamespace(takes_json_bytes=knows_form)), publication)
    assert sent.payload == payload
    assert (JSON_BYTES in sent.options) is knows_form
