"""A listener on real sockets: both transports on one port, refusals, disconnects and shutdown."""

from __future__ import annotations

import contextlib
import datetime
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from twisted.logger import formatEvent, globalLogPublisher

from tests.support.core import RecordedAudit
from tests.support.fakerouter import LISTENER_AUTH, FakeConversation, FakeRouter, JsonStandIn, MsgpackStandIn
from tests.support.rawclients import (
    CLOSE,
    PONG,
    RAW_PING,
    RAW_PONG,
    RawClient,
    RawSocketClient,
    WebSocketClient,
    raw_frame,
    ws_frame,
)
from tests.support.reactors import in_reactor, reactor
from tests.support.transports import waiting_bytes
from wampha.base.metrics import Counters
from wampha.config import proxies as settings
from wampha.errors import StartError
from wampha.limits import Limits
from wampha.messages.model import Event
from wampha.messages.payload import Family, Payload
from wampha.system.clock import ReactorClock
from wampha.transport.backpressure import LeaseGate
from wampha.transport.connection_limits import ConnectionLimit, DescriptorReserve
from wampha.transport.listener import RAWSOCKET, WEBSOCKET, Listener
from wampha.transport.listener_context import Service
from wampha.transport.output.delivery import Delivery
from wampha.transport.output.slow_clients import SlowClients
from wampha.transport.proxies.trusted_proxies import TrustedProxies

pytestmark = pytest.mark.integration

MIB = 1024 * 1024


class Subscriber:
    def __init__(self, client: Any) -> None:
        self.client = client


class Server:
    """A listener whose router echoes every message, unless the test decides otherwise."""

    def __init__(
        self,
        endpoint: str,
        protocols: tuple[str, ...],
        limits: dict[str, Any],
        descriptors: int = 1000,
        proxies: Mapping[str, Any] | None = None,
    ) -> None:
        self.router = FakeRouter(lambda client_handler, message: client_handler.client.send(message))
        self.counters = Counters()
        self.audit = RecordedAudit()
        self.serving = True
        self.lease_gate = LeaseGate(serving=lambda: self.serving, reactor=reactor)  # type: ignore[arg-type]
        self.delivery = Delivery(
            counters=self.counters,
            reactor=reactor,  # type: ignore[arg-type]
        )
        connection_limit = ConnectionLimit(limits=Limits(**limits), counters=self.counters, audit=self.audit)
        self.listener = Listener(
            endpoint_string=endpoint,
            protocols=protocols,
            service=Service(
                listener_auth=LISTENER_AUTH,
                router=self.router,
                lease_gate=self.lease_gate,
                write_batcher=self.delivery.write_batcher,
                backpressure=self.delivery.backpressure,
                audit=self.audit,
                slow=SlowClients(limits=Limits(**limits), counters=self.counters, reactor=reactor),  # type: ignore[arg-type]
                limits=Limits(**limits),
                counters=self.counters,
                reactor=reactor,  # type: ignore[arg-type]
                proxies=proxies
                and TrustedProxies(
                    settings.TrustedProxies(**proxies),
                    connection_limit=connection_limit,
                    counters=self.counters,
                    clock=ReactorClock(reactor),
                ),
            ),
            descriptors=DescriptorReserve(descriptors=descriptors, limits=Limits(**limits), counters=self.counters),
            connection_limit=connection_limit,
            serializers=[JsonStandIn(), MsgpackStandIn()],
        )

    @property
    def port(self) -> int:
        return int(self.listener._port.getHost().port)

    def client_handler(self, number: int = 0) -> FakeConversation:
        wait_for(lambda: len(self.router.conversations) > number)
        return self.router.conversations[number]

    def publish(self, data: bytes, publication: int = 1) -> None:
        """Send an event to every client, as a handler would."""

        def deliver() -> None:
            receivers: list[Any] = [Subscriber(each.client) for each in self.router.conversations if not each.losses]
            self.delivery.deliver(receivers, Event(1, publication, {}, Payload(Family.JSON, 1, data)))

        in_reactor(deliver)


