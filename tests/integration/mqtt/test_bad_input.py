"""Bad input gets the right reason code and a line in the log, and disturbs no other client."""

from __future__ import annotations

import socket
import ssl
import threading
import time
from contextlib import suppress

import pytest

from tests.support import mqtt
from tests.support.mqtt import CONNACK, DISCONNECT, PUBACK, Client, Message, Reply, connect, connect_packet, packet
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, client_settings, eventually, free_ports
from tests.support.rawclients import RawClient, RawSocketClient, WebSocketClient
from tests.support.wampclient import ERROR, INVOCATION
from wampha.limits import KIB
from wampha.observe.logs.logs import AUDIT_LINES_MAX, AUDIT_PERIOD_S

MAPPINGS = [
    {"uri": "native.*", "type": "native"},
    {"uri": "absent.*", "type": "dynamic", "decoder": "nobody.decode", "encoder": "nobody.encode"},
    {"uri": "failing.*", "type": "dynamic", "decoder": "failing.decode", "encoder": "failing.encode"},
]


class Node(NodeProcess):
    """`port` accepts all protocols, `mqtt_port` only MQTT, and `wamp_port` only WAMP."""

    def __init__(self, folder):
        port, self.mqtt_port, self.wamp_port = free_ports(3)
        super().__init__(folder, "a", port, client_settings(port))
        mqtt.accept_mqtt(self, payloads=MAPPINGS)
        auth = {"anonymous": {"role": ALL_RIGHTS["name"]}}
        only_mqtt = {"protocols": ["mqtt"], "mqtt": {"realm": "realm1", "dots": "separator", "durable_sessions": False}}
        self.settings["listeners"] += [
            {"endpoint": f"tcp:{self.mqtt_port}:interface=127.0.0.1", "auth": auth, **only_mqtt},
            {"endpoint": f"tcp:{self.wamp_port}:interface=127.0.0.1", "auth": auth},
        ]
        self.settings["listeners"][1]["limits"] = {"opening_timeout_s": 1}
        self.settings["limits"] = {
            "message_bytes_max": 512 * KIB,
            "client_queue_bytes_max": 512 * KIB,
            "retained_topics_max": 1,
            "session_subscriptions_max": 300,
            "kept_event_bytes_max": 64 * KIB,
        }
        self.mark = self.rested = 0  # offsets in the log

    def logged(self, *parts):
        """Wait for a line of this test that has all parts, and return the number of such lines."""

        def lines():
            return sum(all(part in line for part in parts) for line in self.log(self.mark).splitlines())

        return eventually(lines, START_S, f"a line with {parts}", lambda: self.log(self.mark))


@pytest.fixture(scope="module")
def serving(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("bad")).serving() as node, connect(node.port) as bystander:
        bystander.subscribe("bystander")
        yield node, bystander


@pytest.fixture
def node(serving):
    node, bystander = serving
    recent = node.log(node.rested)
    if max(recent.count(f"] {kind} ") for kind in ("mqtt_refused", "mqtt_undelivered")) > AUDIT_LINES_MAX - 4:
        time.sleep(AUDIT_PERIOD_S)  # the tests share the log's rate limit
        node.rested = node.log_path.stat().st_size
    node.mark = node.log_path.stat().st_size
    yield node
    with node.session() as backend:
        backend.publish("bystander", ["undisturbed"])
    assert bystander.message() == Message("bystander", b"undisturbed")
    node.check_log()


def test_a_wamp_client_at_the_mqtt_port_is_refused(node):
    with WebSocketClient(node.mqtt_port) as client:
        assert client.shake_hands().startswith(b"HTTP/1.1 400")
    assert node.logged("handshake_refused", "supported: mqtt") == 1
    with RawSocketClient(node.mqtt_port) as client:
        client.send(b"\x7f\xf1\0\0")
        assert client.at_end()
    assert node.logged("handshake_refused", "does not accept rawsocket") == 1


@pytest.mark.parametrize("version", [3, 4, 5])
def test_an_mqtt_client_at_a_wamp_port_is_refused(node, version):
    with RawClient(node.wamp_port) as client:
        client.send(connect_packet("lost", version))
        assert client.read(4) == packet(CONNACK, b"\0\1") and client.at_end()
    assert node.logged("handshake_refused", "does not accept mqtt", "`protocols`") == 1


def test_an_mqtt_websocket_at_a_wamp_port_is_refused(node):
    with WebSocketClient(node.wamp_port) as client:
        assert client.shake_hands(subprotocols="mqtt").startswith(b"HTTP/1.1 400")
    assert node.logged("handshake_refused", "WAMP subprotocol") == 1


