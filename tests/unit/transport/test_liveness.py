"""Busy clients are told from lost ones by the responses of their TCP stack."""

from __future__ import annotations

import contextlib
import socket
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.rawclients import PONG, ws_frame
from tests.support.transports import Bench, RecordingTransport, System, websocket_request
from wampha.transport.liveness import enable_keepalive, tcp_status


def browser(bench: Bench, *headers: str) -> RecordingTransport:
    """Open a WebSocket connection whose TCP peer responds."""
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request("wamp.2.json", "/ws", *headers))
    transport.taken()
    transport.system = System()
    return transport


@pytest.mark.limit("busy_timeout_s")
def test_a_busy_client_that_misses_a_ping_is_kept_for_busy_timeout_s() -> None:
    bench = Bench(busy_timeout_s=100.0)
    transport = browser(bench)
    bench.pass_time(125.0)  # 10 s until the ping, and 20 s for the pong
    assert not transport.disconnecting
    assert transport.taken() == b"\x89\x00"
    bench.pass_time(10.0)
    assert transport.disconnecting
    assert bench.counted == {"clients_cut_silent": 1}


def test_a_late_pong_ends_the_silence() -> None:
    bench = Bench(busy_timeout_s=100.0)
    transport = browser(bench)
    for _ in range(4):
        bench.pass_time(100.0)
        transport.protocol.dataReceived(ws_frame(b"", PONG))
    assert not transport.disconnecting


def test_a_busy_client_is_disconnected_when_its_tcp_stack_stops_responding() -> None:
    bench = Bench()
    transport = browser(bench)
    bench.pass_time(100.0)
    assert transport.system is not None and transport.system.asked  # no other data awaits acknowledgement
    transport.system.answers = False
    bench.pass_time(15.0)
    assert not transport.disconnecting
    bench.pass_time(15.0)
    assert transport.disconnecting


@pytest.mark.parametrize(
    "header", ["X-Forwarded-For: 192.0.2.1", "Via: 1.1 proxy", "Forwarded: for=192.0.2.1", "X-Real-IP: 192.0.2.1"]
)
def test_tcp_responses_do_not_count_behind_a_proxy(header: str) -> None:
    bench = Bench()
    transport = browser(bench, header)
    bench.pass_time(32.0)
    assert transport.disconnecting


@pytest.mark.parametrize(("line", "is_proxy"), [(b"Connection: upgrade", True), (b"connection: upgrade", False)])
def test_nginx_differs_from_node_js_by_its_connection_header(line: bytes, is_proxy: bool) -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request().replace(b"Connection: Upgrade", line))
    transport.system = System()
    bench.pass_time(32.0)
    assert transport.disconnecting == is_proxy


def test_a_client_without_pings_that_does_not_read_is_kept_only_for_the_busy_timeout() -> None:
    bench = Bench(busy_timeout_s=100.0)
    transport = bench.open_rawsocket()
    transport.system = System()
    transport.full()
    bench.pass_time(125.0)
    assert not transport.aborted
    bench.pass_time(10.0)
    assert transport.aborted


# ---- immediate probes


@pytest.mark.parametrize("kind", ["websocket", "rawsocket"])
def test_a_probe_succeeds_quickly_if_the_peer_responds(kind: str) -> None:
    bench = Bench()
    transport = bench.open_websocket() if kind == "websocket" else bench.open_rawsocket()
    transport.system = System()
    told: list[bool] = []
    transport.protocol.outbox.probe(told.append)
    assert told == []
    bench.pass_time(0.05)
    assert told == [True]
    assert transport.taken() == (b"\x89\x00" if kind == "websocket" else b"")  # nothing that a library could misread
    transport.protocol.outbox.probe(told.append)
    bench.pass_time(0.5)
    assert told == [True, True]
    assert transport.writes == []  # at most one ping per second, however many probes
    assert transport.system.options[socket.TCP_KEEPIDLE] == 10  # the keep-alive interval is restored


def test_a_failed_probe_ends_the_session_before_it_reports() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.system = System()
    transport.system.answers = False
    outbox, told = transport.protocol.outbox, list[tuple[bool, int]]()
    for _ in range(3):
        outbox.probe(lambda there: told.append((there, bench.router.conversations[0].losses)))
    bench.pass_time(0.9)
    assert told == [] and not transport.disconnecting
    bench.pass_time(0.4)
    assert told == [(False, 1)] * 3 and transport.disconnecting
    assert transport.system.asked <= 8  # both share one probe
    outbox.probe(lambda there: told.append((there, 0)))
    assert told[-1] == (False, 0)


