"""A large request that static permissions forbid is refused before its payload is parsed."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from tests.fuzz.seats import Seat
from tests.support.core import EVERYTHING
from tests.support.default_rules import rules_with
from tests.support.mqtt_node import MqttNode
from tests.support.wampclient import CALL, HELLO, PUBLISH
from tests.support.wire import FAMILIES
from wampha.messages.serializers import Wire
from wampha.messages.values import JSON
from wampha.routing.rules.permissions import Permission, Permissions

LARGE = ["x" * 100_000]


class Scene:
    """A client on a real protocol stack, whose role may use only `api.*`."""

    def __init__(self, family=JSON):
        self.node = MqttNode()
        self.allow("call", "publish", "register")
        socket = self.node.socket(self.node.rawsocket)
        socket.protocol.dataReceived(bytes((0x7F, 0xF1 + family, 0, 0)))
        self.client = Seat(socket, family, websocket=False, batched=False)
        self.ask([HELLO, "realm1", {"roles": {"caller": {"features": {"progressive_call_invocations": True}}}}])

    def allow(self, *actions):
        role = Permissions([Permission("api.", "prefix", frozenset(actions))])
        self.node.core.router.reconfigure([rules_with("realm1", {"user": role})])
        self.node.pass_time(0.1)

    def ask(self, message):
        """Send a message. Return the bytes of its answer, and its audit records."""
        records = self.node.core.audit
        records.clear()
        self.client.say(message)
        self.node.pass_time(0.1)
        return self.client.transport.taken(), list(records)


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize(
    "header",
    [
        [CALL, 1, {}, "secret"],
        [CALL, 1, {}, "no uri"],
        [PUBLISH, 1, {"acknowledge": True}, "secret"],
        [PUBLISH, 1, {"acknowledge": True}, "wamp.reserved"],
        [PUBLISH, 1, {}, "secret"],
    ],
)
def test_a_large_forbidden_request_is_refused_like_a_small_one_but_unparsed(family, header):
    scene = Scene(family)
    expected = scene.ask([*header, ["small"]])
    assert any(expected)
    with patch.object(Wire, "parse") as parse:
        assert scene.ask([*header, LARGE]) == expected
    parse.assert_not_called()


def test_a_permitted_upload_continues_after_its_permission_has_ended():
    scene = Scene()
    callee = scene.node.core.join(features=EVERYTHING)
    callee.register("api.upload")
    scene.node.pass_time(0.1)
    callee.take()
    scene.ask([CALL, 1, {"progress": True}, "api.upload", LARGE])
    scene.allow("register")
    scene.ask([CALL, 1, {}, "api.upload", LARGE])
    assert [part.payload.args() for part in callee.take()] == [LARGE, LARGE]


def test_a_forbidden_upload_gets_one_error():
    scene = Scene()
    answers = [scene.ask([CALL, 1, {"progress": more}, "secret", LARGE])[0] for more in (True, True, False)]
    assert b"not_authorized" in answers[0]
    assert not any(answers[1:])