def test_tls_at_a_plain_port_is_refused(node):
    context = ssl.create_default_context()  # on a busy machine, this takes longer than the listener waits
    with socket.create_connection(("127.0.0.1", node.mqtt_port)) as plain, pytest.raises(ssl.SSLError):
        context.wrap_socket(plain, server_hostname="localhost")
    assert node.logged("begin with TLS", "no `tls` section", "mqtt://") == 1


@pytest.mark.parametrize(
    ("data", "answer", "cause"),
    [
        (connect_packet("future", 6), [Reply(CONNACK, reasons=(1,))], "level 6 is not supported; use MQTT 3.1"),
        (packet(mqtt.PINGREQ), [], "the first packet is not CONNECT"),
        (b"\x10\xff\xff\x7f", [], "2097155 bytes"),
    ],
    ids=["version", "no CONNECT", "too large"],
)
def test_a_wrong_first_packet_is_refused(node, data, answer, cause):
    with Client(node.mqtt_port, 4) as client:
        client.send(data)
        assert client.until_closed() == answer
    assert node.logged("mqtt_refused", cause) == 1


def test_a_client_that_never_completes_connect_is_disconnected(node):
    with Client(node.mqtt_port) as silent, Client(node.mqtt_port) as slow:
        with suppress(ConnectionError):
            for byte in connect_packet("x" * 500):
                slow.send(bytes((byte,)))
                time.sleep(0.05)
        assert silent.until_closed() == slow.until_closed() == []
    assert node.logged("mqtt_refused", "no complete CONNECT", "opening_timeout_s") == 1


@pytest.mark.limit("_NATIVE_ELEMENTS_MAX")
@pytest.mark.parametrize(
    ("topic", "payload", "reason", "cause"),
    [
        ("wamp/session/on_join", b"", 0x90, "is reserved"),
        ("x" * 1025, b"", 0x90, "uri_bytes_max"),
        ("/" * 64, b"", 0x90, "uri_components_max"),
        ("$SYS/uptime", b"", 0x87, "below $SYS"),
        ("native/a", b"21.5 degrees", 0x99, "not valid JSON"),
        ("native/a", b"[1]", 0x99, "not an object with `args`"),
        ("native/a", b'{"args": 1}', 0x99, "mqtt.payloads"),
        ("native/a", b'{"args": [%b1]}' % (b"1," * 200_000), 0x83, "more than 200000 elements"),
    ],
    ids=lambda value: value if isinstance(value, str) and len(value) < 30 else "",
)
def test_a_message_that_can_never_be_published_is_refused(node, topic, payload, reason, cause):
    for version in (5, 4):
        with connect(node.port, version=version) as client:
            client.subscribe("#", "$SYS/#")
            client.send(mqtt.publish_packet(version, mqtt.Message(topic, payload, 1, retain=True, id=100)))
            if version == 5:
                assert client.reply(mqtt.PUBACK).reason == reason
            elif reason != 0x83:
                assert client.reply(mqtt.PUBACK).id == 100
            assert client.pending() == []  # it fails if a further PUBACK comes first
        assert node.logged("mqtt_refused", cause, "5.0'" if version == 5 else "3.1.1'") == 1


def test_dots_do_not_lead_below_sys(node):
    with connect(node.mqtt_port) as client:
        assert client.publish("$SYS.uptime", qos=1) == 0x87


