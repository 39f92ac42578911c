"""Devices keep their messages and get their commands despite a rate limit, a full queue or a failed authorizer."""

from __future__ import annotations

import socket
import ssl
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, suppress

import pytest

from tests.support import mqtt
from tests.support.manual import blocks
from tests.support.mqtt import DISCONNECT, PUBACK, PUBREC, SUBACK, Message, connect, packet, publish_packet
from tests.support.mqtt_cluster import accept_many
from tests.support.mqtt_packets import publish, subscribe
from tests.support.nodes import ALL_RIGHTS, eventually, free_ports, providing
from tests.support.wampclient import ERROR, INVOCATION, YIELD
from wampha.cli.configure.certs import Authority, write

PASSWORD = "only for this test"
KEPT = {"clean": False, "session_expiry": 600}
ROLES = [
    {**ALL_RIGHTS, "name": "worker"},
    {**ALL_RIGHTS, "name": "limited", "limits": {"session_messages_per_s": 20, "session_messages_burst": 5}},
    {"name": "asked", "authorizer": "backend.authorize"},
]


def add_users(node):
    """Give each role a user of its name."""
    realm, listener = node.settings["realms"][0], node.settings["listeners"][0]
    realm["roles"] = [providing(ALL_RIGHTS, "backend.authorize", "work.up1", "work.up2"), *ROLES]
    users = {role["name"]: {"ticket": PASSWORD, "role": role["name"]} for role in ROLES}
    listener["auth"]["ticket"] = {"principals": users}


@pytest.fixture(scope="module")
def site(deploy, tmp_path_factory):
    folder = tmp_path_factory.mktemp("temporary")
    write(folder, "localhost", *Authority.new(30).sign("localhost", [], 10))

    def configure(node):
        add_users(node)
        node.settings["realms"][0]["queues"] = [
            {"name": name, "uri": name, "call": f"work.{name}", "bytes_max": 131072} for name in ("up1", "up2")
        ]
        (node.tls_port,) = free_ports(1)
        tls = {"certificate": "localhost.pem", "key": "localhost.key"}
        listeners = node.settings["listeners"]
        listeners.append({**listeners[0], "endpoint": f"tcp:{node.tls_port}:interface=127.0.0.1", "tls": tls})

    return deploy(configure, folder)


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_ping_passes_a_throttled_backlog_and_a_close_does_not(site, has_tls):
    line = socket.create_connection(("127.0.0.1", site.a.tls_port if has_tls else site.a.port), mqtt.PATIENCE_S)
    if has_tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        line = context.wrap_socket(line)
    with connect(site.b.port) as reader:
        reader.subscribe("state")
        with connect(line, username="limited", password=PASSWORD) as device:
            device.send(*(publish("state", b"%1000d" % number) for number in range(100)))
            device.send(publish("last", qos=1))
            device.pending()  # it fails if PUBACK comes first
            device.send(packet(DISCONNECT))
            if has_tls:
                line.setblocking(False)
                with suppress(ssl.SSLError):  # don't wait for the node's own alert
                    line.unwrap()
        assert [int(reader.message().payload) for _ in range(100)] == list(range(100))


@pytest.mark.parametrize(("qos", "kind"), [(1, PUBACK), (2, PUBREC)])
def test_a_full_job_queue_closes_a_device_each_time_and_its_persistent_session_keeps_commands(site, qos, kind):
    topic = f"up{qos}"
    state = publish_packet(4, Message(topic, b"%20000d" % 1, qos, id=1))
    with connect(site.b.port) as sender, site.c.session() as worker:
        queued = 0
        while sender.publish(topic, "0".rjust(20_000), 1) == 0:
            queued += 1
        for _ in range(3):
            with connect(site.a.port, topic, 4, clean=False) as device:
                device.subscribe(f"cmd{qos}", options=1)
                device.send(state)
                assert device.until_closed() == []
        sender.publish(f"cmd{qos}", "on", 1)
        worker.register(f"work.{topic}", concurrency=1)

        def next_job():
            return int(worker.answer_invocation([], timeout_s=mqtt.PATIENCE_S)[4][1])

        assert [next_job() for _ in range(queued)] == [0] * queued

        def is_taken():
            with connect(site.a.port, topic, 4, clean=False) as device, suppress(EOFError):
                assert device.message(acknowledge=False).payload == b"on"
                device.send(state)
                return device.reply(kind).id == 1
            return False

        # A finished job takes room until the log has its outcome.
        eventually(is_taken, mqtt.PATIENCE_S, "the queue has room")
        assert next_job() == 1


