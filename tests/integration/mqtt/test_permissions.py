"""Logins, permissions and rate limits apply to MQTT clients as they do to WAMP clients."""

from __future__ import annotations

import socket
import ssl
import time

import jwt
import pytest
from cryptography.hazmat.primitives import hashes

from tests.support import mqtt
from tests.support.mqtt import PUBACK, Message, connect, publish_packet
from tests.support.nodes import ALL_RIGHTS, NodeProcess, free_ports, providing
from tests.support.plugins import rules
from tests.support.signing import signing_key
from tests.support.wampclient import ERROR, EVENT, INVOCATION, Session
from wampha.cli.configure.certs import CA, Authority, write

BOTH = {"publish": True, "subscribe": True}
SECRET = "a secret that is long enough for HS256"
DEVICES = ("aa:bb", "aa%3Abb", "Zoë 1.5", "#", "guessed")
ROLES = [
    providing(ALL_RIGHTS, "auth.authorize"),
    {"name": "device", "permissions": [{"uri": "devices.{authid}.*", "allow": BOTH}]},
    {"name": "reader", "permissions": [{"uri": "*", "allow": {"subscribe": True}}, {"uri": "house.secret.*"}]},
    {"name": "asked", "authorizer": "auth.authorize"},
    {"name": "checked", "permissions": [{"uri": "*", "allow": BOTH, "payload": "wampha.plugin.rules.check"}]},
    {**ALL_RIGHTS, "name": "limited", "limits": {"session_messages_per_s": 100, "session_messages_burst": 5}},
]


class Node(NodeProcess):
    def __init__(self, folder):
        port, self.encrypted, self.proxied = free_ports(3)
        self.folder, authority = folder, Authority.new(30)
        write(folder, CA, authority.key, authority.certificate)
        issued = {name: authority.sign(name, ["127.0.0.1"], 30) for name in ("server", "known", "unknown")}
        for name, pair in issued.items():
            write(folder, name, *pair)
        (folder / "rules.wasm").write_bytes(rules())
        principals = {
            **{name: {"ticket": "password", "role": "device"} for name in DEVICES},
            **{role["name"]: {"ticket": "password", "role": role["name"]} for role in ROLES[2:]},
            "lamp:1": {"ticket": "password", "role": "anonymous"},  # with its certificate, it is only a device
            "filtered": {"ticket": "password", "role": "reader", "realm": "filtered"},
            "writer": {"ticket": "password", "role": "anonymous", "realm": "filtered"},
        }
        tickets = {"ticket": {"principals": principals, "tokens": ["users"]}}
        holder = {"certificate-sha256": issued["known"][1].fingerprint(hashes.SHA256()).hex(), "role": "device"}
        filtered = {"name": "filtered", "roles": [ROLES[0], ROLES[2]], "pattern_subscriptions": "filtered"}

        def listener(port, auth, realm="realm1", **more):
            endpoint = f"tcp:{port}:interface=127.0.0.1"
            return {
                "endpoint": endpoint,
                "protocols": ["websocket", "mqtt"],
                "mqtt": {"realm": realm, "payloads": [{"uri": "native", "type": "native"}]},
                "auth": auth,
                **more,
            }

        tls = {"certificate": "server.pem", "key": "server.key", "client_ca": "ca.pem"}
        unverified = {"anonymous": {"role": "reader", "authid": "writer"}}
        proxies = {"addresses": ["127.0.0.1"], "header": "proxy-protocol"}
        settings = {
            "plugins": [{"name": "rules", "module": "rules.wasm"}],
            "tokens": {"users": {"issuer": "test", "audience": "wampha", "secret": SECRET, "role": "device"}},
            "realms": [{"name": "realm1", "roles": ROLES}, filtered],
            "limits": {"identity_failures_max": 2},
            "listeners": [
                listener(port, {**tickets, "anonymous": {"role": "anonymous"}}),
                listener(self.encrypted, {"tls": {"principals": {"lamp:1": holder}}}, tls=tls),
                listener(self.proxied, {**tickets, **unverified}, "filtered", trusted_proxies=proxies),
            ],
        }
        super().__init__(folder, "a", port, settings)

    def user(self, name, password="password", **options):
        return connect(self.port, username=name, password=password, **options)

    def through_proxy(self, name, password="password", address="192.0.2.1", **options):
        line = socket.create_connection(("127.0.0.1", self.proxied), mqtt.PATIENCE_S)
        line.sendall(f"PROXY TCP4 {address} 192.0.2.99 4711 1883\r\n".encode())
        return connect(line, username=name, password=password, **options)

    def with_certificate(self, name, **options):
        context = ssl.create_default_context(cafile=self.folder / "ca.pem")
        context.load_cert_chain(self.folder / f"{name}.pem", self.folder / f"{name}.key")
        plain = socket.create_connection(("127.0.0.1", self.encrypted), mqtt.PATIENCE_S)
        return connect(context.wrap_socket(plain, server_hostname="127.0.0.1"), **options)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("permissions")).serving() as node:
        yield node


