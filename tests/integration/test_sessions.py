"""Session opening and closing on the wire: HELLO, WELCOME, ABORT, GOODBYE (basic profile, "Sessions")."""

from __future__ import annotations

from typing import Any, Final

import pytest

from tests.integration.conftest import Router
from tests.support.wampclient import (
    ABORT,
    EVENT,
    GOODBYE,
    HELLO,
    ROLES,
    SERIALIZERS,
    TRANSPORTS,
    UNSUBSCRIBE,
    WELCOME,
    ConnectionEndedError,
    connect,
)

WAYS: Final = [(transport, serializer) for transport in TRANSPORTS for serializer in SERIALIZERS]


@pytest.mark.parametrize(("transport", "serializer"), WAYS)
def test_hello_is_answered_by_welcome_with_the_roles_of_a_router(
    router: Router, transport: str, serializer: str
) -> None:
    with router.session(transport, serializer) as session:
        assert 1 <= session.id <= 2**53
        assert set(session.welcome["roles"]) == {"broker", "dealer"}
        assert session.welcome["realm"] == "realm1"
        assert session.welcome["authmethod"] == "anonymous"
        assert session.welcome["authrole"] == "anonymous"


def test_only_implemented_features_are_announced(router: Router) -> None:
    with router.session() as session:
        roles = session.welcome["roles"]
    announced = {role: {name for name, on in roles[role].get("features", {}).items() if on} for role in roles}
    to_come = {"sharded_subscription"}
    assert not to_come & (announced["broker"] | announced["dealer"])
    assert {"pattern_based_subscription", "subscriber_blackwhite_listing"} <= announced["broker"]
    assert {"call_timeout", "call_canceling", "progressive_call_results"} <= announced["dealer"]


@pytest.mark.parametrize(("transport", "serializer"), WAYS)
def test_goodbye_is_answered_and_hello_may_follow(router: Router, transport: str, serializer: str) -> None:
    with router.session(transport, serializer) as session:
        subscription = session.subscribe("test.topic")
        session.connection.send_many([[GOODBYE, {}, "wamp.close.close_realm"], [UNSUBSCRIBE, 2, subscription]])
        assert session.next(GOODBYE)[2] == "wamp.close.goodbye_and_out"
        session.connection.send([HELLO, "realm1", {"roles": ROLES}])
        code, again, _ = session.connection.receive()  # the messages in between get no answer
        assert code == WELCOME and again != session.id
        session.requests = 0
        session.subscribe("test.topic")
        session.publish("test.topic", [1], exclude_me=False)
        assert session.next(EVENT)[4] == [1]
        assert session.leave() == "wamp.close.goodbye_and_out"


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_client_that_stays_connected_after_goodbye_is_disconnected(router: Router, transport: str) -> None:
    with router.session(transport) as session:
        session.connection.send([GOODBYE, {}, "wamp.close.close_realm"])
        session.next(GOODBYE)
        with pytest.raises(TimeoutError):
            session.connection.receive(2.0)
        with pytest.raises(ConnectionEndedError) as ended:
            session.connection.receive(10.0)
        assert ended.value.code in (None, 1000)


@pytest.mark.parametrize(("transport", "serializer"), WAYS)
def test_unknown_realm_is_refused_by_abort(router: Router, transport: str, serializer: str) -> None:
    with connect(router.port, transport, serializer) as client:
        client.send([HELLO, "no.such.realm", {"roles": ROLES}])
        answer = client.receive()
        assert (answer[0], answer[2]) == (ABORT, "wamp.error.no_such_realm")
        with pytest.raises(ConnectionEndedError):
            client.receive()


@pytest.mark.parametrize(
    ("details", "reason"),
    [
        ({"roles": ROLES, "authmethods": ["anonymous"]}, None),
        ({"roles": ROLES, "authmethods": ["wampcra", "anonymous"], "authid": "joe"}, None),
        ({"roles": ROLES, "authmethods": ["wampcra"], "authid": "joe"}, "wamp.error.no_matching_auth_method"),
    ],
)
def test_authentication_methods_are_chosen_from_what_the_client_offers(
    router: Router, details: dict[str, Any], reason: str | None
) -> None:
    with connect(router.port) as client:
        client.send([HELLO, "realm1", details])
        answer = client.receive()
        assert answer[0] == 2 if reason is None else (answer[0], answer[2]) == (ABORT, reason)


def test_client_may_abort_before_it_has_a_session(router: Router) -> None:
    with connect(router.port) as client:
        client.send([ABORT, {}, "com.example.changed_my_mind"])
        with pytest.raises(ConnectionEndedError):
            client.receive()


def test_session_ids_differ(router: Router) -> None:
    ids = set()
    for _ in range(20):
        with router.session("rawsocket", "json") as session:
            ids.add(session.id)
    assert len(ids) == 20