@pytest.mark.parametrize("text", ["$share/g/jobs", "jobs"])
def test_the_manuals_script_removes_one_queued_message(site, text):
    name = f"consumer{len(text)}"
    login = {"username": "worker", "password": PASSWORD, **KEPT}
    with connect(site.a.port, name, **login) as consumer, connect(site.b.port) as sender:
        consumer.subscribe(text, options=1)
        consumer.disconnect()
        for payload in "1{2":
            sender.publish("jobs", payload, 1)
    (script,) = blocks("docs/reference/mqtt.md", "python")
    command = [sys.executable, "-c", script, "127.0.0.1", str(site.a.port), "worker", PASSWORD, name]
    subprocess.run(command, input=b"k\nr\nq\n", check=True, timeout=60)
    with connect(site.a.port, name, **login) as consumer:
        assert [consumer.message().payload for _ in range(2)] == [b"1", b"2"]


def authorize(backend, is_repaired, is_over):
    """Raise errors until the repair, and then forbid only the topic `secret`."""
    backend.register("backend.authorize")
    while not is_over.is_set():
        with suppress(TimeoutError):
            _, request, _, _, (_, uri, *_), *_ = backend.next(INVOCATION, 1)
            if is_repaired.is_set():
                backend.connection.send([YIELD, request, {}, [uri != "secret"]])
            else:
                backend.connection.send([ERROR, INVOCATION, request, {}, "app.no_database"])


@pytest.mark.long(".venv/bin/pytest tests/integration/mqtt/test_temporary_failures.py")
@pytest.mark.parametrize("is_absent", [False, True])
def test_a_fleet_that_connects_during_an_authorizers_outage_gets_its_commands(fresh_cluster, is_absent):
    cluster = fresh_cluster()
    nodes = list(cluster)
    for node in nodes:
        accept_many(node)
        add_users(node)
    cluster.start()
    is_repaired, is_over = threading.Event(), threading.Event()
    with ExitStack() as stack:
        backend = stack.enter_context(nodes[0].session())
        authorizer = threading.Thread(target=authorize, args=(backend, is_repaired, is_over), daemon=True)
        stack.callback(authorizer.join)
        stack.callback(is_over.set)
        if not is_absent:
            authorizer.start()
        began = time.monotonic()
        devices = []
        for first in range(0, 2000, 200):  # these devices don't reconnect, so no CONNECT may time out on a busy machine
            wave = [stack.enter_context(failing_device(nodes[n % 3], n)) for n in range(first, first + 200)]
            assert all(device.reply(mqtt.CONNACK).reason == 0 for device in wave)
            devices += wave
        time.sleep(max(0, began + 15 - time.monotonic()))
        is_repaired.set()
        if is_absent:
            authorizer.start()
        repaired_at = time.monotonic()
        refused = sum(device.reply(SUBACK).reasons == (0x80, 0x80) for device in devices)
        assert refused > 0
        sender = stack.enter_context(connect(nodes[1].port))
        hearing = set()
        while len(hearing) < len(devices):
            sender.publish("secret")
            sender.publish("cmd")
            time.sleep(3)
            for device in devices:
                device.send(packet(mqtt.PINGREQ))
            for device in devices:
                while isinstance(message := device.next(), Message):
                    assert message.topic == "cmd"
                    hearing.add(device)
            assert time.monotonic() - repaired_at < 60, len(hearing)
        recovery_s = time.monotonic() - repaired_at
        print(f"outage: {repaired_at - began:.0f} s; refused at first: {refused}; recovery: {recovery_s:.0f} s")


def failing_device(node, number):
    """Send CONNECT and SUBSCRIBE without waiting. Every second device has a kept session."""
    device = mqtt.Client(node.port)
    options = KEPT if number % 2 else {}
    device.send(mqtt.connect_packet(f"device{number}", username="asked", password=PASSWORD, **options))
    device.send(subscribe(["secret", "cmd"], 1))
    return device
