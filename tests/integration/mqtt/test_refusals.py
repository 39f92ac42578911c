"""The node limits and counts all that an MQTT client sends, and no refusal makes a library repeat a message forever."""

from __future__ import annotations

import time
from contextlib import ExitStack, closing
from typing import NamedTuple

import pytest

from tests.integration.mqtt.libraries import PASSWORD, USER, JavaScript, JavaScriptDevice, Options, PahoDevice, Received
from tests.support import mqtt
from tests.support.mqtt import PUBACK, Message, connect, publish_packet
from tests.support.nodes import ALL_RIGHTS, START_S, eventually, free_ports, providing
from tests.support.plugins import rules
from tests.support.wampclient import ERROR, INVOCATION
from wampha.limits import KIB

BOTH = {"publish": True, "subscribe": True}
PER_S = 20
PERMISSIONS = [
    *({"uri": f"{name}.*", "allow": BOTH} for name in ("open", "native", "absent", "coded", "ordered")),
    {"uri": "checked.*", "allow": BOTH, "payload": "wampha.plugin.rules.check"},
    {"uri": "closed.*"},
]
ROLES = [
    {"name": "device", "permissions": PERMISSIONS, "authorizer": "wampha.plugin.rules.authorize"},
    {"name": "orphan", "permissions": PERMISSIONS, "authorizer": "nobody.authorize"},
    {"name": "asked", "authorizer": "backend.authorize"},
    {"name": "guest", "permissions": [{"uri": "hall", "allow": {"subscribe": True}}]},
    {**ALL_RIGHTS, "name": "limited", "limits": {"session_messages_per_s": PER_S, "session_messages_burst": 1}},
    {"name": "watcher", "permissions": [{"uri": "*", "allow": {"subscribe": True, "presence": True}}]},
]
AUTHORIZERS = ("nobody.authorize", "backend.authorize")
CODECS = ("nobody.decode", "nobody.encode", "codec.decode", "codec.encode")
PAYLOADS = [
    {"uri": "native.*", "type": "native"},
    {"uri": "absent.*", "type": "dynamic", "decoder": "nobody.decode", "encoder": "nobody.encode"},
    {"uri": "coded.*", "type": "dynamic", "decoder": "codec.decode", "encoder": "codec.encode"},
]


@pytest.fixture(scope="module")
def site(deploy, tmp_path_factory):
    """Each role has a user of its name. The libraries' user is a device, and an orphan at the second listener."""
    folder = tmp_path_factory.mktemp("refusals")
    (folder / "rules.wasm").write_bytes(rules())

    def configure(node):
        (realm,), (listener,) = node.settings["realms"], node.settings["listeners"]
        realm["roles"] = [providing(ALL_RIGHTS, *AUTHORIZERS, *CODECS), *ROLES]
        realm["presence"] = [{"uri": "hall", "leave_s": 0.1}, {"uri": "room.*", "leave_s": 0.1}]
        realm["history"] = [{"uri": "ordered.*", "ordered": True}]
        users = {role["name"]: {"ticket": PASSWORD, "role": role["name"]} for role in ROLES}
        listener["auth"]["ticket"] = {"principals": users}
        listener["mqtt"] |= {"payloads": PAYLOADS, "packet_bytes_max": 200 * KIB, "repeat_max_s": 1}
        (node.orphans,) = free_ports(1)
        auth = {"ticket": {"principals": {USER: users["orphan"]}}}
        node.settings["listeners"].append(
            {**listener, "endpoint": f"tcp:{node.orphans}:interface=127.0.0.1", "auth": auth}
        )
        node.settings["plugins"] = [{"name": "rules", "module": "rules.wasm", "fuel": 1_000_000}]
        node.settings["limits"] = {"kept_event_bytes_max": 64 * KIB, "authenticator_timeout_s": 2}

    return deploy(configure, folder)


def log_in(node, role, **options):
    return connect(node.port, username=role, password=PASSWORD, **options)


# ---- limits


