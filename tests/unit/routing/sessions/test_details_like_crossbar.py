"""The meta API has each key of Crossbar.io's session details, or withholds it on purpose."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest
from autobahn.wamp.types import SessionDetails, TransportDetails

from wampha.routing.sessions.details_like_crossbar import session_details
from wampha.state.commands import Incarnation
from wampha.state.session_table import SessionRow
from wampha.state.session_updates import Transport

MANUAL: Final = Path(__file__).parents[4] / "docs" / "reference" / "meta-api.md"


def details_of(kind: str, serializer: str, *, may_resume: bool = False, **more: Any) -> dict[str, Any]:
    transport = Transport(kind, serializer, "tcp4:192.0.2.1:50000")
    row = SessionRow(1, "realm1", Incarnation("a", 1), "joe", "user", "ticket", "static", transport, more)
    return session_details(row, may_resume=may_resume)


def test_the_manual_lists_exactly_the_keys_that_are_withheld() -> None:
    details = details_of("websocket", "json", may_resume=True)
    crossbar = {*SessionDetails().marshal(), *TransportDetails().marshal()}  # Crossbar.io sends these objects
    table = MANUAL.read_text().partition("| Withheld |")[2].partition("\n\n")[0]
    listed = {key for key in crossbar - {"transport"} if f"`{key}`" in table}
    assert crossbar - {*details, *details["transport"]} == listed


def test_no_key_outside_the_transport_is_withheld_without_resumable_sessions() -> None:
    assert details_of("websocket", "json").keys() == SessionDetails().marshal().keys()


@pytest.mark.parametrize(
    ("kind", "serializer", "expected"),
    [
        ("websocket", "cbor", ["websocket", "cbor", "wamp.2.cbor"]),
        ("rawsocket", "msgpack", ["rawsocket", "msgpack", "wamp.2.msgpack"]),
        ("longpoll", "json", ["null", "json", None]),
        ("mqtt", "3.1.1", ["null", None, None]),
        ("mqtt", "", ["null", None, None]),
    ],
)
def test_framing_and_serializer_have_values_that_autobahn_parses(kind: str, serializer: str, expected: Any) -> None:
    details = details_of(kind, serializer)
    transport = details["transport"]
    derived = {key: transport[key] for key in ("channel_framing", "channel_serializer", "websocket_protocol")}
    assert list(derived.values()) == expected
    assert details["serializer"] == transport["channel_serializer"]
    SessionDetails.parse(details)


def test_details_that_an_application_has_set_are_kept() -> None:
    own = {"authextra": "a string", "resumed": 3}
    details = details_of("websocket", "json", may_resume=False, **own)
    assert {key: details[key] for key in own} == own
