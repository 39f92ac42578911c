"""The shortcuts for plain messages and plain filters have the same results as the general code."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support.mqtt import (
    DISCONNECT,
    PUBACK,
    PUBLISH,
    Message,
    Reply,
    accept_mqtt,
    connect,
    connect_packet,
    field,
    packet,
    publish_packet,
)
from tests.support.nodes import NodeProcess, client_settings, free_ports
from tests.support.plugins import rules
from tests.support.rawclients import BINARY, ws_frame
from tests.support.transports import websocket_request
from tests.support.wampclient import EVENT

ALL = {"publish": True, "subscribe": True}
PAYLOADS = [b"text", b"", b'{"a": [1]}', b"{broken", b"\xff", b"\0", b"x" * 300, b"!N", b"last"]
NO_LOCAL, AS_PUBLISHED = 4, 8


@pytest.fixture(scope="module")
def node(tmp_path_factory) -> Iterator[NodeProcess]:
    """A node whose sessions are paused often: by a rate limit, and by a payload check that answers later."""
    folder, (port,) = tmp_path_factory.mktemp("fast"), free_ports(1)
    (folder / "rules.wasm").write_bytes(rules())
    settings = client_settings(port)
    permissions = [
        {"uri": "*", "allow": ALL},
        {"uri": "denied.*", "allow": {"subscribe": True}},
        {"uri": "checked.*", "allow": ALL, "payload": "wampha.plugin.rules.check"},
    ]
    limits = {"session_messages_per_s": 1000, "session_messages_burst": 5}
    role = {"name": settings["listeners"][0]["auth"]["anonymous"]["role"], "permissions": permissions, "limits": limits}
    settings |= {
        "realms": [{"name": "realm1", "roles": [role]}],
        "plugins": [{"name": "rules", "module": "rules.wasm"}],
    }
    made = NodeProcess(folder, "fast", port, settings)
    accept_mqtt(made)
    with made.serving():
        yield made


def _send(stack: ExitStack, node: NodeProcess, way: str, messages: list[Message]) -> None:
    version = 4 if way == "3.1.1" else 5
    if way == "general":  # any property rules the shortcut out, and subscribers do not see this one
        messages = [each._replace(properties={"topic_alias": 1}) for each in messages]
    data = b"".join(publish_packet(version, each) for each in messages)
    if way != "websocket":
        stack.enter_context(connect(node.port, version=version)).send(data)
        return
    connection = stack.enter_context(socket.create_connection(("127.0.0.1", node.port)))
    connection.sendall(websocket_request("mqtt"))
    assert b" 101 " in connection.recv(4096)
    connection.sendall(b"".join(ws_frame(part, BINARY) for part in (connect_packet(""), data[:99], data[99:])))


@pytest.mark.parametrize("qos", [0, 1])
@pytest.mark.parametrize("way", ["general", "3.1.1", "5.0", "websocket"])
def test_a_plain_publish_obeys_permissions_checks_and_pauses(node, way, qos):
    name = f"{way.replace('.', '')}{qos}"
    sent = [Message(f"{root}/{name}", each) for each in PAYLOADS for root in ("denied", "checked", "open")]
    with ExitStack() as stack:
        device, backend = (
            stack.enter_context(connect(node.port)),
            stack.enter_context(node.session("rawsocket", "cbor")),
        )
        device.subscribe(f"+/{name}")
        backend.subscribe(f"open.{name}")
        _send(stack, node, way, [each._replace(qos=qos, id=number) for number, each in enumerate(sent, 1)])
        expected = [each for each in sent if "denied" not in each.topic and each != Message(f"checked/{name}", b"!N")]
        assert [device.message() for _ in expected] == expected
        values = ["text", "", {"a": [1]}, "{broken", b"\xff", b"\0", "x" * 300, "!N", "last"]
        assert [backend.next(EVENT)[4] for _ in values] == [[each] for each in values]
        assert device.pending() == []


@pytest.mark.parametrize("properties", [None, {"topic_alias": 1}])
def test_acknowledgements_keep_their_order_and_reasons(node, properties):
    reasons = {"denied/acks": 0x87, "checked/acks": 0, "unheard": 0x10}
    sent = [Message(topic, b"x", 1, False, properties, 250 + n) for n, topic in enumerate([*reasons] * 4)]
    with connect(node.port) as device:
        device.subscribe("checked/acks")
        device.send(*(publish_packet(5, each) for each in sent))
        assert [device.reply(PUBACK) for _ in sent] == [Reply(PUBACK, each.id, (reasons[each.topic],)) for each in sent]


@pytest.mark.parametrize("qos", [0, 1])
def test_a_payload_check_that_answers_later_is_asked_once(node, qos):
    topic, before = f"checked/once{qos}", node.status()["counters"].get("plugin_calls", 0)
    payloads = [b"!L"] * 8 + [b"last"]  # endless loops use up the plug-in's time
    with connect(node.port) as device:
        device.subscribe(topic)
        device.send(*(publish_packet(5, Message(topic, each, qos, id=n)) for n, each in enumerate(payloads, 1)))
        assert device.message().payload == b"last"
    assert node.status()["counters"]["plugin_calls"] - before == len(payloads)


@pytest.mark.parametrize("qos", [0, 1])
@pytest.mark.parametrize("rest", [None, b"", b"\5", b"\0\1\5", b"\0\0\0x"])
def test_a_broken_publish_gets_the_same_answer_if_its_topic_is_known(node, rest, qos):
    topic, answers = f"broken/{qos}/{rest and rest.hex()}", []
    with connect(node.port) as other:
        for _ in range(2):
            with connect(node.port) as device:
                body = field(topic + "x")[:-1] if rest is None else field(topic) + rest
                device.send(packet(PUBLISH, body, qos << 1), packet(DISCONNECT))
                answers.append(device.until_closed())
            other.publish(topic, "x", 1)
    assert answers[0] == answers[1]


def test_no_local_also_holds_for_a_known_topic(node):
    with connect(node.port) as device:
        device.publish("local", "before")
        device.subscribe("local", options=NO_LOCAL)
        device.publish("local", "after")
        assert device.pending() == []


@pytest.mark.parametrize("flags", [0, NO_LOCAL, AS_PUBLISHED])  # with a flag, each filter is compared
def test_overlapping_filters_give_one_copy_with_the_highest_qos(node, flags):
    root = f"plans{flags}"
    with connect(node.port) as sender, connect(node.port) as device:

        def received() -> list[int]:
            for qos in (0, 1, 2):
                sender.publish(f"{root}/a", "x", qos)
            return [each.qos for each in device.pending()]

        device.subscribe(f"{root}/a", options=flags)
        assert received() == [0, 0, 0]
        device.subscribe(f"{root}/+", options=flags | 2)
        assert received() == [0, 1, 2]
        device.subscribe(f"{root}/+", options=flags | 1)
        device.subscribe(f"{root}/#", f"{root}/+/b/#", options=flags)
        assert received() == [0, 1, 1]
        device.unsubscribe(f"{root}/+", f"{root}/a")
        assert received() == [0, 0, 0]
        device.unsubscribe(f"{root}/#")
        assert received() == []


def test_a_message_with_qos_0_never_passes_a_queued_one(node):
    with connect(node.port) as sender, connect(node.port, receive_maximum=1) as device:
        device.subscribe("queued", options=1)
        for number, qos in enumerate((0, 0, 1, 0, 1, 0, 0)):
            sender.publish("queued", str(number), qos)
        sender.pending()
        first = device.pending()
        assert [each.payload for each in first] == [b"0", b"1", b"2", b"3"]
        device.acknowledge(PUBACK, first[2].id)
        assert [each.payload for each in device.pending()] == [b"4", b"5", b"6"]


def test_a_changed_filter_applies_to_the_next_message(node):
    with connect(node.port) as device, connect(node.port) as other:
        other.subscribe("changed")  # the route stays
        for subscribes, identifier in ((True, 0), (True, 7), (True, 0), (False, 0)):
            if subscribes:
                device.subscribe("changed", **({"subscription_id": identifier} if identifier else {}))
            else:
                device.unsubscribe("changed")
            for _ in range(2):
                device.publish("changed", "x")
            expected = Message("changed", b"x", properties={"subscription_id": [identifier]} if identifier else None)
            assert device.pending() == [expected] * 2 * subscribes


def test_a_slow_client_gets_its_messages_in_order(node):
    sent = [Message("slow", bytes((number,)) * 100_000) for number in range(100)]
    with connect(node.port) as sender, connect(node.port) as device:
        device.subscribe("slow")
        sender.send(*(publish_packet(5, each) for each in sent))
        sender.pending()
        assert all(device.message() == each for each in sent)