@pytest.mark.limit("_SHARING_MAX")  # the filter or message is refused
@pytest.mark.parametrize(
    ("filters", "reason", "cause"),
    [
        (["x" * 1025], 0x8F, "uri_bytes_max"),
        ([f"+/{number}/#" for number in range(257)], 0x97, "more than 256 filters"),
        ([f"many/{number}" for number in range(301)], 0x97, "session_subscriptions_max"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_filter_that_cannot_be_served_is_refused_alone(node, filters, reason, cause):
    with connect(node.port) as client:
        assert client.subscribe(*filters) == (*[0] * (len(filters) - 1), reason)
        assert client.pending() == []
    assert node.logged("mqtt_refused", "SUBSCRIBE", cause) == 1


def test_a_listener_without_durable_sessions_refuses_a_shared_subscription(node):
    with connect(node.mqtt_port) as client:
        assert client.subscribe("$share/group/a") == (0x9E,)
        assert client.pending() == []
    assert node.logged("mqtt_refused", "SUBSCRIBE", "shared subscriptions") == 1


@pytest.mark.limit("FILTERS_MAX", "USER_PROPERTIES_MAX")
@pytest.mark.parametrize(
    ("kind", "body", "reason", "cause"),
    [
        (mqtt.SUBSCRIBE, b"\0\1\0" + mqtt.field("a/#/b") + b"\0", 0x81, "is not a topic filter"),
        (mqtt.SUBSCRIBE, b"\0\1\0" + b"\0\1a\0" * 10_001, 0x97, "more than 10000 topic filters"),
        (mqtt.PUBLISH, b"\0\1a" + mqtt.properties(5, {"user": [("", "")] * 1001}), 0x97, "1000 user properties"),
        (mqtt.PUBLISH, mqtt.field("a/+") + b"\0", 0x81, "contains a wildcard"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_packet_that_breaks_a_rule_ends_its_connection(node, kind, body, reason, cause):
    with connect(node.port) as client:
        client.send(packet(kind, body, 2 * (kind == mqtt.SUBSCRIBE)))
        assert client.until_closed() == [Reply(DISCONNECT, reasons=(reason,))]
    assert node.logged(cause) == 1


def test_an_event_without_an_mqtt_name_is_skipped_and_logged_once(node):
    with connect(node.port) as client, node.session() as backend:
        client.subscribe("odd/#")
        for topic in ("odd.a/b", "odd.a/b", "odd.c++", "odd.fine"):
            backend.publish(topic)
        assert client.message().topic == "odd/fine"
    assert node.logged("mqtt_undelivered", "odd.c++") == node.logged("mqtt_undelivered", "odd.a/b", "no MQTT name") == 1


def test_an_absent_codec_loses_only_its_messages(node):
    with connect(node.port) as client, node.session() as backend:
        client.subscribe("absent/#", "present")
        assert client.publish("absent/a", "x", 1) == 0x80
        for topic in ("absent.a", "present"):
            backend.publish(topic)
        assert client.message().topic == "present"
    assert node.logged("mqtt_refused", "nobody.decode") == node.logged("mqtt_undelivered", "nobody.encode") == 1


def test_a_failing_codec_loses_only_its_messages(node):
    with connect(node.port) as client, node.session() as codec:
        codec.register("failing.decode")
        codec.register("failing.encode")
        client.subscribe("failing/#")
        client.send(*(mqtt.publish_packet(5, Message("failing/a", b"x", 1, id=number)) for number in (1, 2)))
        codec.connection.send([ERROR, INVOCATION, codec.next(INVOCATION)[1], {}, "com.example.bad", ["no checksum"]])
        codec.answer_invocation([7])
        assert [client.reply(PUBACK).reason for _ in range(2)] == [0x99, 0x99]
        for result in (7, "good"):
            codec.publish("failing.a")
            codec.answer_invocation([result])
        assert client.message().payload == b"good"
    assert node.logged("mqtt_refused", "no checksum") == node.logged("mqtt_undelivered", "neither binary") == 1


def never_reading(port, client_id):
    line = socket.socket()
    line.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
    line.settimeout(mqtt.PATIENCE_S)
    line.connect(("127.0.0.1", port))
    return connect(line, client_id)


@pytest.mark.parametrize("qos", [0, 1])
def test_a_client_that_never_reads_loses_qos_0_or_else_its_session(node, qos):
    with never_reading(node.port, f"deaf{qos}") as deaf, connect(node.port) as publisher:
        deaf.subscribe("loud", options=qos)
        publisher.subscribe("loud")
        for _ in range(400):
            assert publisher.publish("loud", bytes(30 * KIB), 1) == 0
            assert publisher.message().topic == "loud"
        assert node.logged("mqtt_undelivered", f"deaf{qos}", "raise limits.client_queue_bytes_max") == 1
        if qos:
            assert deaf.until_closed()[-1] == Reply(DISCONNECT, reasons=(0x97,))
        else:
            assert 0 < len(deaf.pending()) < 400


@pytest.mark.limit("mqtt.client_queue_bytes_max")
def test_a_client_that_only_pings_and_never_reads_is_disconnected(node):
    with never_reading(node.port, "pinger") as deaf, connect(node.port) as publisher:
        deaf.subscribe("filler")
        for _ in range(400):  # millions of answers would take long to fill the kernel's buffers
            publisher.publish("filler", bytes(30 * KIB), 1)

        def flood():
            with suppress(OSError):
                deaf.send(packet(mqtt.PINGREQ) * 20_000)

        threading.Thread(target=flood, daemon=True).start()
        assert node.logged("it does not read") == 1


def test_a_flood_of_refusals_is_summarized_in_the_log(node):
    with connect(node.port) as client:
        client.send(mqtt.publish_packet(5, Message("wampha/flood")) * 1000)
        assert client.pending() == []
    assert node.logged("mqtt_refused", "more within")
    assert node.log(node.mark).count("wampha/flood") <= 5 * AUDIT_LINES_MAX
