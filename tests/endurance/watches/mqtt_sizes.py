"""MQTT at its limits. No client may miss a message, and no event-loop iteration may be long enough to cost a lease."""

from __future__ import annotations

import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any, Final

from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Trial, Watching
from tests.support import mqtt
from tests.support.mqtt import Client, Message, connect_packet, field, packet
from tests.support.mqtt_cluster import accept_many, address_of, cpu_s
from tests.support.mqtt_packets import publish, subscribe, unsubscribe
from tests.support.nodes import NodeProcess
from wampha.extensions.mqtt.wire.packets import FAILURE

_LEASE_S: Final = 0.5
_PATIENCE_S: Final = 240.0
_WAVE: Final = 500  # clients that connect at once
_PACKET_BYTES: Final = 1_990_000
_MAPPINGS: Final = [{"uri": f"{each}.*", "type": "native", "serializer": each} for each in ("json", "cbor")]


def configure(node: NodeProcess) -> None:
    accept_many(node, retained_topics_max=200_000, retained_bytes_max=2**31)
    mqtt.accept_mqtt(node, payloads=_MAPPINGS)
    node.settings["node"]["data_dir"] = f"{node.name}.data"


class Run(ExitStack):
    """The clients of a part, at a `share` of its full size. Each of its steps runs inside `measured`."""

    def __init__(
        self,
        nodes: Sequence[NodeProcess],
        share: float,
        measured: Callable[[str], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        super().__init__()
        self._nodes: Final = nodes
        self.share: Final = share
        self.measured: Final = measured

    def scaled(self, number: int) -> int:
        return max(1, round(number * self.share))

    def client(self, node: int = 0, buffer_bytes: int = 0) -> Client:
        line = self.enter_context(socket.socket())
        if buffer_bytes:
            line.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
        line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        line.settimeout(_PATIENCE_S)
        line.connect(address_of(self._nodes[node]))
        return Client(line)

    def connect(self, node: int = 0, buffer_bytes: int = 0, **options: Any) -> Client:
        return mqtt.connect(self.client(node, buffer_bytes).socket, **options)

    def waves(self, count: int, filters: Callable[[int], Iterable[str]], **options: Any) -> Iterator[Client]:
        """Yield clients that have subscribed with QoS 1."""
        for first in range(0, count, _WAVE):
            wave = {number: self.client() for number in range(first, min(count, first + _WAVE))}
            for number, client in wave.items():
                client.send(connect_packet(f"device{number}", **options), subscribe(filters(number), 1))
            for client in wave.values():
                assert client.reply(mqtt.CONNACK).reason == 0
                assert set(client.reply(mqtt.SUBACK).reasons) == {1}
                yield client


def publish_all(client: Client, topics: list[str], payload: bytes, *, retain: bool = True) -> None:
    for first in range(0, len(topics), 1000):
        part = topics[first : first + 1000]
        client.send(*(publish(each, payload, 1, retain) for each in part))
        assert max(client.reply(mqtt.PUBACK).reason for _ in part) < FAILURE


def retained(run: Run) -> None:
    count = run.scaled(100_000)
    topics = [f"big/device{number * 7919 % count}/state" for number in range(count)]  # not in the order of their names
    publisher = run.connect()
    with run.measured(f"retain {len(topics)} topics with QoS 1"):
        publish_all(publisher, topics, b"0".ljust(100))
    for version, (text, qos, is_slow) in enumerate((("#", 0, False), ("big/+/#", 1, False), ("#", 0, True)), 1):
        name = f"a {'slow' if is_slow else 'fast'} client subscribes to {text} with QoS {qos}; 1 % change meanwhile"
        with run.connect(-1, 4096 * is_slow) as client, run.measured(name):
            client.send(subscribe([text], qos))
            time.sleep(0.1)
            publish_all(publisher, topics[::100], (b"%d" % version).ljust(100))
            client.reply(mqtt.SUBACK)
            publisher.publish("big/end", qos=1)
            time.sleep(3 * run.share * is_slow)
            last: dict[str, bytes] = {}
            while (message := client.message()).topic != "big/end":
                assert message.payload >= last.get(message.topic, b""), "an older message came later"
                last[message.topic] = message.payload
            assert last.keys() >= set(topics) and {int(last[each]) for each in topics[::100]} == {version}
    with run.measured("10 clients subscribe to # and never read"):
        deaf = [run.connect(-1, 4096) for _ in range(10)]
        for client in deaf:
            client.send(subscribe(["#"]))
        for client in deaf:
            client.reply(mqtt.SUBACK)
    with run.measured("they leave"):
        for client in deaf:
            client.close()


def clients(run: Run) -> None:
    count, publisher = run.scaled(10_000), run.connect(-1)
    will = Message("status", b"offline")
    with run.measured(f"{count} clients connect, each with a will and two filters"):
        devices = list(run.waves(count, lambda number: ("all", f"device/{number}/+"), keep_alive=600, will=will))
    with run.measured("10 broadcasts with QoS 1"):
        publish_all(publisher, ["all"] * 10, b"x" * 100, retain=False)
        for device in devices:
            assert {device.message().topic for _ in range(10)} == {"all"}
    publish_all(publisher, [f"config/{number}" for number in range(100)], b"x" * 100)
    with run.measured("all subscribe to #, which has 100 retained messages"):
        for device in devices:
            device.send(subscribe(["#"]))
        for device in devices:
            device.reply(mqtt.SUBACK)
            while device.message().topic != "config/99":
                pass
    for device in devices:
        device.send(unsubscribe(["#"]))
    for device in devices:
        assert device.reply(mqtt.UNSUBACK)
    publisher.subscribe("status")
    with run.measured("all vanish, and their wills are published"):
        for device in devices:
            device.close()
        for _ in devices:
            publisher.message()


def offline(run: Run) -> None:
    count, publisher = run.scaled(50_000), run.connect(-1)
    with run.measured(f"{count} clients connect, subscribe to two topics, and leave their sessions"):
        for device in run.waves(count, lambda number: ("all", f"device/{number}"), session_expiry=3600):
            device.send(packet(mqtt.DISCONNECT))
            device.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")  # it frees the port
            device.close()
    with run.measured("a message with QoS 1 for each"):
        publish_all(publisher, [f"device/{number}" for number in range(count)], b"x" * 100, retain=False)
    with run.measured("3 broadcasts with QoS 1"):
        publish_all(publisher, ["all"] * 3, b"x" * 100, retain=False)
    with run.connect(client_id="device0", clean=False) as device:
        assert [device.message().topic for _ in range(4)] == ["device/0", "all", "all", "all"]
    with run.measured("25 more: at full size, the queues reach their total limit"):
        publish_all(publisher, ["all"] * 25, b"x" * 100, retain=False)


def worst_input(share: float) -> Iterator[tuple[str, bytes]]:
    """Yield streams that stay within the limits, each for a new connection."""
    size, many = round(_PACKET_BYTES * share), round(10_000 * share)
    numbered = [f"filter/{number}/+/#" for number in range(many)]
    yield f"{many} filters, subscribed and unsubscribed", subscribe(numbered) + unsubscribe(numbered)
    yield f"{many} refused filters", subscribe(f"$share/group/{number}" for number in range(many))
    for name, text in (("dots", "."), ("slashes", "/"), ("spaces", "\u2003"), ("wildcards", "+/")):
        long = text * (65_000 // len(text.encode()))
        yield f"filters of 64 kB of {name}", subscribe([f"{long}/#"] * max(1, size // 65_010))
    alias = publish("." * 65_000, topic_alias=1) + publish("", topic_alias=1) * many
    yield f"{many} messages with the alias of a refused topic", alias
    sharing = [f"{'a/' * depth}+/{number}/#" for depth in range(30) for number in range(256)][:many]
    yield f"100 messages that {len(sharing)} filters must check", subscribe(sharing) + publish("a/" * 40) * 100
    matching = ["/".join(each) for each in product("a+", repeat=14)][:many]
    yield (
        f"10 messages that match {many} filters",
        subscribe(matching, subscription_id=7) + publish("a/" * 13 + "a") * 10,
    )
    own = subscribe(["#"])
    yield "100 messages with 1,000 user properties", own + publish("a", user=[("name", "value")] * 1000) * 100
    yield f"the same filter {many} times", subscribe(["+"] * many)
    yield f"native JSON with {9 * many} objects", own + publish("json/x", b'{"args":[%b1]}' % (b"{}, " * 9 * many))
    for topic, kind in (("value", "value"), ("json/x", "native")):
        for name, text in (("numbers", b"1,"), ("objects", b"{},"), ("escapes", b'"\\u0000AA==",')):
            body = text * (size // len(text))
            yield f"{kind} JSON with {size} bytes of {name}", own + publish(topic, b'{"args":[%b1]}' % body)
        yield f"{kind} JSON with {size} levels", own + publish(topic, b"[" * size)
    yield f"native CBOR with {19 * many} numbers", own + publish("cbor/x", b"\xa1\x64args\x9f%b\xff" % bytes(19 * many))
    floods = {
        "PINGREQ": packet(mqtt.PINGREQ),
        "PUBLISH": publish("a"),
        "PUBLISH with QoS 1": publish("a", qos=1),
        "PUBLISH with QoS 2": publish("a", qos=2) + packet(mqtt.PUBREL, b"\0\1", 2),
        "PUBLISH with RETAIN": publish("a", b"x", retain=True),
        "refused PUBLISH": publish("wamp"),
        **{name: packet(getattr(mqtt, name), b"\0\1") for name in ("PUBACK", "PUBREC", "PUBCOMP")},
        "SUBSCRIBE": subscribe(["+"]),
        "SUBSCRIBE and UNSUBSCRIBE": subscribe(["b"]) + unsubscribe(["b"]),
    }
    for name, each in floods.items():
        yield f"{2 * many} times {name}", own + each * 2 * many


def packets(run: Run) -> None:
    for name, stream in worst_input(run.share):
        with run.connect() as client, run.measured(name):
            last = packet(mqtt.UNSUBSCRIBE, b"\0\2\0" + field("end"), 2)
            writer = threading.Thread(target=client.send, args=(stream, last), daemon=True)
            writer.start()
            while isinstance(found := client.next(), Message) or found[:2] != (mqtt.UNSUBACK, 2):
                pass
            writer.join()
            client.disconnect()


PARTS: Final = {each.__name__: each for each in (retained, clients, packets, offline)}


class AtSize(Feature):
    """Run the part that the step's case names, and measure the CPU time and the memory of each of its steps."""

    def __init__(self, share: float) -> None:
        self._share: Final = share

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            configure(node)
            node.prefix[:] = [sys.executable, "-m", "tests.chaos.timed_twistd", str(_times(node))]
            node.environment["PYTHONPATH"] = str(Path(__file__).parents[3])

    def watch(self, trial: Trial) -> Watching:
        with trial.cluster.clients.inside(), Run(list(trial.cluster), self._share, partial(_measured, trial)) as run:
            PARTS[trial.case](run)
        yield from ()


def _times(node: NodeProcess) -> Path:
    return node.log_path.with_suffix(".times")


@contextmanager
def _measured(trial: Trial, name: str) -> Iterator[None]:
    nodes, first = list(trial.cluster), trial.cluster["a"]
    offsets, before_s, size = [_times(node).stat().st_size for node in nodes], cpu_s(*nodes), first.resident_bytes()
    yield
    time.sleep(0.3)  # for the step's aftermath
    texts = [_times(node).read_text()[at:] for node, at in zip(nodes, offsets, strict=True)]
    trial.most(f"{name}: longest iteration", longest_s := max(map(float, " ".join(texts).split()), default=0.0), "s")
    trial.most(f"{name}: CPU time", cpu_s(*nodes) - before_s, "s")
    trial.most(f"{name}: growth of memory", (first.resident_bytes() - size) / 1e6, "MB")
    if longest_s > _LEASE_S:
        trial.broken(f"{name}: an iteration of {longest_s} s could cost a lease")