def wait_for(condition: Callable[[], object], timeout_s: float = 10.0) -> None:
    """Wait until the other thread makes the condition true."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "it did not happen in time"
        time.sleep(0.005)


Serve = Callable[..., Server]


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Yield a function that starts listeners. Afterwards, stop them and close their clients."""
    servers: list[Server] = []

    def start(
        endpoint: str = "tcp:0:interface=127.0.0.1",
        protocols: tuple[str, ...] = (WEBSOCKET, RAWSOCKET),
        descriptors: int = 1000,
        proxies: Mapping[str, Any] | None = None,
        **limits: Any,
    ) -> Server:
        server = Server(endpoint, protocols, {"goodbye_timeout_s": 1.0} | limits, descriptors, proxies)
        in_reactor(server.listener.listen)
        servers.append(server)
        return server

    yield start
    for server in servers:
        in_reactor(server.listener.stop)
        in_reactor(server.listener.drain)


def test_both_transports_on_one_port(serve: Serve) -> None:
    server = serve()
    with WebSocketClient(server.port) as web, RawSocketClient(server.port) as raw:
        assert web.shake_hands().startswith(b"HTTP/1.1 101 ")
        assert raw.shake_hands() == b"\x7f\xf1\x00\x00"
        web.send_json(1, "web")
        raw.send_json(1, "raw")
        assert web.read_json() == [1, "web"]
        assert raw.read_json() == [1, "raw"]
        assert server.client_handler(0).client.peer.endpoint.startswith("tcp4:127.0.0.1:")
        assert {str(each.client.peer).split(" ", 1)[1] for each in server.router.conversations} == {
            "websocket json",
            "rawsocket json",
        }


def test_input_may_arrive_byte_by_byte(serve: Serve) -> None:
    server = serve()
    with WebSocketClient(server.port) as web, RawSocketClient(server.port) as raw:
        web.dribble(web.request() + ws_frame(b'["web"]'))
        raw.dribble(b"\x7f\xf1\x00\x00" + raw_frame(b'["raw"]'))
        web.read_until(b"\r\n\r\n")
        assert web.read_json() == ["web"]
        assert raw.read(4) == b"\x7f\xf1\x00\x00"
        assert raw.read_json() == ["raw"]


def test_a_proxy_on_a_unix_socket_reports_its_client_addresses(serve: Serve, tmp_path: Path) -> None:
    path = tmp_path / "wamp.sock"
    server = serve(f"unix:{path}", proxies={"addresses": ("unix",), "header": "proxy-protocol"})
    with socket.socket(socket.AF_UNIX) as proxy:
        proxy.connect(str(path))
        proxy.sendall(b"PROXY TCP6 2001:db8::9 ::1 4711 443\r\n\x7f\xf1\0\0")
        assert proxy.recv(4) == b"\x7f\xf1\0\0"
        assert str(server.client_handler().client.peer) == "tcp6:[2001:db8::9]:4711 rawsocket json"


def test_a_unix_socket_accepts_websocket_at_any_path(serve: Serve, tmp_path: Path) -> None:
    path = tmp_path / "clients"
    serve(f"unix:{path}")
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(10)
        client.connect(str(path))
        client.sendall(
            f"GET {path} HTTP/1.1\r\nHost: unix\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            f"Sec-WebSocket-Key: {'A' * 22}==\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Protocol: wamp.2.json\r\n\r\n".encode()
        )
        assert client.recv(1000).startswith(b"HTTP/1.1 101 ")


def test_a_unix_socket(serve: Serve, tmp_path: Path) -> None:
    path = tmp_path / "clients"
    serve(f"unix:{path}")
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(10)
        client.connect(str(path))
        client.sendall(b"\x7f\xf1\x00\x00" + raw_frame(b"[1]"))
        received = b""
        while len(received) < 11:
            received += client.recv(100)
        assert received == b"\x7f\xf1\x00\x00" + raw_frame(b"[1]")


@pytest.mark.filterwarnings("ignore:Passing pyOpenSSL")  # Twisted triggers this warning
def test_tls_by_the_endpoint_string(serve: Serve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Twisted's TLS batches small writes on the global reactor's clock, but this test runs a different reactor.
    monkeypatch.setattr("twisted.protocols.tls._get_default_clock", lambda: reactor)
    pem = tmp_path / "server.pem"
    pem.write_bytes(self_signed())
    server = serve(f"ssl:0:interface=127.0.0.1:privateKey={pem}:certKey={pem}")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])  # as browsers do
    text = "x" * MIB
    for make in (WebSocketClient, RawSocketClient):
        with make(server.port) as client:
            client.socket = context.wrap_socket(client.socket)
            client.shake_hands()
            client.send_json(text)
            assert client.read_json() == [text]
            in_reactor(server.router.conversations[-1].client.finish)
            if isinstance(client, WebSocketClient):
                assert client.read_close() == (1000, "")
                client.send(ws_frame(b"\x03\xe8", CLOSE))
            assert client.at_end()


