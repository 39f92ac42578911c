"""A real Mosquitto and its converted node admit the same logins, reads and writes. `make test-bridge` runs this file.

MOSQUITTO names another program than Debian's.
"""

from __future__ import annotations

import getpass
import itertools
import os
import random
import re
import shutil
import socket
import ssl
import subprocess
import sys
import textwrap
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.integration.mqtt.mosquitto.sides import Side, settle
from tests.support import mqtt
from tests.support.mosquitto_acl import NAMES, TOPICS, allows, random_acl
from tests.support.nodes import START_S, eventually
from tests.support.ports import free_ports
from wampha.cli.configure.certs import CA, Authority, write

pytestmark = pytest.mark.long("make test-bridge")

SAMPLE = Path(__file__).with_name("sample")
PAGE = Path(__file__).parents[4] / "docs/migrate/mosquitto.md"
WAMPHA = (sys.executable, "-m", "wampha")


@contextmanager
def running(folder, ports, *command):
    def is_listening():
        assert run.poll() is None, log.read_text()
        with suppress(ConnectionError):
            for port in ports:
                socket.create_connection(("127.0.0.1", port)).close()
            return True

    log = folder / "log"
    with log.open("wb") as file, subprocess.Popen(command, cwd=folder, stdout=file, stderr=file) as run:
        try:
            eventually(is_listening, START_S, "the listeners", log.read_text)
            yield
            run.terminate()
            run.wait(START_S)
        finally:
            run.kill()


def mosquitto(folder, ports):
    own = folder / "as-user.conf"
    own.write_text(f"user {getpass.getuser()}\n{(folder / 'mosquitto.conf').read_text()}")
    return running(folder, ports, os.environ.get("MOSQUITTO", "/usr/sbin/mosquitto"), "-c", own)


def convert(folder):
    """Write config.yaml, without a port for monitoring. Return the command's result."""
    command = (*WAMPHA, "convert", "mosquitto-config", "mosquitto.conf", "-o", "config.yaml")
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 2), done.stderr
    with (folder / "config.yaml").open("a") as file:
        file.write("monitoring: null\n")
    return done


def node(folder, ports):
    return running(folder, ports, *WAMPHA, "run", "-c", "config.yaml")


def log_in(stack, port, login, number):
    """Return a client, or None if it is refused. A login is (user, password, client id, TLS context)."""
    user, password, client_id, context = login
    try:
        where = socket.create_connection(("127.0.0.1", port), mqtt.PATIENCE_S)
        where.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client = mqtt.Client(context.wrap_socket(where, server_hostname="127.0.0.1") if context else where)
        stack.callback(client.close)
        client.send(mqtt.connect_packet(client_id or f"id{number}", username=user, password=password))
        return client if client.reply(mqtt.CONNACK).reason == 0 else None
    except (EOFError, ssl.SSLError, ConnectionError):
        return None


def successes(port, logins, topics, filters=("#", "$x/#", "$SYS/#")):
    """Return each login, write and read that succeeds. Each client subscribes to all filters, and writes everywhere."""
    with ExitStack() as stack:
        tried = {at: log_in(stack, port, login, at) for at, login in enumerate(logins)}
        clients = {(at, *logins[at][:3]): client for at, client in tried.items() if client}
        found = {(port, who, "login") for who in clients}
        for client, (number, text) in itertools.product(clients.values(), enumerate(filters, 1)):
            client.subscribe(text, subscription_id=number)
        for (who, client), topic in itertools.product(clients.items(), topics):
            if client.publish(topic, f"probe {who[0]}", 1) == 0:
                found.add((port, who, "write", topic))
        for who, client in clients.items():
            found |= {
                (port, who, "read", each.topic, filters[number - 1], each.payload)
                for each in client.pending()
                if each.payload.startswith(b"probe")
                for number in each.properties["subscription_id"]
            }
            client.disconnect()
    return found


def on_both(folder, ports, logins, *arguments):
    """Return the successes on Mosquitto, and those on its converted node."""
    results = []
    for broker in (mosquitto, node):
        with broker(folder, ports):
            results.append({each for port in ports for each in successes(port, logins, *arguments)})
    return results


