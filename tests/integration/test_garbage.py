"""Reference counting frees a client's objects at once. A large node collects a cycle very late (`Exemptions`)."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import ssl
import struct
import zipfile
from collections.abc import Callable, Iterator
from copy import deepcopy
from functools import partial
from http import HTTPStatus
from itertools import chain, product, repeat
from pathlib import Path
from typing import Final

import pytest

from tests.support import mqtt
from tests.support.longpoll import LongPollClient
from tests.support.nodes import (
    ALL_RIGHTS,
    META_REALM,
    QUEUED_REALM,
    REALM,
    RESUMABLE_REALM,
    Cluster,
    NodeProcess,
    client_settings,
    free_ports,
)
from tests.support.rawclients import RawClient, WebSocketClient, ws_frame
from tests.support.transports import websocket_request
from tests.support.uncollected import Uncollected
from tests.support.wampclient import (
    ABORT,
    CALL,
    CANCEL,
    ERROR,
    GOODBYE,
    HELLO,
    INTERRUPT,
    INVOCATION,
    ROLES,
    TRANSPORTS,
    WAIT_S,
    WELCOME,
    AnsweredError,
    ConnectionEndedError,
    Session,
    connect,
)
from wampha.cli.configure.certs import CA, Authority, write

SHORT_S: Final = 0.3
TIMES: Final = 3  # repetitions after a warm-up run, which may leave objects behind
CHALLENGE, AUTHENTICATE = 4, 5
AUTHENTICATOR: Final = "garbage.authenticate"
LONGPOLL: Final = {"path": "/lp", "type": "longpoll", "auth": {"anonymous": {"role": ALL_RIGHTS["name"]}}}
WSGI: Final = """
def application(environ, start_response):
    start_response("200 OK", [])
    return [bytes(16 << 20 if environ["PATH_INFO"] == "/film" else 4)]
