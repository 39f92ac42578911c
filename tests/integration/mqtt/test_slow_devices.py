"""Slow and old devices get in and stay in, and one with an old password locks no other out."""

from __future__ import annotations

import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.fuzz.seats import masked_frame
from tests.support import mqtt
from tests.support.mqtt import CONNACK, Client, Message, connect, connect_packet, publish_packet
from tests.support.nodes import START_S, eventually, free_ports
from tests.support.transports import websocket_request
from wampha.cli.configure.certs import Authority, write

OLD_CIPHERS = ("ECDHE-RSA-AES128-SHA", "ECDHE-RSA-AES128-SHA256", "AES128-GCM-SHA256", "AES128-SHA256", "AES128-SHA")


@pytest.fixture(scope="module")
def site(deploy, tmp_path_factory):
    folder, key = tmp_path_factory.mktemp("slow"), rsa.generate_private_key(65537, 2048)
    authority = Authority.new(30)
    model = authority.certificate
    fields = (model.subject, model.subject, key.public_key(), 1, model.not_valid_before_utc, model.not_valid_after_utc)
    write(folder, "server", key, x509.CertificateBuilder(*fields).sign(authority.key, hashes.SHA256()))
    tls = {"certificate": "server.pem", "key": "server.key"}
    kinds = {
        "tls": {"tls": tls},
        "old": {"tls": {**tls, "ciphers": "ECDHE+AESGCM:ECDHE+AES:RSA+AES"}},
        "hasty": {"limits": {"opening_timeout_s": 0.5}},
        "hasty_tls": {"limits": {"opening_timeout_s": 0.5}, "tls": tls},
        "wamp": {"protocols": ["websocket"], "mqtt": {}},
    }

    def configure(node):
        (listener,) = node.settings["listeners"]
        users = {name: {"ticket": "new", "role": "anonymous"} for name in ("home", "guessed")}
        listener["auth"]["ticket"] = {"principals": users}
        node.ports = dict(zip(kinds, free_ports(len(kinds)), strict=True))
        for kind, more in kinds.items():
            merged = {**listener, "endpoint": f"tcp:{node.ports[kind]}:interface=127.0.0.1", **more}
            node.settings["listeners"].append({name: value for name, value in merged.items() if value})

    return deploy(configure, folder)


def dial(port):
    return socket.create_connection(("127.0.0.1", port), mqtt.PATIENCE_S)


def context(ciphers=None):
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    made.check_hostname, made.verify_mode = False, ssl.CERT_NONE
    if ciphers:
        made.maximum_version = ssl.TLSVersion.TLSv1_2
        made.set_ciphers(ciphers)
    return made


class Encrypted:
    """A TLS client whose caller sends the encrypted bytes."""

    def __init__(self, line):
        self._line, self._in, self._out = line, ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context().wrap_bio(self._in, self._out)

    def shake_hands(self, pause_s=0):
        while True:
            try:
                return self._tls.do_handshake()
            except ssl.SSLWantReadError:
                self._line.sendall(self._out.read())
                time.sleep(pause_s)
                pause_s, data = 0, self._line.recv(65536)
                assert data, "the node has closed the connection"
                self._in.write(data)

    def wrapped(self, data):
        self._tls.write(data)
        return self._out.read()


def upload(node, way, *, opening_s, upload_s):
    """Pause before CONNECT, and then send one message slowly, with a keep-alive of 3 s."""
    with dial(node.ports["tls"] if way == "tls" else node.port) as line:
        wrapped = bytes
        if way == "tls":
            encrypted = Encrypted(line)
            encrypted.shake_hands(opening_s)
            wrapped = encrypted.wrapped
        else:
            time.sleep(opening_s)
        if way == "websocket":
            line.sendall(websocket_request("mqtt"))
            assert line.recv(65536).startswith(b"HTTP/1.1 101")
            wrapped = partial(masked_frame, 2)
        line.sendall(wrapped(connect_packet("", keep_alive=3, will=Message(f"camera/{way}", b"lost"))))
        data = wrapped(publish_packet(5, Message(f"camera/{way}", bytes(1000))))
        for at in range(0, len(data), 10):
            line.sendall(data[at : at + 10])
            time.sleep(upload_s / 100)
        with suppress(ConnectionResetError):
            while line.recv(65536):  # until the keep-alive ends the silence
                pass


def test_a_device_may_take_long_to_connect_and_to_send_one_message(site):
    ways = ("tcp", "tls", "websocket")
    with connect(site.b.port) as reader, ThreadPoolExecutor() as pool, dial(site.a.ports["wamp"]) as browser:
        reader.subscribe("camera/+")
        list(pool.map(partial(upload, site.a, opening_s=7.5, upload_s=7), ways))
        got = [reader.message() for _ in range(6)]
        for way in ways:
            assert [each.payload for each in got if each.topic == f"camera/{way}"] == [bytes(1000), b"lost"]
        site.a.wait_for_log("sent no request within 5 s")  # a listener without MQTT keeps its default
        assert Client(browser).until_closed() == []


@pytest.mark.parametrize(
    ("kind", "sent", "cause"),
    [
        ("hasty", b"", "sent no request within 0.5 s"),
        ("hasty", b"GET /mqtt HTTP/1.1\r\n", "sent no complete websocket handshake within 0.5 s"),
        ("hasty_tls", b"\x16\x03\x01", "sent no complete TLS handshake within 0.5 s"),
    ],
)
def test_a_timeout_is_logged_with_its_cause_at_a_limited_rate(site, kind, sent, cause):
    with ExitStack() as stack:
        clients = [stack.enter_context(Client(site.a.ports[kind])) for _ in range(10)]
        for client in clients:
            client.send(sent)
        assert all(client.until_closed() == [] for client in clients)
    assert eventually(lambda: site.log().count(cause), START_S, cause, site.log) < 5
    assert "raise limits.opening_timeout_s" in site.a.wait_for_log(cause)


@pytest.mark.parametrize("cipher", OLD_CIPHERS)
def test_a_listener_admits_old_ciphers_only_if_it_names_them(site, cipher):
    with dial(site.a.ports["old"]) as line, connect(context(cipher).wrap_socket(line)) as client:
        assert client.socket.cipher()[0] == cipher
    with dial(site.a.ports["tls"]) as line, pytest.raises((ssl.SSLError, ConnectionError)):
        context(cipher).wrap_socket(line)
    site.a.wait_for_log("no shared cipher .*tls.ciphers")


def answer(node, user, password):
    with Client(node.port, 4) as client:
        client.send(connect_packet("", 4, username=user, password=password))
        try:
            return client.reply(CONNACK).reason
        except EOFError:
            return None


def test_a_device_with_an_old_password_locks_no_other_out(site):
    for _ in range(30):
        assert [answer(site.a, "home", password) for password in ("old", "new")] == [4, 0]


def test_guessing_stays_slow(site):
    began = time.monotonic()
    checked = [answer(site.a, "guessed", f"guess {number}") for number in range(30)].count(4)
    assert 10 <= checked <= 10 + (time.monotonic() - began) / 6