def test_a_probe_succeeds_if_tcp_status_is_unavailable() -> None:
    bench = Bench()
    told: list[bool] = []
    bench.open_rawsocket().protocol.outbox.probe(told.append)
    assert told == [True]


def test_a_probe_does_not_fail_within_the_round_trip_time() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.system = System()
    transport.system.answers, transport.system.trip_s = False, 2.0
    told: list[bool] = []
    transport.protocol.outbox.probe(told.append)
    bench.pass_time(2.0)
    assert told == [True]


def test_time_in_which_the_process_was_paused_does_not_count_for_a_probe() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.system = System()
    transport.system.answers = False
    told: list[bool] = []
    transport.protocol.outbox.probe(told.append)
    bench.pass_time(0.9)
    bench.clock.rightNow += 60.0
    bench.turn()
    assert told == []
    transport.system.answers = True
    bench.pass_time(0.3)
    assert told == [True]


@pytest.mark.slow
def test_lost_clients_are_disconnected_over_several_iterations() -> None:
    bench = Bench()
    transports = [bench.open_rawsocket() for _ in range(1000)]
    told: list[bool] = []
    for transport in transports:
        transport.system = System()
        transport.system.answers = False
        transport.protocol.outbox.probe(told.append)
    most = 0
    while len(told) < len(transports):
        before = len(told)
        bench.turn()
        most = max(most, len(told) - before)
        bench.clock.rightNow += 0.05
        assert bench.clock.seconds() < 4.0
    assert most <= 200


# ---- real sockets


class Transport:
    def __init__(self, handle: Any) -> None:
        self._handle = handle

    def getHandle(self) -> Any:  # noqa: N802 - Twisted's name
        return self._handle


@pytest.fixture
def pair() -> Iterator[tuple[socket.socket, socket.socket]]:
    """Both ends of a TCP connection."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        far, _ = server.accept()
    with near, far:
        yield near, far


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not tell")
def test_the_kernel_responds_for_a_program_that_does_not_read(pair: tuple[socket.socket, socket.socket]) -> None:
    near, far = pair
    far.sendall(b"hello")
    transport = Transport(near)
    before = tcp_status(transport)
    assert before is not None and not before.awaited
    time.sleep(1.1)  # the shortest keep-alive interval
    enable_keepalive(transport, interval_s=0.2, timeout_s=1.0)
    deadline = time.monotonic() + 5.0
    while (after := tcp_status(transport)) == before and time.monotonic() < deadline:
        time.sleep(0.01)
    assert after is not None and after.segments > before.segments


@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not tell")
def test_unacknowledged_data_is_reported_as_awaited(pair: tuple[socket.socket, socket.socket]) -> None:
    """Loopback loses nothing, so this uses a SYN that waits for a full accept queue."""
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        clients = [stack.enter_context(socket.socket()) for _ in range(4)]
        for client in clients:
            client.setblocking(False)
            client.connect_ex(server.getsockname())
        options = [client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 144) for client in clients]
    assert any(each[24] for each in options)  # tcpi_unacked, the source of `awaited`


def test_tcp_status_is_none_if_unavailable_and_constant_for_unix_sockets() -> None:
    near, far = socket.socketpair()
    with near, far:
        heard = tcp_status(Transport(near))
        assert heard is not None and not heard.awaited  # a unix socket: the other end is on this machine
        enable_keepalive(Transport(near), interval_s=1.0, timeout_s=1.0)
    gone = socket.socket()
    gone.close()
    for transport in (Transport(gone), Transport(None), object()):
        assert tcp_status(transport) is None
        enable_keepalive(transport, interval_s=1.0, timeout_s=1.0)


def test_without_tcp_info_the_kernel_gives_up_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    system = System()
    enable_keepalive(Transport(system), interval_s=10.0, timeout_s=20.0)
    assert system.options[socket.TCP_KEEPINTVL] * system.options[socket.TCP_KEEPCNT] == 20
    monkeypatch.undo()
    enable_keepalive(Transport(system), interval_s=10.0, timeout_s=20.0)
    assert system.options[socket.TCP_KEEPCNT] == 127