@pytest.mark.limit("mqtt.filter_size")
@pytest.mark.parametrize("tail", ["ab/" * 63, "x" * 1025 + "/"], ids=["levels", "bytes"])
def test_a_filter_that_no_topic_can_match_is_refused(site, tail):
    longest = "open/+/" + "abcdefghijklmno/" * 62
    with connect(site.a.port) as client, connect(site.b.port) as publisher:
        assert client.subscribe(f"open/+/{tail}#", f"+/a/{tail}#", f"{longest}#") == (0x8F, 0x8F, 0)
        publisher.publish(topic := longest.replace("+", "1").rstrip("/"))
        assert client.message().topic == topic


def test_a_refused_filter_has_no_effect(site):
    with connect(site.b.port) as publisher, log_in(site.a, "guest") as guest:
        publisher.publish("hall", "old", 1, retain=True)
        assert guest.subscribe("hall/#") == (0x87,)
        publisher.publish("hall", "new", 1)
        assert guest.pending() == []
        with site.c.session() as backend:
            assert backend.call("wamp.subscription.lookup", ["hall"]) == [[None]]


def test_a_filter_with_a_wildcard_makes_nobody_present(site):
    with log_in(site.a, "limited") as wide, log_in(site.a, "watcher") as exact, connect(site.b.port) as publisher:
        publisher.publish("room/1", "old", 1, retain=True)
        assert wide.subscribe("room/1/#") == exact.subscribe("room/1") == (0,)
        publisher.publish("room/1", "new")
        assert [wide.message().payload for _ in range(2)] == [b"old", b"new"]
        exact.subscribe("wampha/presence/room/1")
        while "watcher" not in (listed := exact.message().payload.decode()):
            assert "limited" not in listed
        assert "limited" not in listed


@pytest.mark.parametrize(
    "send",
    [
        lambda client: client.publish("wamp/x", qos=1),
        lambda client: client.publish("$SYS/x"),
        lambda client: client.publish("native/a", "no JSON", 1),
        lambda client: client.publish("absent/a", "x", 1),
        lambda client: client.send(publish_packet(5, Message("open/twice", b"", 2, id=1))),
        lambda client: client.subscribe("$share/group/a"),
        lambda client: client.unsubscribe("unknown"),
    ],
    ids=["reserved", "$SYS", "payload", "decoder", "duplicate", "filter", "unsubscribe"],
)
def test_the_rate_limit_counts_what_the_router_never_sees(site, send):
    with log_in(site.a, "limited") as client:
        began = time.monotonic()
        for _ in range(6):
            send(client)
        client.send(mqtt.packet(mqtt.PINGREQ))
        while client.next().kind != mqtt.PINGRESP:
            pass
        assert time.monotonic() - began >= 4 / PER_S


def test_only_a_permitted_message_or_will_reaches_a_decoder(site):
    with site.b.session() as backend, log_in(site.a, "guest") as guest, log_in(site.a, "asked") as asked:
        backend.register("codec.decode")
        backend.register("backend.authorize")
        assert guest.publish("coded/a", "forbidden", 1) == guest.publish("native/a", "no JSON", 1) == 0x87
        log_in(site.a, "guest", will=Message("coded/a", b"forbidden"), reason=0x87).close()
        asked.send(*(publish_packet(5, Message(f"coded/{number}", b"x", 1, id=number)) for number in (1, 2)))
        calls = [backend.answer_invocation([answer])[4] for answer in (False, True, {"args": [1]}, True)]
        assert [each[1] for each in calls] == ["coded.1", "coded.2", "coded/2", "coded.2"]
        assert [asked.reply(PUBACK).reason < 0x80 for _ in range(2)] == [False, True]
        backend.leave()
    eventually(lambda: "'guest' may not publish to 'coded.a'" in site.log(), START_S, "a record", site.log)


