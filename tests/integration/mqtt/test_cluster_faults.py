"""Client ids, wills, retained messages and kept sessions while nodes fail (protocol rules 170-179).

The tests share a cluster, and each leaves it whole.
"""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from contextlib import ExitStack, suppress
from operator import attrgetter

import pytest

from tests.chaos.proxy import FAIR, Proxy, Weather
from tests.endurance.watches.fleet import Fleet
from tests.endurance.watches.hops import PREFIX, Hopped, Traffic
from tests.support.mqtt import CONNACK, DISCONNECT, Client, Message, connect, connect_packet, packet, publish_packet
from tests.support.mqtt_cluster import drain, mqtt_cluster, stop, wait_until_ready
from tests.support.ports import free_ports

KEPT = {"clean": False, "session_expiry": 600}


@pytest.fixture(scope="module")
def proxy():
    with Proxy() as made:
        yield made


@pytest.fixture(scope="module")
def _cluster(tmp_path_factory, proxy):
    with mqtt_cluster(tmp_path_factory.mktemp("faults"), proxy=proxy) as cluster:
        for node, port in zip(cluster, free_ports(3), strict=True):
            first = node.settings["listeners"][0]
            first["mqtt"]["durable_sessions"] = False  # these rules are about sessions in memory
            durable = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "mqtt": {"durable_sessions": True}}
            node.settings["listeners"].append({"auth": first["auth"], "protocols": ["mqtt"], **durable})
            node.durable_port = port
        yield cluster


@pytest.fixture
def nodes(_cluster, proxy):
    proxy.set(FAIR)
    for node in _cluster:
        node.resume() if node.running() else node.launch()
    wait_until_ready(*_cluster)
    yield _cluster
    _cluster.check_logs()


def offline(name, **properties):
    return Message(f"{name}/status", b"offline", 1, True, properties)


def seen(watcher, name):
    """Return the watcher's payloads that precede a new message through the log."""
    watcher.publish(f"{name}/status", "end", 1, True)
    return list(iter(lambda: watcher.message().payload, b"end"))


def retained(node, wanted):
    with connect(node.port) as reader:
        reader.subscribe(wanted)
        return {each.topic: each.payload for each in reader.pending()}


def connect_at_once(ports, name, **options):
    """Connect with one client id at all ports. Return the only connection that lives."""
    clients, alive = [Client(port) for port in ports], []
    for client in clients:
        client.send(connect_packet(name, **options))
    for client in clients:
        with suppress(EOFError):  # it was replaced before its CONNACK
            client.connack = client.reply(CONNACK)
    for client in clients:
        try:
            client.pending()
            alive.append(client)
        except (EOFError, OSError, AssertionError):  # the last: DISCONNECT came instead of PINGRESP
            client.close()
    assert len(alive) == 1
    return alive[0]


@pytest.mark.parametrize("options", [{}, KEPT], ids=["clean", "kept"])
def test_one_of_several_connections_with_a_client_id_lives(nodes, options):
    a, b, c = ports = [node.port for node in nodes]
    name = f"twin{len(options)}"
    with ExitStack() as stack:
        former = stack.enter_context(connect(a, name, **options))
        for each in [(a, b), (b, c), ports, (c, c, a)] * 4:
            client = connect_at_once(each, name, **options)
            stack.enter_context(client)
            assert client.connack.present == bool(options)
            assert [reply.reason for reply in former.until_closed()] == [0x8E]
            former = client


@pytest.mark.limit("_TAKERS_MAX")
def test_two_nodes_can_copy_a_long_queue_at_once(nodes):
    a, b, c = nodes
    with connect(a.port, "hoarder", receive_maximum=1, **KEPT) as device, connect(a.port) as sender:
        device.subscribe("hoard", options=1)
        for number in range(100):
            sender.publish("hoard", bytes([number]) * 50_000, 1)
        connect_at_once((b.port, c.port), "hoarder", receive_maximum=1, **KEPT).close()
        with connect(a.port, "hoarder", **KEPT) as returned:
            assert [returned.message().payload[0] for _ in range(100)] == list(range(100))
            assert returned.pending() == []
            returned.disconnect(session_expiry=0)