def owns(client, name):
    return client.subscribe(f"devices/{name}/#") == (0,) and client.publish(f"devices/{name}/state", "on", 1) == 0


@pytest.mark.parametrize(("name", "uri"), [("aa:bb", "aa:bb"), ("aa%3Abb", "aa%253Abb"), ("Zoë 1.5", "Zoë%201%2E5")])
def test_a_user_owns_only_the_topics_with_its_name(node, name, uri):
    with node.user(name) as device, node.session() as backend:
        backend.subscribe(f"devices.{uri}.state")
        assert owns(device, name)
        assert device.message().payload == b"on" and backend.next(EVENT)[4] == ["on"]
        for other in {*DEVICES[:3], "aa"} - {name}:
            assert device.subscribe(f"devices/{other}/#") == (0x87,)
            assert device.publish(f"devices/{other}/state", "on", 1) == 0x87


@pytest.mark.parametrize("name", ["aa:bb", "#"])
def test_no_name_allows_a_wider_filter(node, name):
    with node.user(name) as device:
        assert device.subscribe("#", "devices/#", "devices/+/state", "devices/+/#", "+/aa:bb/#") == (0x87,) * 5


def test_a_will_needs_the_permission_to_publish(node):
    will = Message("devices/other/state", b"gone")
    with connect(node.port) as watcher:
        watcher.subscribe("devices/+/state")
        node.user("aa:bb", will=will, reason=0x87).close()
        node.user("aa:bb", will=will, version=4).close()
        node.user("aa:bb", will=will._replace(topic="devices/aa:bb/state")).close()
        assert watcher.message().topic == "devices/aa:bb/state"


def test_a_filter_that_includes_a_denied_topic_is_refused(node):
    with node.user("reader") as newer, node.user("reader", version=4) as older:
        assert newer.subscribe("#", "house/#", "house/+/door", "house/hall/#") == (0x87, 0x87, 0x87, 0)
        assert older.subscribe("house/secret/code", "house/hall") == (0x80, 0)
        assert older.publish("house/hall/light", "on", 1) == 0
        assert newer.pending() == []


@pytest.mark.parametrize("text", ["#", "house/#", "+/+/door", "house/+/#"])
def test_a_filtered_realm_leaves_out_denied_messages_whether_live_or_retained(node, text):
    with node.through_proxy("writer") as writer, node.through_proxy("filtered") as reader:
        for retain in (True, False):
            for room in ("secret", "hall"):
                writer.publish(f"house/{room}/door", "open", 1, retain)
            if retain:
                assert reader.subscribe(text) == (0,)
            assert reader.message() == Message("house/hall/door", b"open", retain=retain)
            assert reader.pending() == []


def test_wildcards_show_neither_the_routers_topics_nor_those_with_a_dollar(node):
    with connect(node.port) as client, connect(node.port) as explicit:
        client.publish("$own/retained/x", "x", 1, retain=True)
        client.subscribe("#", "+/#", "+/+/+", "+/session/on_join")
        explicit.subscribe("wamp/session/on_join", "$own/#")
        assert explicit.message().topic == "$own/retained/x"
        with node.session() as backend:
            assert explicit.message().topic == "wamp/session/on_join"
            backend.publish("$own.live.x")
        assert not [each for each in client.pending() if each.topic.startswith(("wamp", "$"))]


def test_an_authorizer_decides_for_topics_and_filters(node):
    with node.session() as authorizer:
        authorizer.register("auth.authorize")
        with node.user("asked") as client:
            client.send(packet := publish_packet(5, Message("asked/1.5", b"x", 1, id=1)))
            assert authorizer.answer_invocation([False])[4][1:3] == ["asked.1%2E5", "publish"]
            assert client.reply(PUBACK).reason == 0x87
            client.send(mqtt.packet(mqtt.SUBSCRIBE, b"\0\2\0\0\7asked/+\0\0\6denied\0", 2), packet)
            asked = [authorizer.answer_invocation([answer])[4][1:3] for answer in (True, False, True)]
            assert asked == [["asked.", "subscribe"], ["denied", "subscribe"], ["asked.1%2E5", "publish"]]
            assert client.reply(mqtt.SUBACK).reasons == (0, 0x87)
            assert client.reply(PUBACK).reason == 0 and client.message().payload == b"x"
            client.send(publish_packet(5, Message("asked/failing", b"x", 1, id=3)))
            authorizer.connection.send([ERROR, INVOCATION, authorizer.next(INVOCATION)[1], {}, "com.example.bug"])
            assert client.reply(PUBACK).reason == 0x80


