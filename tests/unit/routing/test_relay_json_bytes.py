"""A relay gets and publishes the JSON of MQTT publishers unconverted."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.support.core import ALL, Node, Peer
from tests.support.default_rules import rules_with
from tests.unit.routing.hubs import DENIED, Hub, shown
from wampha.auth.steps import ProcedureResult
from wampha.errors import AwaitingAuthorization
from wampha.messages.json_bytes import JSON_BYTES, as_bytes
from wampha.messages.model import Publish, Published
from wampha.messages.payload import Payload
from wampha.messages.values import JSON
from wampha.routing.rules.permissions import Permissions
from wampha.routing.sessions.session import Session

TEXT = Payload(JSON, 1, b'[{ "time": 1700000000.123456789 }]')
FORM = as_bytes(TEXT)
FEATURE = {"subscriber": (JSON_BYTES,)}


@pytest.fixture
def hub() -> Hub:
    return Hub()


def session_of(peer: Peer) -> Session:
    session = peer.client_handler.session
    assert session is not None
    return session


def device(hub: Hub) -> Peer:
    peer = hub["a"].join()
    session = session_of(peer)
    session.features = replace(session.features, is_protocol_client=True)
    return peer


def readers(hub: Hub, topic: str, node: str = "b", **options: Any) -> list[Peer]:
    """Subscribe a relay with the feature, a relay without it, and an ordinary client that announces it."""
    peers = [hub[node].join(role="site", features=FEATURE), hub.site(node), hub[node].join(features=FEATURE)]
    return [hub.followed(each, topic, **options) for each in peers]


def publish(hub: Hub, peer: Peer, topic: str, payload: Payload, **options: Any) -> Any:
    peer.publish(topic, payload, acknowledge=True, **options)
    return hub.answer(peer)


@pytest.mark.parametrize("node", ["a", "b"])
@pytest.mark.parametrize("topic", ["app.news", "app.log.a"])
@pytest.mark.parametrize("has_crossed", [False, True])
def test_only_a_relay_with_the_feature_gets_the_form(hub: Hub, topic: str, node: str, has_crossed: bool) -> None:
    subscribers = readers(hub, topic, node)
    if has_crossed:
        assert publish(hub, hub.site(), topic, FORM, x_json_bytes=True) is Published
    else:
        assert publish(hub, device(hub), topic, TEXT) is Published
    events = [each.one() for each in subscribers]
    assert [(shown(each.details), each.payload) for each in events] == [
        ({JSON_BYTES: True}, FORM),
        ({}, TEXT),
        ({}, TEXT),
    ]


def test_a_retained_value_and_an_event_with_a_receiver_list_have_the_form(hub: Hub) -> None:
    live = readers(hub, "app.news")
    assert publish(hub, device(hub), "app.news", TEXT, retain=True, exclude_authid=["bob"]) is Published
    for subscribers in (live, readers(hub, "app.news", get_retained=True)):
        events = [each.one() for each in subscribers]
        assert [each.payload for each in events] == [FORM, TEXT, TEXT]
        assert [JSON_BYTES in each.details for each in events] == [True, False, False]
        assert events[0].details["exclude_authid"] == ["bob"]


def test_a_page_of_a_history_has_the_form(hub: Hub) -> None:
    publish(hub, device(hub), "app.log.a", TEXT)
    found = []
    for reader in readers(hub, "app.log.a"):
        (subscription,) = session_of(reader).subscriptions
        reader.ask("wampha.history.resume", subscription, rewind=True)
        hub.run()
        (event,) = reader.one().payload.args()[0]["events"]
        found.append((shown(event["details"]), event["args"]))
    assert found == [({JSON_BYTES: True}, [TEXT.data]), ({}, TEXT.args()), ({}, TEXT.args())]


def test_the_json_of_a_wamp_publisher_stays_as_it_is(hub: Hub) -> None:
    relay, *_ = readers(hub, "app.news")
    publish(hub, hub["a"].join(), "app.news", TEXT, x_mqtt=True)
    event = relay.one()
    assert (event.details, event.payload) == ({}, TEXT)


def test_only_a_relay_may_publish_the_form(hub: Hub) -> None:
    assert publish(hub, hub["a"].join(), "app.news", FORM, x_json_bytes=True) == DENIED


def test_a_realm_without_a_relay_role_knows_neither_the_form_nor_the_mark(hub: Hub) -> None:
    hub.reload(relay=False)
    reader, *_ = readers(hub, "app.news")
    publish(hub, hub.site(), "app.news", FORM, x_json_bytes=True)
    publish(hub, device(hub), "app.news", TEXT)
    assert [(each.details, each.payload) for each in reader.take()] == [({}, FORM), ({}, TEXT)]


def test_invalid_json_ends_a_sequence(hub: Hub) -> None:
    site = hub.site()
    invalid = Payload.of_cbor([b"[1"])
    error = publish(hub, site, "app.log.a", invalid, x_json_bytes=True, x_sequence=["a", 0])
    assert error == "wamp.error.invalid_argument"
    assert publish(hub, site, "app.log.a", FORM, x_json_bytes=True, x_sequence=["a", 1]) == "wamp.error.canceled"


@pytest.mark.parametrize("options", [{JSON_BYTES: True}, {"_retain": True}])
def test_a_payload_check_gets_the_json_once_although_it_answers_later(options: dict[str, Any]) -> None:
    rules = rules_with("realm1", {"site": Permissions([replace(ALL, payload="wampha.x.check")])})
    node = Node()
    node.router.reconfigure([replace(rules, relay_roles=frozenset(["site"]))])
    asked: list[Any] = []
    node.router.local_procedures.replace("wampha.x.", {"check": lambda *arguments: asked.append(arguments)})
    site = node.join(role="site")
    message = Publish(site.request(), {"acknowledge": True, **options}, "a", FORM if JSON_BYTES in options else TEXT)
    with pytest.raises(AwaitingAuthorization):
        site.receive(message)
    ((call, answer),) = asked
    assert call.args[-1] == TEXT
    answer(ProcedureResult(True))
    site.receive(message)
    assert isinstance(site.one(), Published)
    assert len(asked) == 1