def test_the_sample_admits_the_same_logins_reads_and_writes(tmp_path):
    folder, ports = shutil.copytree(SAMPLE, tmp_path / "sample"), free_ports(2)
    for name, port, free in zip(("mosquitto.conf", "conf.d/local.conf"), ("1883", "1884"), ports, strict=True):
        (folder / name).write_text((folder / name).read_text().replace(port, str(free)))
    assert convert(folder).returncode == 0
    checked = subprocess.run((*WAMPHA, "check", "config.yaml"), cwd=folder, capture_output=True, text=True, check=True)
    assert "warning" not in checked.stdout + checked.stderr
    users = ("admin", "sensor", "z2m/bridge", "ann.b", "old", "a+b")
    logins = [
        *((name, f"{name}!", "", None) for name in users),
        *((None, None, client_id, None) for client_id in ("lamp", "1.5", "*", "%", "{authid}")),
        *((name, password, "", None) for name, password in (("admin", "old!"), ("old", "old"), ("eve", "eve!"))),
    ]
    topics = [
        *(f"users/{name}{end}" for name in (*users[:-1], "ann/b") for end in ("", "/x", "/locked", "/status")),
        *(f"devices/{name}/state" for name in ("lamp", "1.5", "1/5", "*", "%", "", "{authid}", "id3")),
        *("public", "public/a/b", "guestbook", "guestbook/a", "a/secret", "a/secret" + "/b" * 40, "public/secret/a"),
        *("home/kitchen/temperature", "home/hall/temperature", "home/kitchen", "/odd//1.5 */100%", "/odd//1.5 a/100%"),
        *("devices/a/orders/lamp", "devices/a/orders/lamp/b/c", "devices/a/orders/fan", "$x/a", "$SYS/a"),
        *("zigbee2mqtt/bridge/request/a", "zigbee2mqtt/bridge/request/a/b", "$SYS/broker/connection/lamp/state"),
    ]
    filters = ("#", "$x/#", "$SYS/#", "+/+/+", "users/+/status/#", "home/#", "guestbook", "public/a/b")
    theirs, ours = on_both(folder, ports, logins, topics, filters)
    assert ours == theirs
    assert [sum(each[0] == port and each[2] == "login" for each in ours) for port in ports] == [11, 6]
    assert {each[2] for each in ours} == {"login", "read", "write"}


def test_certificates_name_the_same_users(tmp_path):
    authority, (port,) = Authority.new(30), free_ports(1)
    write(tmp_path, CA, authority.key, authority.certificate)
    logins = []
    for name, issuer in (("server", authority), ("admin", authority), ("lamp", authority), ("eve", Authority.new(30))):
        write(tmp_path, name, *issuer.sign(name, ["127.0.0.1"], 30))
        context = ssl.create_default_context(cafile=tmp_path / f"{CA}.pem")
        context.load_cert_chain(tmp_path / f"{name}.pem", tmp_path / f"{name}.key")
        logins.append(("admin", "admin!", "", context))
    logins.append(("admin", "admin!", "", ssl.create_default_context(cafile=tmp_path / f"{CA}.pem")))
    (tmp_path / "mosquitto.conf").write_text(
        f"listener {port} 127.0.0.1\ncafile {CA}.pem\ncertfile server.pem\nkeyfile server.key\n"
        "require_certificate true\nuse_identity_as_username true\n"
        f"acl_file {SAMPLE / 'home.acl'}\npassword_file {SAMPLE / 'passwords'}\n"
    )
    convert(tmp_path)
    theirs, ours = on_both(tmp_path, [port], logins, ["users/lamp/a", "users/admin/a", "users/lamp/locked", "a"])
    assert ours == theirs
    assert {(each[1][0], each[3]) for each in ours if each[2] == "write" and each[1][0] != 1} == {(2, "users/lamp/a")}