"""

Join = Callable[..., Session]


class Collected:
    """A node and its cyclic garbage."""

    def __init__(self, folder: Path) -> None:
        port, self.encrypted, self.asking, self.backend, self.in_memory = free_ports(5)
        authority = Authority.new(30)
        write(folder, CA, authority.key, authority.certificate)
        write(folder, "server", *authority.sign("localhost", ["127.0.0.1"], 30))
        self.trust: Final = ssl.create_default_context(cafile=str(folder / "ca.pem"))
        settings = client_settings(port)
        settings["limits"] = {"opening_timeout_s": SHORT_S, "hello_timeout_s": SHORT_S, "goodbye_timeout_s": SHORT_S}
        for realm in settings["realms"]:
            if realm["name"] == RESUMABLE_REALM:
                realm["resumable_sessions"]["grace_s"] = SHORT_S
            if realm["name"] == QUEUED_REALM:
                realm["history"] = [{"uri": "garbage.ordered", "ordered": True, "event_bytes_max": 4096}]
                realm["queues"] = [
                    {"name": "garbage", "uri": "garbage.job", "call": "garbage.run", "bytes_max": 131_072}
                ]
                worker = {"name": "worker", "permissions": [{"uri": "garbage.run", "allow": {"register": True}}]}
                realm["roles"].append(worker)
            if realm["name"] == META_REALM:
                realm["roles"].append({"name": "asked", "authorizer": "garbage.authorize"})
        settings["listeners"][0]["auth"]["ticket"] = {"principals": {"asked": {"ticket": "secret", "role": "asked"}}}
        publisher = {"path": "/publish", "type": "publisher", "realm": REALM, "role": ALL_RIGHTS["name"]}
        proxy = {"path": "/backend", "type": "proxy", "url": f"http://127.0.0.1:{port}"}
        scripted = {"path": "/scripted", "type": "proxy", "url": f"http://127.0.0.1:{self.backend}", "timeout_s": 2}
        (folder / "www").mkdir()
        (folder / "www/film").write_bytes(bytes(16 << 20))  # more than the sockets buffer
        with zipfile.ZipFile(folder / "www.zip", "w") as archive:
            archive.write(folder / "www/film", "film")
        (folder / "pages.py").write_text(WSGI)
        wsgi = {"path": "/wsgi", "type": "wsgi", "file": "pages.py"}
        files = [
            {"path": "/static", "type": "static", "directory": "www"},
            {"path": "/archive", "type": "archive", "archive": "www.zip"},
        ]
        settings["listeners"] += [
            {
                "endpoint": f"tcp:{self.encrypted}:interface=127.0.0.1",
                "tls": {"certificate": "server.pem", "key": "server.key"},
                "auth": {"anonymous": {"role": ALL_RIGHTS["name"]}},
                "compression": True,
                "protocols": ["websocket", "rawsocket", "mqtt"],
                "mqtt": {"realm": REALM},
                "paths": [scripted, *files],
            },
            {
                "endpoint": f"tcp:{self.asking}:interface=127.0.0.1",
                "auth": {"ticket": {"type": "dynamic", "authenticator": AUTHENTICATOR}},
                "paths": [publisher, LONGPOLL, proxy, scripted, wsgi, *files],
            },
        ]
        self.node: Final = NodeProcess(folder, "garbage", port, settings)
        dynamic = {"uri": "dynamic.*", "type": "dynamic", "decoder": "absent.decode", "encoder": "absent.encode"}
        payloads = [{"uri": "native.*", "type": "native"}, dynamic]
        mqtt.accept_mqtt(self.node, realm=META_REALM, payloads=payloads)
        in_memory = deepcopy(settings["listeners"][0])
        in_memory["endpoint"] = f"tcp:{self.in_memory}:interface=127.0.0.1"
        in_memory["mqtt"]["durable_sessions"] = False
        settings["listeners"].append(in_memory)
        self.uncollected: Final = Uncollected(self.node)

    def check(self, do: Callable[[], object], *, staying: int = 0, times: int = TIMES) -> None:
        """Run `do` several times and check that no cycles remain. `staying` clients stay connected meanwhile."""
        do()
        self.uncollected.garbage(staying)
        for _ in range(times):
            do()
        assert self.uncollected.garbage(staying) == {}


@pytest.fixture(scope="module")
def collected(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Collected]:
    """Yield the node that all tests share."""
    collected = Collected(tmp_path_factory.mktemp("garbage"))
    with collected.node.serving():
        yield collected


def say_goodbye(join: Join) -> None:
    join().leave()


def vanish(join: Join) -> None:
    join().close()


def stay_silent_after_goodbye(join: Join) -> None:
    with join() as session:
        session.connection.send([GOODBYE, {}, "wamp.close.close_realm"])
        session.is_sent_away()


def break_the_protocol(join: Join) -> None:
    with join() as session:
        session.connection.send([99])
        session.is_sent_away()


def be_refused(join: Join) -> None:
    with pytest.raises(ConnectionEndedError, match="no_such_realm"):
        join(realm="nowhere")


def be_killed(join: Join) -> None:
    with join(realm=META_REALM) as killer, join(realm=META_REALM) as session:
        killer.call("wamp.session.kill", [session.id])
        session.next(GOODBYE)


def subscribe_and_register(join: Join) -> None:
    session = join()
    subscription = session.subscribe("garbage.one")
    session.subscribe("garbage.", match="prefix")
    session.publish("garbage.one", ["text"], exclude_me=False)
    session.unsubscribe(subscription)
    registration = session.register("garbage.procedure")
    session.register("garbage.other", invoke="roundrobin", concurrency=1)
    session.unregister(registration)
    with pytest.raises(AnsweredError):
        session.register("wamp.reserved")
    session.close()


def call(join: Join) -> None:
    with join() as callee, join() as caller:
        callee.register("garbage.called", concurrency=2)
        for options in ({}, {"timeout": 1000}, {"receive_progress": True}):
            request = caller.start(CALL, options, "garbage.called", ["text"])
            callee.answer_invocation()
            caller.answer(request)
        request = caller.start(CALL, {}, "garbage.called")
        callee.connection.send([ERROR, INVOCATION, callee.next(INVOCATION)[1], {}, "garbage.error"])
        with pytest.raises(AnsweredError):
            caller.answer(request)
        with pytest.raises(AnsweredError):
            caller.call("garbage.nobody")
        with pytest.raises(AnsweredError):
            caller.call("garbage.called", timeout=1)
        request = caller.start(CALL, {}, "garbage.called")
        caller.connection.send([CANCEL, request, {"mode": "kill"}])
        callee.next(INTERRUPT)


def have_requests_refused(join: Join) -> None:
    with join(realm=QUEUED_REALM) as session:
        for topic in ("garbage.ordered", "garbage.job"):
            with pytest.raises(AnsweredError, match="payload_size_exceeded"):
                session.publish(topic, ["x" * 140_000])
        with pytest.raises(AnsweredError, match="not_authorized"):
            session.register("garbage.run")
        with pytest.raises(AnsweredError, match="nests deeper"):
            session.publish("garbage.deep", json.loads("[" * 100 + "]" * 100))


def leave_calls_open(join: Join) -> None:
    with join() as callee, join() as caller:
        callee.register("garbage.open")
        for timeout in (0, 10_000):
            caller.start(CALL, {"timeout": timeout}, "garbage.open")
            callee.next(INVOCATION)
    with join() as caller, join() as callee:
        callee.register("garbage.open")
        caller.start(CALL, {}, "garbage.open")
        callee.next(INVOCATION)


def leave_testaments(join: Join) -> None:
    session = join()
    session.call("wamp.session.add_testament", ["garbage.testament", ["text"], {}])
    session.close()


def not_come_back(join: Join) -> None:
    session = join(realm=RESUMABLE_REALM, details={"resumable": True})
    session.subscribe("garbage.resumable")
    session.register(f"garbage.resumable.{session.id}")
    session.close()


def come_back(join: Join) -> None:
    session = join(realm=RESUMABLE_REALM, details={"resumable": True})
    session.subscribe("garbage.resumable")
    session.close()
    details = {"resumable": True, "resume-session": session.id, "resume-token": session.welcome["resume_token"]}
    join(realm=RESUMABLE_REALM, details=details).leave()


WAYS: Final = [
    say_goodbye,
    vanish,
    stay_silent_after_goodbye,
    break_the_protocol,
    be_refused,
    be_killed,
    subscribe_and_register,
    call,
    have_requests_refused,
    leave_calls_open,
    leave_testaments,
    not_come_back,
    come_back,
]


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("live", WAYS, ids=lambda way: way.__name__)
def test_a_session_leaves_no_cyclic_garbage(collected: Collected, live: Callable[[Join], None], transport: str) -> None:
    collected.check(lambda: live(lambda **options: Session(collected.node.port, transport, **options)))


@pytest.mark.parametrize("farewell", [Session.leave, Session.close])
@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_tls_session_leaves_no_cyclic_garbage(
    collected: Collected, transport: str, farewell: Callable[[Session], object]
) -> None:
    def join() -> Session:
        plain = socket.create_connection(("127.0.0.1", collected.encrypted))
        return Session(0, transport, connected=collected.trust.wrap_socket(plain, server_hostname="localhost"))

    collected.check(lambda: farewell(join()))


def test_a_tls_connection_that_breaks_leaves_no_cyclic_garbage(collected: Collected) -> None:
    def live() -> None:
        with RawClient(collected.encrypted) as plain:
            plain.send(b"GET / HTTP/1.1\r\n\r\n")
        for end in ("alert", "reset", "invalid record", "half a record"):
            dialled = socket.create_connection(("127.0.0.1", collected.encrypted))
            with collected.trust.wrap_socket(dialled, server_hostname="localhost") as encrypted:
                mqtt.connect(encrypted)
                if end == "alert":
                    encrypted.unwrap()
                elif end == "reset":
                    encrypted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                else:
                    socket.socket.send(encrypted, b"\x17\3\3\0\x20" + bytes(32 if end == "invalid record" else 9))

    collected.check(live, times=1)


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_connection_without_a_session_leaves_no_cyclic_garbage(collected: Collected, transport: str) -> None:
    def live() -> None:
        with RawClient(collected.node.port) as silent:
            assert silent.at_end()
        with connect(collected.node.port, transport) as connection:
            assert connection.receive()[0] == ABORT

    collected.check(live)


def test_a_login_with_an_authenticator_leaves_no_cyclic_garbage(collected: Collected) -> None:
    def live() -> None:
        details = {"authmethods": ["ticket"], "authid": "joe"}
        with connect(collected.asking) as connection:
            connection.send([HELLO, REALM, {"roles": ROLES, **details}])
            assert connection.receive()[0] == CHALLENGE
            connection.send([AUTHENTICATE, "a ticket", {}])
            authenticator.answer_invocation([ALL_RIGHTS["name"]])
            assert connection.receive()[0] == WELCOME

    with collected.node.session() as authenticator:
        authenticator.register(AUTHENTICATOR)
        collected.check(live, staying=1)


def test_an_http_request_leaves_no_cyclic_garbage(collected: Collected) -> None:
    def live() -> None:
        connection = http.client.HTTPConnection("127.0.0.1", collected.asking, timeout=WAIT_S)
        with contextlib.closing(connection):
            connection.request("POST", "/publish", '{"topic": "garbage.http"}', {"Content-Type": "application/json"})
            assert connection.getresponse().status == HTTPStatus.OK
            connection.request("POST", "/publish", "{", {"Content-Type": "application/json", "Content-Length": "9"})

    collected.check(live)


GET: Final = b"GET /scripted HTTP/1.1\r\nHost: localhost\r\n\r\n"
POST: Final = b"POST /scripted HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\n\r\nbody"
CHUNKS: Final = POST.replace(b"Content-Length: 4", b"Transfer-Encoding: chunked").replace(b"body", b"1\r\nb\r\n")
UPGRADE: Final = websocket_request().replace(b"/ws", b"/scripted")
OK: Final = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nbody"
SWITCH: Final = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n"
EXCHANGES: Final = {  # name -> (request, response)
    "get": (GET, OK),
    "post": (POST, OK),
    "chunks": (CHUNKS + b"0\r\n\r\n", OK),
    "half a request": (POST[:-1], b""),
    "early response": (POST[:-1], OK),
    "half the chunks": (CHUNKS, b""),
    "no response": (GET, b""),
    "half a response": (GET, OK[:-1]),
    "chunked response": (GET, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nb\r\n0\r\n\r\n"),
    "invalid response": (GET, b"?\r\n\r\n"),
    "websocket": (UPGRADE, SWITCH),
    "refused websocket": (UPGRADE, OK),
    "unanswered websocket": (UPGRADE, b""),
}


@pytest.mark.parametrize(
    ("exchange", "scheme", "first_to_close"),
    [*product(EXCHANGES, ["http", "https"], ["client", "backend"]), ("no response", "http", "node")],
)
def test_a_proxied_request_leaves_no_cyclic_garbage(
    collected: Collected, exchange: str, scheme: str, first_to_close: str
) -> None:
    request, response = EXCHANGES[exchange]
    client = socket.create_connection(("127.0.0.1", collected.asking if scheme == "http" else collected.encrypted))
    client.settimeout(WAIT_S)
    if scheme == "https":
        client = collected.trust.wrap_socket(client, server_hostname="localhost")
    with client, socket.create_server(("127.0.0.1", collected.backend)) as server:
        server.settimeout(WAIT_S)
        client.sendall(request)
        with server.accept()[0] as backend:
            backend.settimeout(WAIT_S)
            backend.recv(1000)
            collected.uncollected.garbage()  # from Twisted's name lookup, which has ended by now
            backend.sendall(response)
            if response or first_to_close == "node":  # after its timeout
                client.recv(1000)
            first, second = (client, backend) if first_to_close == "client" else (backend, client)
            first.close()
            with contextlib.suppress(OSError):
                second.settimeout(0.05)
                second.recv(1000)
    assert collected.uncollected.garbage() == {}


@pytest.mark.parametrize("exchange", ["get", "post", "chunks", "half a request", "half the chunks"])
def test_a_wsgi_request_leaves_no_cyclic_garbage(collected: Collected, exchange: str) -> None:
    def ask(request: bytes) -> socket.socket:
        client = socket.create_connection(("127.0.0.1", collected.asking), WAIT_S)
        client.sendall(request.replace(b"scripted", b"wsgi"))
        return client

    def live() -> None:
        with ask(EXCHANGES[exchange][0]), ask(GET) as other:
            assert other.recv(100).startswith(b"HTTP/1.1 200")

    collected.check(live)


@pytest.mark.parametrize(
    ("path", "scheme"), [("static", "http"), ("static", "https"), ("archive", "http"), ("wsgi", "http")]
)
def test_an_abandoned_download_leaves_no_cyclic_garbage(collected: Collected, path: str, scheme: str) -> None:
    def live() -> None:
        port = collected.asking if scheme == "http" else collected.encrypted
        client = socket.create_connection(("127.0.0.1", port), WAIT_S)
        if scheme == "https":
            client = collected.trust.wrap_socket(client, server_hostname="localhost")
        with client:
            client.sendall(GET.replace(b"scripted", f"{path}/film".encode()))
            assert client.recv(100).startswith(b"HTTP/1.1 200")

    collected.check(live)


@pytest.mark.parametrize("farewell", ["close", "goodbye", "violation"])
def test_a_long_poll_session_leaves_no_cyclic_garbage(collected: Collected, farewell: str) -> None:
    def live() -> None:
        client = LongPollClient(collected.asking).join()
        client.send(32, 1, {}, "garbage.longpoll")
        client.receive()
        if farewell == "goodbye":
            client.send(GOODBYE, {}, "wamp.close.normal")
            assert client.receive()[0] == GOODBYE
        elif farewell == "violation":
            assert client.post("send", [HELLO])[0] == HTTPStatus.BAD_REQUEST
            assert client.receive()[0] == ABORT
        client.post("close")

    collected.check(live)


WILL: Final = mqtt.Message("will", b"gone", 1, True, {"will_delay": 1})
Connect = Callable[..., mqtt.Client]


def mqtt_disconnect(open_client: Connect) -> None:
    open_client(will=WILL).disconnect()


def mqtt_vanish_with_unacknowledged_messages(open_client: Connect) -> None:
    with open_client(will=WILL, receive_maximum=1) as client:
        for number in range(3):
            client.publish(f"garbage/{number}", "x", 1, retain=True)
        client.subscribe("garbage/#", "+/+/#", options=2)
        client.send(mqtt.publish_packet(5, mqtt.Message("garbage", b"x", 2, id=9)))
        client.reply(mqtt.PUBREC)


def mqtt_break_the_protocol(open_client: Connect) -> None:
    for data in (b"\xf0\0", mqtt.connect_packet("again"), mqtt.publish_packet(5, mqtt.Message("+"))):
        with open_client() as client:
            client.send(data)
            client.until_closed()


def mqtt_be_refused(open_client: Connect) -> None:
    open_client(authentication_method="none", reason=0x8C).close()
    open_client(will=mqtt.Message("wamp"), reason=0x90).close()
    open_client(will=mqtt.Message("native/x", b"?"), reason=0x99).close()
    with pytest.raises(EOFError):
        open_client(will=mqtt.Message("dynamic/x", b"?"))


def mqtt_have_requests_refused(open_client: Connect) -> None:
    with open_client() as client:
        assert [client.publish(topic, "?", 1) for topic in ("wamp", "native/x", "dynamic/x")] == [0x90, 0x99, 0x80]
        assert client.subscribe("x" * 2000) == (0x8F,)
        client.subscribe("$share/a/b")  # only a listener without durable sessions refuses it


def mqtt_have_an_authorizer(open_client: Connect) -> None:
    open_client(username="asked", password="secret").close()
    open_client(username="asked", password="wrong", reason=0x86).close()


def mqtt_be_replaced(open_client: Connect) -> None:
    with open_client("twice", will=WILL) as first, open_client("twice"):
        first.until_closed()


def mqtt_come_back_and_start_clean(open_client: Connect) -> None:
    for _ in range(2):
        with open_client("kept", clean=False, session_expiry=60, will=WILL) as client:
            client.subscribe("kept", options=1)
            client.publish("kept", "x", 1)
    open_client("kept").disconnect()


def mqtt_leave_before_connack(open_client: Connect) -> None:
    with open_client("early") as client, mqtt.Client(client.socket.getpeername()[1]) as early:
        early.send(mqtt.connect_packet("early", will=WILL), mqtt.packet(mqtt.PINGREQ))


MQTT_WAYS: Final = [
    mqtt_disconnect,
    mqtt_vanish_with_unacknowledged_messages,
    mqtt_break_the_protocol,
    mqtt_be_refused,
    mqtt_have_requests_refused,
    mqtt_have_an_authorizer,
    mqtt_be_replaced,
    mqtt_come_back_and_start_clean,
    mqtt_leave_before_connack,
]


@pytest.mark.parametrize("live", MQTT_WAYS, ids=lambda way: way.__name__)
def test_an_mqtt_session_leaves_no_cyclic_garbage(collected: Collected, live: Callable[[Connect], None]) -> None:
    collected.check(lambda: live(partial(mqtt.connect, collected.in_memory)))
    collected.check(lambda: live(partial(mqtt.connect, collected.node.port)))


def test_an_mqtt_session_that_the_node_ends_leaves_no_cyclic_garbage(collected: Collected) -> None:
    port = collected.node.port

    def live() -> None:
        with mqtt.connect(port, keep_alive=1, will=WILL) as silent, mqtt.Client(port) as unconnected:
            with mqtt.connect(port, session_expiry=1, will=WILL) as expiring:
                expiring.subscribe("garbage/#", options=1)
            assert silent.until_closed() and not unconnected.until_closed()
        with mqtt.connect(port, session_expiry=60) as killed, collected.node.session(realm=META_REALM) as killer:
            killer.call("wamp.session.kill_all")
            killed.until_closed()

    collected.check(live, times=1)


def test_an_mqtt_websocket_leaves_no_cyclic_garbage(collected: Collected) -> None:
    def live() -> None:
        for last in (b"", mqtt.packet(mqtt.DISCONNECT), b"\xf0\0"):
            with WebSocketClient(collected.node.port) as client:
                client.shake_hands(subprotocols="mqtt")
                client.send(ws_frame(mqtt.connect_packet("") + last, 2))
                client.read_frame()

    collected.check(live)


def test_a_forwarded_long_poll_and_a_closed_encrypted_link_leave_no_cyclic_garbage(tmp_path: Path) -> None:
    authority = Authority.new(30)
    write(tmp_path, CA, authority.key, authority.certificate)
    cluster = Cluster(tmp_path)
    for node in cluster:
        write(tmp_path, node.name, *authority.sign(node.name, [], 30))
        files = {"certificate": f"{node.name}.pem", "key": f"{node.name}.key", "ca": "ca.pem"}
        mode = "allow" if node.name == "c" else "prefer"  # so c dials without a certificate
        node.settings["cluster"]["tls"] = {**files, "mode": mode}
        node.settings["listeners"][0]["paths"] = [LONGPOLL]
    staying, restarted = cluster["b"], [cluster["a"], cluster["c"]]  # b accepts one link and dials the other
    uncollected = Uncollected(staying)
    try:
        cluster.start()
        uncollected.garbage()
        ports = chain([cluster["a"].port], repeat(staying.port))
        LongPollClient(0, connect=lambda: http.client.HTTPConnection("127.0.0.1", next(ports), timeout=WAIT_S)).join()
        for node in restarted:
            node.kill()
            staying.wait_for_log(f"data link to {node.name} is down")
            node.launch().wait_until_serving()
        in_cycles = {name for each in uncollected.garbage() for name in each.split(" -> ")}
        assert not {"Link", "EncryptedTransport", "SecretTls", "PacedWriter", "_RemoteSession"} & in_cycles
    finally:
        cluster.end()