@pytest.mark.parametrize("options", [{}, KEPT], ids=["clean", "kept"])
def test_no_will_follows_a_disconnect_that_the_next_connect_races(nodes, options):
    ports, name = [node.port for node in nodes], f"polite{len(options)}"
    with connect(ports[0]) as watcher, ExitStack() as stack:
        watcher.subscribe(f"{name}/status")
        for number in range(12):
            device = stack.enter_context(connect(ports[number % 3], name, will=offline(name), **options))
            last = [Message(f"{name}/status", b"%d" % (2 * number + n), retain=not n) for n in (0, 1)]
            device.send(*(publish_packet(5, each) for each in last), packet(DISCONNECT))
        stack.enter_context(connect(ports[0], name, **options))
        assert [int(watcher.message().payload) for _ in range(24)] == list(range(24))
        assert seen(watcher, name) == []


@pytest.mark.parametrize("kind", ["port", "durable_port"])
def test_a_delayed_will_survives_a_hand_over_and_a_return_cancels_it(nodes, kind):
    a, b, c = nodes
    port = attrgetter(kind)
    delays = {"moves": 2, "returns": 5, "leaves": 3, "undelayed": 0}
    with connect(c.port) as watcher, ExitStack() as stack:
        watcher.subscribe(f"{kind}/+/status")
        for name, delay_s in delays.items():
            will = offline(f"{kind}/{name}", will_delay=delay_s, user=[("a", "b")], correlation_data=b"\xff")
            stack.enter_context(connect(port(a), kind + name, will=will, **KEPT))
        stack.enter_context(connect(port(b), kind + "moves", **KEPT))
        stopped_at = time.monotonic()
        a.ask_to_end()
        assert watcher.message().topic == f"{kind}/undelayed/status"
        will = watcher.message()
        assert time.monotonic() - stopped_at >= delays["leaves"]
        assert (will.topic, will.properties) == (
            f"{kind}/leaves/status",
            {"user": [("a", "b")], "correlation_data": b"\xff"},
        )
        assert all(stack.enter_context(connect(port(c), kind + name, **KEPT)).connack.present for name in delays)
        a.exit_status()
        time.sleep(max(0.0, stopped_at + delays["returns"] + 0.5 - time.monotonic()))
        assert seen(watcher, f"{kind}/end") == []
    for name in delays:  # every node would count a durable session as offline in later tests
        connect(port(c), kind + name).disconnect()


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_the_will_of_a_lost_node_comes_once_and_before_online(nodes, fault):
    a, b, c = nodes
    clean, kept, gone = names = [f"{fault}/{each}" for each in ("clean", "kept", "gone")]
    with ExitStack() as stack:
        for name in names:
            device = connect(a.port, name, will=offline(name, will_delay=600), **({} if name == clean else KEPT))
            stack.enter_context(device).publish(f"{name}/status", "online", 1, True)
        watchers = {name: stack.enter_context(connect(c.port)) for name in names}
        for name, watcher in watchers.items():
            watcher.subscribe(f"{name}/status", options=0x20)
        getattr(a, fault)()
        for name, options in ((clean, {}), (kept, KEPT)):  # CONNACK comes at the first attempt
            device = stack.enter_context(connect(b.port, name, will=offline(name), **options))
            assert not device.connack.present
            device.publish(f"{name}/status", "online", 1, True)
        assert watchers[gone].message().payload == b"offline"
        a.resume() if a.running() else a.launch()
        wait_until_ready(a)
        for node in nodes:
            assert retained(node, f"{fault}/#") == {
                f"{n}/status": b"offline" if n == gone else b"online" for n in names
            }
        assert [seen(watchers[name], name) for name in names] == [[b"offline", b"online"]] * 2 + [[]]