def test_random_acls_never_grant_more_and_grant_the_same_unless_a_line_is_named(tmp_path):
    rng, ports, lines = random.Random(1), free_ports(12), ["per_listener_settings true"]
    (tmp_path / "passwords").touch()
    for name in (*NAMES, "root"):
        subprocess.run(("mosquitto_passwd", "-b", "passwords", name, "!"), cwd=tmp_path, check=True)
    for port in ports:
        (tmp_path / f"{port}.acl").write_text(f"{random_acl(rng)}user root\ntopic readwrite #\ntopic readwrite $x/#\n")
        lines += (
            f"listener {port} 127.0.0.1",
            "allow_anonymous true",
            "password_file passwords",
            f"acl_file {port}.acl",
        )
    (tmp_path / "mosquitto.conf").write_text("\n".join(lines))
    remarks = convert(tmp_path).stderr
    logins = [(user, user and "!", client_id, None) for user, client_id in zip((*NAMES, None), "acbz", strict=True)]
    theirs, ours = on_both(tmp_path, ports, [*logins, ("root", "!", "", None)], TOPICS)
    for port, (at, (user, _, client_id, _)), topic in itertools.product(ports, enumerate(logins), TOPICS):
        acl, who = (tmp_path / f"{port}.acl").read_text(), (at, *logins[at][:3])
        read = (port, who, "read", topic, "$x/#" if topic[0] == "$" else "#", b"probe 4")
        assert allows(acl, user, client_id, "write", topic) is ((port, who, "write", topic) in theirs)
        assert allows(acl, user, client_id, "read", topic) is (read in theirs)
    assert ours <= theirs
    exact = {port for port in ports if f"{port}.acl" not in remarks}
    assert exact and not {each for each in theirs - ours if each[0] in exact}


def test_the_relay_of_the_guide_carries_each_message_once_and_copies_retained_ones(tmp_path):
    acl, relay = map(textwrap.dedent, re.findall(r"```text\n(.*?) *```", PAGE.read_text(), re.DOTALL))
    (old, new, own), (before, after, between) = free_ports(3), (tmp_path / each for each in ("old", "new", "relay"))
    for folder, port in ((before, old), (after, new)):
        folder.mkdir()
        (folder / "acl").write_text(f"topic home/#\n{acl}")
        subprocess.run(("mosquitto_passwd", "-c", "-b", folder / "passwd", "relay", "change-me"), check=True)
        (folder / "mosquitto.conf").write_text(
            f"listener {port} 127.0.0.1\nallow_anonymous true\npassword_file passwd\nacl_file acl\n"
        )
    assert convert(after).returncode == 0
    relay = re.sub(r"(old|\w)\.example\.com:1883", lambda m: f"127.0.0.1:{old if m[1] == 'old' else new}", relay)
    assert "example" not in relay
    between.mkdir()
    (between / "mosquitto.conf").write_text(relay.replace("1884", str(own)))
    with mosquitto(before, [old]), node(after, [new]), ExitStack() as stack:
        stayed, moved = Side(stack, old, "home"), Side(stack, new, "home")
        stayed.publish("earlier", "kept", retain=True)
        stack.enter_context(mosquitto(between, [own]))
        settle(stayed, moved)
        stayed.publish("up", "1")
        moved.publish("down", "2", retain=True)
        settle(stayed, moved)
        assert [side.heard(topic) for side in (stayed, moved) for topic in ("up", "down")] == [["1"], ["2"]] * 2
        assert stayed.retained() == moved.retained() == {"earlier": "kept", "down": "2"}


def test_a_kept_session_gets_the_same_queued_messages_after_a_restart(tmp_path):
    (port,), kept, queued = free_ports(1), {"clean": False, "session_expiry": 600}, []
    (tmp_path / "mosquitto.conf").write_text(
        f"persistence true\nlistener {port} 127.0.0.1\nallow_anonymous true\n"
        f"acl_file {SAMPLE / 'home.acl'}\npassword_file {SAMPLE / 'passwords'}\n"
    )
    convert(tmp_path)
    for broker in (mosquitto, node):
        with broker(tmp_path, [port]):
            sleeper = mqtt.connect(port, "lamp", **kept)
            assert sleeper.subscribe("#", options=1) == (1,)
            sleeper.disconnect()
            with mqtt.connect(port, username="admin", password="admin!") as admin:
                for topic in ("private", "devices/a/orders/fan", "devices/a/orders/lamp", "public/last"):
                    assert admin.publish(topic, "on", 1) == 0
        with broker(tmp_path, [port]), mqtt.connect(port, "lamp", **kept) as sleeper:
            queued.append([sleeper.message().topic for _ in range(2)])
    assert queued == [["devices/a/orders/lamp", "public/last"]] * 2