def self_signed() -> bytes:
    """Return a private key and its self-signed certificate as one PEM file."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "localhost")])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(now)
        .not_valid_after(now + datetime.timedelta(days=1))
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return private + certificate.public_bytes(serialization.Encoding.PEM)


def test_every_connection_has_tcp_nodelay(serve: Serve) -> None:
    server = serve()
    with WebSocketClient(server.port) as web, RawSocketClient(server.port) as raw:
        web.shake_hands()
        raw.shake_hands()
        connections = in_reactor(lambda: list(server.listener.service.deadlines))
        assert [bool(in_reactor(each.transport.getTcpNoDelay)) for each in connections] == [True, True]


def test_a_large_message_comes_back_whole(serve: Serve) -> None:
    server = serve()
    text = "x" * (4 * MIB)
    for make in (WebSocketClient, RawSocketClient):
        with make(server.port) as client:
            client.shake_hands()
            client.send_json(text)
            assert client.read_json() == [text]


# ---- refusals


@pytest.mark.parametrize("first", [b"\x16\x03\x01", b"\x10\x10", b"\x00", b" GET"])
def test_an_unknown_protocol_is_disconnected_at_once(serve: Serve, first: bytes) -> None:
    server = serve()
    with RawClient(server.port) as client:
        client.send(first)
        assert client.at_end()
    assert server.counters["undecided_refused"] == 1


def test_tls_on_a_plain_port_is_reported_at_both_ends(serve: Serve) -> None:
    """A client uses `wss://` instead of `ws://`. A bare reset would explain nothing to either side."""
    server = serve()
    lines: list[str] = []
    observe = lambda event: lines.append(formatEvent(event))  # noqa: E731 - an observer is known by its identity
    globalLogPublisher.addObserver(observe)
    try:
        for _ in range(2):
            with (
                RawClient(server.port) as client,
                pytest.raises(ssl.SSLError, match="WRONG_VERSION_NUMBER"),
                ssl.create_default_context().wrap_socket(client.socket, server_hostname="localhost"),
            ):
                pass
    finally:
        globalLogPublisher.removeObserver(observe)
    (line,) = [line for line in lines if "TLS" in line]
    assert "(wss://), the last from tcp4:127.0.0.1" in line and "has no `tls`" in line
    assert server.counters["undecided_refused"] == 2


@pytest.mark.parametrize(
    ("protocols", "first", "told"),
    [
        ((WEBSOCKET,), b"\x7f\xf1\x00\x00", ["This listener does not accept rawsocket"]),
        ((RAWSOCKET,), b"GET / HTTP/1.1\r\nUpgrade: WebSocket\r\n", ["This listener does not accept websocket"]),
        ((RAWSOCKET,), b"GET / HTTP/1.1\r\n", []),  # not a WAMP client
    ],
)
def test_a_transport_that_is_not_enabled_is_refused(
    serve: Serve, protocols: tuple[str, ...], first: bytes, told: list[str]
) -> None:
    server = serve(protocols=protocols)
    with RawClient(server.port) as client:
        client.send(first)
        assert client.at_end()
    assert server.counters["undecided_refused"] == 1
    assert [fields["cause"].partition(":")[0] for kind, fields in server.audit if kind == "handshake_refused"] == told


def test_a_browser_gets_a_short_text_and_no_redirect(serve: Serve) -> None:
    server = serve()
    with RawClient(server.port) as client:
        client.dribble(b"GET /?redirect=http%3A%2F%2Fevil.example HTTP/1.1\r\nHost: here\r\n\r\n", 7)
        head = client.read_until(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 426 ")
        assert b"evil" not in head
        assert b"This is a WAMP router" in client.read_until(b"\n")
        assert client.at_end()


@pytest.mark.limit("opening_timeout_s")
def test_a_silent_connection_times_out(serve: Serve) -> None:
    server = serve(opening_timeout_s=0.2)
    with RawClient(server.port) as silent, RawClient(server.port) as half, RawClient(server.port) as other:
        half.send(b"GET /ws HTT")
        other.send(b"\x7f\xf1")
        assert silent.at_end() and half.at_end() and other.at_end()
    assert server.counters["opening_timeouts"] == 3


@pytest.mark.filterwarnings("ignore:Passing pyOpenSSL")  # Twisted triggers this warning
def test_an_incomplete_tls_handshake_times_out(serve: Serve, tmp_path: Path) -> None:
    pem = tmp_path / "server.pem"
    pem.write_bytes(self_signed())
    server = serve(f"ssl:0:interface=127.0.0.1:privateKey={pem}:certKey={pem}", opening_timeout_s=0.2)
    begun = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), begun, server_hostname="localhost").do_handshake()
    with RawClient(server.port) as client:
        client.send(begun.read())
        assert client.read(1) == b"\x16", "the server's part of the handshake"
        assert client.at_end()
    assert server.counters["opening_timeouts"] == 1


def test_new_connections_wait_until_the_node_serves_or_rejects_them(serve: Serve) -> None:
    server = serve()
    with RawSocketClient(server.port) as before:
        before.shake_hands()
        server.client_handler()
        server.serving = False
        with RawSocketClient(server.port) as patient:
            patient.send(b"\x7f\xf1\0\0")
            wait_for(lambda: in_reactor(lambda: len(server.listener.service.deadlines)) == 2)
            server.lease_gate.rejecting = True
            with RawClient(server.port) as client:
                assert client.at_end()
            before.send_json(1)
            server.serving = True
            assert before.read_json() == [1]
            assert patient.read(4) == b"\x7f\xf1\0\0"
    assert server.counters["connections_refused_suspended"] == 1


@pytest.mark.limit("descriptors_reserved")
def test_a_client_over_the_limit_is_refused_at_once_and_accepted_later(serve: Serve) -> None:
    server = serve(descriptors=60, descriptors_reserved=58)  # clients always get at least half
    clients = [RawClient(server.port) for _ in range(30)]
    wait_for(lambda: in_reactor(lambda: len(server.listener.service.deadlines)) == 30)
    with RawClient(server.port) as late:
        assert late.at_end()
    clients.pop().close()
    wait_for(lambda: in_reactor(lambda: len(server.listener.service.deadlines)) == 29)
    with RawSocketClient(server.port) as later:
        later.shake_hands()
        later.send_json(1)
        assert later.read_json() == [1]
    for client in clients:
        client.close()
    assert server.counters["connections_refused_full"] == 1


@pytest.mark.filterwarnings("ignore:Passing pyOpenSSL")  # Twisted triggers this warning
def test_refusing_a_tls_client_at_once_logs_no_error(serve: Serve, tmp_path: Path) -> None:
    pem = tmp_path / "server.pem"
    pem.write_bytes(self_signed())
    server = serve(f"ssl:0:interface=127.0.0.1:privateKey={pem}:certKey={pem}")
    server.lease_gate.rejecting = True
    with contextlib.suppress(ConnectionError), RawClient(server.port) as client:  # the server may close it immediately
        client.send(b"\x16\x03\x01")
        assert client.at_end()
    wait_for(lambda: server.counters["connections_refused_suspended"] == 1)


@pytest.mark.limit("connections_max")
def test_a_client_over_the_limit_gets_an_error_in_its_own_protocol(serve: Serve) -> None:
    server = serve(connections_max=3, address_connections_max=2)
    first, second = RawSocketClient(server.port), RawClient(server.port)
    first.shake_hands()
    for _ in range(2):  # refused clients do not count towards the limit
        with RawSocketClient(server.port) as raw, WebSocketClient(server.port) as web:
            assert raw.shake_hands() == b"\x7f\x40\0\0" and raw.at_end()
            assert web.shake_hands().startswith(b"HTTP/1.1 503 Service Unavailable\r\n")
            assert b"from your address" in web.read_until(b"\n") and web.at_end()
    assert server.counters["connections_refused_address"] == 4
    assert {fields["address"] for kind, fields in server.audit if kind == "connection_refused"} == {"127.0.0.1"}
    first.send_json("still here")
    assert first.read_json() == ["still here"]
    second.close()
    wait_for(lambda: in_reactor(lambda: len(server.listener._connection_limit)) == 1)
    with WebSocketClient(server.port) as web:
        assert web.shake_hands().startswith(b"HTTP/1.1 101 ")
    first.close()
    wait_for(lambda: in_reactor(lambda: len(server.listener._connection_limit)) == 0)


def test_a_silent_refused_client_is_disconnected_in_time(serve: Serve) -> None:
    server = serve(connections_max=1, opening_timeout_s=0.3)
    with RawSocketClient(server.port) as first:
        first.shake_hands()
        with RawClient(server.port) as silent:
            assert silent.at_end()
        assert server.counters["connections_refused_max"] == 1
        first.send_json(1)
        assert first.read_json() == [1]


def test_unfinished_handshakes_are_refused_and_open_connections_stay(serve: Serve) -> None:
    server = serve()
    with (
        WebSocketClient(server.port) as web,
        RawSocketClient(server.port) as raw,
        RawClient(server.port) as silent,
        RawClient(server.port) as half,
    ):
        web.shake_hands()
        raw.shake_hands()
        half.send(b"GET /ws HTT")
        wait_for(lambda: in_reactor(lambda: len(server.listener.service.deadlines)) == 4)
        in_reactor(server.listener.refuse_opening)
        assert silent.at_end() and half.at_end()
        web.send_json(1)
        raw.send_json(2)
        assert (web.read_json(), raw.read_json()) == ([1], [2])
        in_reactor(server.listener.force_close)
        assert web.at_end() and raw.at_end()
    assert server.counters["connections_refused_suspended"] == 2


def test_a_port_in_use_gives_a_clear_start_error(serve: Serve) -> None:
    server = serve()
    with pytest.raises(StartError, match=rf"cannot listen on `tcp:{server.port}:interface=127.0.0.1`.*in use"):
        serve(f"tcp:{server.port}:interface=127.0.0.1")


def test_a_unix_socket_in_a_missing_directory_gives_a_clear_start_error(serve: Serve, tmp_path: Path) -> None:
    with pytest.raises(
        StartError, match=r"cannot listen on `unix:.*`: No such file or directory; create its directory"
    ):
        serve(f"unix:{tmp_path}/missing/clients.sock")


@pytest.mark.parametrize("endpoint", ["nonsense", "tcp:many", "teleport:80"])
def test_an_invalid_endpoint_is_a_start_error(serve: Serve, endpoint: str) -> None:
    with pytest.raises(StartError, match=f"`{endpoint}` is not valid"):
        serve(endpoint)


# ---- limits


def test_a_message_of_17_mib_is_refused_by_its_header_and_the_node_goes_on(serve: Serve) -> None:
    server = serve()
    with WebSocketClient(server.port) as web, RawSocketClient(server.port) as bystander:
        bystander.shake_hands()
        web.shake_hands()
        try:
            web.send(ws_frame(b"x" * (17 * MIB)))
        except ConnectionError:
            pytest.fail("the client must be able to read why")
        assert web.read_close()[0] == 1009
        bystander.send_json(1)
        assert bystander.read_json() == [1]
    assert server.counters["messages_too_large"] == 1


def test_an_oversized_rawsocket_message_causes_abort_and_close(serve: Serve) -> None:
    server = serve(message_bytes_max=MIB)
    with RawSocketClient(server.port) as raw:
        assert raw.shake_hands() == b"\x7f\xb1\x00\x00"
        raw.send(raw_frame(b"x" * (3 * MIB)))
        message = raw.read_json()
        assert (message[0], message[2]) == (3, "wamp.error.protocol_violation")
        assert raw.at_end()
    assert server.counters["messages_too_large"] == 1


@pytest.mark.parametrize("make", [WebSocketClient, RawSocketClient])
def test_a_client_that_never_reads_is_disconnected_and_the_others_get_everything(serve: Serve, make: Any) -> None:
    server = serve(client_queue_bytes_max=MIB // 4)
    data = b'"' + b"x" * 65_000 + b'"'
    with make(server.port) as slow, RawSocketClient(server.port) as quick:
        slow.shake_hands()
        server.client_handler(0)
        quick.shake_hands()
        server.client_handler(1)
        for publication in range(300):
            server.publish(data, publication)
            assert quick.read_json()[2] == publication
        wait_for(lambda: server.router.conversations[0].losses)
        assert slow.at_end()
    assert server.counters["clients_cut_slow"] == 1
    assert server.router.conversations[0].losses == 1


def test_a_client_that_reads_late_gets_everything_in_order(serve: Serve) -> None:
    server = serve(client_queue_bytes_max=64 * MIB)
    data = b'"' + b"x" * 60_000 + b'"'
    with RawSocketClient(server.port) as late:
        late.shake_hands()
        client_handler = server.client_handler()
        for publication in range(300):
            server.publish(data, publication)
        assert in_reactor(lambda: waiting_bytes(client_handler.client)) > MIB
        assert [late.read_json()[2] for _ in range(300)] == list(range(300))
        wait_for(lambda: in_reactor(lambda: waiting_bytes(client_handler.client)) == 0)
    assert server.counters["clients_cut_slow"] == 0


def test_a_client_that_floods_pings_without_reading_is_disconnected(serve: Serve) -> None:
    server = serve(client_queue_bytes_max=64 * 1024)
    with RawSocketClient(server.port) as client:
        client.shake_hands()
        with pytest.raises((ConnectionError, TimeoutError)):
            for _ in range(2000):
                client.send(raw_frame(b"x" * 100_000, RAW_PING))
    assert server.counters["clients_cut_slow"] == 1


# ---- pings


def test_idle_clients_are_pinged_and_only_unresponsive_ones_are_disconnected(serve: Serve) -> None:
    server = serve(ping_interval_s=0.2, ping_timeout_s=0.4, busy_timeout_s=0.0)
    with (
        WebSocketClient(server.port) as web,
        RawSocketClient(server.port) as raw,
        RawSocketClient(server.port) as silent,
    ):
        web.shake_hands()
        raw.shake_hands()
        silent.shake_hands()
        for each in (raw, silent):  # a client that never sent a ping might not support pings
            each.send(raw_frame(b"", RAW_PING))
            assert each.read_frame() == (RAW_PONG, b"")
        for _ in range(4):
            assert web.read_frame() == (9, b"")
            web.send(ws_frame(b"", PONG))
            assert raw.read_frame() == (RAW_PING, b"")
            raw.send(raw_frame(b"", RAW_PONG))
        assert silent.at_end()
        assert [each.losses for each in server.router.conversations].count(0) == 2
    assert server.counters["clients_cut_silent"] == 1


# ---- shutdown


@pytest.mark.parametrize("make", [WebSocketClient, RawSocketClient])
def test_abort_arrives_although_the_router_leaves_input_unread(serve: Serve, make: Any) -> None:
    server = serve()
    frame = ws_frame if make is WebSocketClient else raw_frame
    with make(server.port) as client:
        client.shake_hands()
        client.send(frame(b"[") + frame(b'["%b"]' % (b"x" * 500_000)) * 4)
        message = client.read_json()
        assert (message[0], message[2]) == (3, "wamp.error.protocol_violation")


def test_finish_closes_a_websocket_with_1000_and_drops_a_client_that_does_not_answer(serve: Serve) -> None:
    server = serve(goodbye_timeout_s=0.3)
    with WebSocketClient(server.port) as polite, WebSocketClient(server.port) as deaf:
        polite.shake_hands()
        server.client_handler(0)
        deaf.shake_hands()
        server.client_handler(1)
        for client_handler in server.router.conversations:
            in_reactor(client_handler.client.finish)
        assert polite.read_close() == (1000, "")
        polite.send(ws_frame(b"\x03\xe8", CLOSE))
        assert polite.at_end()
        assert deaf.at_end()
        wait_for(lambda: all(each.losses for each in server.router.conversations))


def test_stopping_frees_the_port_and_leaves_clients_until_they_are_drained(serve: Serve) -> None:
    server = serve(goodbye_timeout_s=0.3)
    port = server.port
    with WebSocketClient(port) as web, RawSocketClient(port) as raw, RawClient(port):
        web.shake_hands()
        raw.shake_hands()
        in_reactor(server.listener.stop)
        with pytest.raises(ConnectionRefusedError):
            RawClient(port)
        raw.send_json(1)
        assert raw.read_json() == [1]
        in_reactor(server.listener.drain)
        assert web.read_close()[0] == 1000
        assert web.at_end() and raw.at_end()
    assert all(each.losses == 1 for each in server.router.conversations)


def test_many_clients_come_and_go(serve: Serve) -> None:
    server = serve()
    for round_ in range(3):
        clients = [WebSocketClient(server.port) for _ in range(20)]
        for client in clients:
            client.shake_hands()
            client.send_json(round_)
        assert [client.read_json() for client in clients] == [[round_]] * 20
        for client in clients:
            client.close()
    wait_for(
        lambda: len(server.router.conversations) == 60 and all(each.losses for each in server.router.conversations)
    )
    assert in_reactor(lambda: len(server.listener.service.deadlines)) == 0