@pytest.mark.parametrize("options", [{}, KEPT], ids=["clean", "kept"])
def test_a_message_that_a_paused_node_has_accepted_precedes_those_of_the_next_connection(nodes, proxy, options):
    def wake():
        proxy.set(FAIR)
        c.resume()

    (a, _, c), name = nodes, f"late{len(options)}"
    with connect(c.port, name, **options) as old:
        old.publish(name, "first", 1, True)
        for other in "ab":  # the node cannot pass the next message on
            proxy.set(Weather(swallows=True), other, "c")
        old.send(publish_packet(5, Message(name, b"old", 1, True, id=9)))
        time.sleep(0.1)
        c.pause()
        (timer := threading.Timer(3.2, wake)).start()
        try:
            with connect(a.port, name, **options) as new:
                new.publish(name, "new", 1, True)
        finally:
            timer.join()
        wait_until_ready(c)
        with connect(c.port) as last:
            last.publish(f"{name}/end", "end", 1, True)
        assert retained(c, name) == {name: b"new"}


def test_a_minority_serves_nobody_and_all_nodes_agree_after_the_split(nodes, proxy):
    a, b, c = nodes
    with connect(c.port, "islander", will=offline("split"), **KEPT) as islander, Client(c.port) as late:
        for topic in ("split/changed", "split/deleted"):
            islander.publish(topic, "before", 1, True)
        for other in "ab":
            proxy.set(Weather(swallows=True), other, "c")
        islander.send(publish_packet(5, Message("split/changed", b"minority", 1, True, id=9)))
        late.send(connect_packet("late", **KEPT))
        with connect(a.port, "islander", **KEPT) as returned:
            assert not returned.connack.present
            for topic, payload in (("status", "online"), ("changed", "majority"), ("deleted", "")):
                returned.publish(f"split/{topic}", payload, 1, True)
            assert islander.until_closed() == late.until_closed() == []
            proxy.set(FAIR)
            wait_until_ready(c)
            for node in nodes:
                assert retained(node, "split/#") == {"split/status": b"online", "split/changed": b"majority"}
            assert returned.pending() == []
            returned.subscribe("split/mail", options=1)
        with connect(b.port) as sender:
            sender.publish("split/mail", "kept", 1)
        with connect(c.port, "islander", **KEPT) as returned:  # the fenced node can move sessions again
            assert returned.message().payload == b"kept"


@pytest.mark.limit("_RETRY_MAX_S")
@pytest.mark.parametrize("trial", ["clean-kill", "asleep-stop"])
def test_a_fleet_reconnects_at_once(nodes, trial):
    node = next(each for each in nodes if each is not nodes.leader())
    fleet = Fleet(trial, 350, node, [each for each in nodes if each is not node])
    with asyncio.Runner() as runner:
        runner.run(fleet.connect())
        node.kill() if trial.endswith("kill") else node.ask_to_end()
        assert runner.run(fleet.fail_over()) == []
    assert trial.endswith("kill") or node.exit_status() in (0, -signal.SIGTERM)


def test_hopping_clients_lose_nothing_in_a_drain_and_a_rolling_restart(nodes, proxy):
    slow = Weather(delay_s=0.005, jitter_s=0.01)
    proxy.set(slow, "b", "c")
    with (traffic := Traffic(list(nodes), seed=1)).flowing():
        time.sleep(1)
        drain(nodes["b"])
        for node in nodes:
            stop(node)
            proxy.set(FAIR)  # far from its leader, a node gets no lease while the log grows (protocol rule 13)
            wait_until_ready(node.launch())
            proxy.set(slow, "b", "c")
    assert traffic.verdict.violations == []


@pytest.mark.parametrize(
    ("got", "qos", "fault"),
    [
        ([0, 1, 2], 2, ""),
        ([0, 1, 0, 1, 2], 1, ""),
        ([0, 2], 1, "lost"),
        ([0, 2, 1], 1, "reordered"),
        ([0, 1, 1, 2], 2, "doubled"),
    ],
)
def test_the_checker_of_the_hops_finds_each_kind_of_fault(got, qos, fault):
    traffic = Traffic([], seed=1)
    for number in range(3):
        for what in ("sent", "done"):
            traffic.record("p2", what, PREFIX, "p2", number)
    for number in got:
        traffic.record(f"s{qos}", "got", PREFIX, "p2", number)
    Hopped(traffic.run, traffic.verdict, PREFIX).check_arrivals([f"s{qos}"])
    assert [each.kind.split()[1] for each in traffic.verdict.violations] == fault.split()