@pytest.mark.parametrize(
    ("error", "reason"), [("wamp.error.not_authorized", 0x99), ("crossbar.error.max_concurrency_reached", 0x80)]
)
def test_only_a_decoder_that_is_unavailable_causes_a_temporary_refusal(site, error, reason):
    with site.b.session() as codec, connect(site.a.port) as client:
        codec.register("codec.decode")
        client.send(publish_packet(5, Message("coded/a", b"x", 1, id=1)))
        codec.connection.send([ERROR, INVOCATION, codec.next(INVOCATION)[1], {}, error])
        assert client.reply(PUBACK).reason == reason
        codec.leave()


# ---- libraries


class Cause(NamedTuple):
    topic: str
    payload: str = "x"
    retain: bool = False
    closes: tuple[int, ...] = ()  # the protocol levels at which the node may close the connection before it gives up
    url: str = "mqtt://127.0.0.1:{0.port}"
    will: Received | None = None


CAUSES = {
    "forbidden": Cause("closed/a"),
    "reserved topic": Cause("wamp/a"),
    "long topic": Cause("open/" + "x" * 1100),
    "payload type": Cause("native/a"),
    "check says no": Cause("checked/a", "!N"),
    "check traps": Cause("checked/a", "!T"),
    "check lacks fuel": Cause("checked/a", "!L"),
    "check has a wrong answer": Cause("checked/a", "!W"),
    "check has an error of WAMP": Cause("checked/a", "!U"),
    "too large to check": Cause("checked/a", "x" * 70 * KIB),
    "too large to retain": Cause("open/large", "x" * 70 * KIB, retain=True),
    "too large for a history": Cause("ordered/a", "x" * 70 * KIB),
    "large will": Cause("open/a", will=Received("open/will", "x" * 17_000)),
    "authorizer traps": Cause("asked/!T"),
    "authorizer has a wrong answer": Cause("asked/!W"),
    "authorizer has an error": Cause("asked/!X", closes=(4,)),
    "authorizer is absent": Cause("asked/a", closes=(4,), url="mqtt://127.0.0.1:{0.orphans}"),
    "decoder is absent": Cause("absent/a", closes=(4,)),
    "large packet": Cause("open/a", "x" * 300 * KIB, closes=(4, 5)),
    "large packet over WebSocket": Cause("open/a", "x" * 300 * KIB, closes=(4, 5), url="ws://127.0.0.1:{0.port}/mqtt"),
    "control character": Cause("open/\1", closes=(4, 5)),
    "wildcard": Cause("open/+", closes=(4, 5)),
}


def start(site, javascript, library, version, cause):
    options = Options(cause.url.format(site.a), __file__, version, will=cause.will)
    return PahoDevice(options) if library == "paho" else JavaScriptDevice(javascript, options)


@pytest.mark.parametrize(("version", "qos"), [(4, 1), (4, 2), (5, 2)])
@pytest.mark.parametrize("library", ["paho", "mqtt.js"])
def test_with_repeat_max_s_a_library_gets_past_each_refusal(site, library, version, qos):
    causes = dict(CAUSES)
    if library == "paho":
        del causes["wildcard"]  # it raises an error
    if version == 5:
        del causes["large will"]  # CONNACK has the reason
    if qos == 2:
        del causes["authorizer is absent"]  # it takes longest
    with closing(JavaScript()) as javascript, ExitStack() as stack, connect(site.b.port) as reader:
        reader.subscribe("open/next")
        devices = {}
        for number, (name, cause) in enumerate(causes.items()):
            devices[name] = device = start(site, javascript, library, version, cause)
            stack.callback(device.end, clean=False)
            device.next("connected")
            topic = f"{cause.topic}/{library}{version}{qos}{number}"  # paho has no client id, so all look alike
            device.start("publish", topic=topic, payload=cause.payload, qos=qos, retain=cause.retain)
        for name, device in devices.items():
            device.next("done")
            assert device.events["connected"].empty() or version in causes[name].closes, name
            device.publish(Received("open/next", name, qos))
            assert reader.message().payload.decode() == name