@pytest.mark.parametrize(("version", "reason"), [(5, 0x99), (4, 0)])
def test_a_plug_in_checks_and_replaces_payloads(node, version, reason):
    with node.user("checked", version=version) as client:
        client.subscribe("checked")
        assert [client.publish("checked", mark, 1) for mark in ("!N", "!X", "!R", "good")] == [reason, reason, 0, 0]
        client.publish("checked", "!N")
        client.publish("checked", "last")
        got = [client.message().payload for _ in range(3)]
        assert got == [b'{"args":["new"],"kwargs":{"k":1}}', b"good", b"last"]


def test_subscribers_never_see_what_a_plug_in_has_replaced(node):
    with node.user("checked") as client, node.session() as backend:
        backend.subscribe("native")
        client.publish("native", '{"args": ["!R", "private"]}')
        assert backend.next(EVENT)[3:] == [{}, ["new"], {"k": 1}]


def test_a_rate_limit_slows_a_publisher_and_loses_nothing(node):
    with node.user("limited") as client:
        client.subscribe("limited")
        began = time.monotonic()
        client.send(*(publish_packet(5, Message("limited", b"%d" % n, n % 3, id=n + 1)) for n in range(45)))
        assert [int(client.message().payload) for _ in range(45)] == list(range(45))
        assert time.monotonic() - began > 0.3


def test_failed_logins_are_limited_for_the_address_that_the_proxy_reports(node):
    for version, reason in ((5, 0x86), (4, 4)):
        node.through_proxy("writer", f"guess {version}", "192.0.2.66", version=version, reason=reason).close()
    with pytest.raises(EOFError):  # without CONNACK, so that libraries try again
        node.through_proxy("writer", address="192.0.2.66")
    node.through_proxy("writer", address="192.0.2.67").close()
    node.wait_for_log(r"authentication_failed .*192\.0\.2\.66.*Too many login attempts")


def test_a_wrong_password_does_not_fall_back_to_anonymous(node):
    for name in ("guessed", "nobody"):
        node.user(name, "wrong", reason=0x86).close()


@pytest.mark.parametrize("username", ["aa:bb", None])
def test_a_token_names_the_user(node, username):
    claims = {"iss": "test", "aud": "wampha", "sub": "corp:ann", "exp": time.time() + 600}
    with node.user(username, jwt.encode(claims, signing_key(SECRET))) as device:
        assert owns(device, "corp:ann") and not owns(device, "aa:bb")
    node.user(username, jwt.encode({**claims, "exp": 1}, signing_key(SECRET)), reason=0x86).close()


def test_a_certificate_names_the_user(node):
    with node.with_certificate("known", client_id="aa:bb") as device:
        assert owns(device, "lamp:1") and not owns(device, "aa:bb")
    node.with_certificate("unknown", reason=0x86).close()


KEPT = {"clean": False, "session_expiry": 60}


def test_a_returning_client_gets_no_repeat_that_its_new_role_forbids(node):
    with node.user("lamp:1", client_id="demoted", **KEPT) as before, node.session() as backend:
        before.subscribe("vault", "devices/lamp:1/mail", options=1)
        for topic in ("vault", "devices.lamp:1.mail"):
            backend.publish(topic)
            before.message(acknowledge=False)
        before.unsubscribe("vault")
    with node.with_certificate("known", client_id="demoted", **KEPT) as after:
        assert after.connack.present
        assert [each.topic for each in after.pending()] == ["devices/lamp:1/mail"]


def test_an_unverified_name_gets_no_kept_session_of_another_role(node):
    with node.through_proxy("writer", client_id="trusted", **KEPT) as owner:
        owner.subscribe("orders", options=1)
        owner.disconnect()
    with Session(node.port, "websocket", "json", "filtered") as backend:
        backend.publish("orders", ["secret"], eligible_authrole=["anonymous"])
    node.through_proxy(None, None, client_id="trusted", reason=0x85, **KEPT).close()
    with node.through_proxy("writer", client_id="trusted", **KEPT) as owner:
        assert owner.message().payload == b"secret"
