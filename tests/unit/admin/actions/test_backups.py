"""POST /backup waits for current data, and sends it only as fast as the client reads."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from twisted.logger import capturedLogs

from tests.unit.admin.http_port import Served, Transport
from wampha.admin.actions.backups import BACKUPS_MAX, Backups, Membership
from wampha.admin.http.server import HttpResponse
from wampha.admin.http.stream import STALLED_S
from wampha.routing.sessions.readindex import Read
from wampha.state.tables import Tables
from wampha.system.clock import ReactorClock

REQUEST = b"POST /backup HTTP/1.1\r\nHost: localhost\r\n\r\n"


class Socket(Served):
    """An admin socket, whose node catches up with the cluster when the test says so."""

    def __init__(self) -> None:
        super().__init__()
        self.serving = True
        self.readers: list[Read] = []
        self.ledger: Any = SimpleNamespace(
            serving=lambda: self.serving, tables=Tables(), applied=5, status=dict, journal=None
        )
        read_index: Any = SimpleNamespace(read=self.readers.append)
        backups = Backups(
            ledger=self.ledger,
            read_index=read_index,
            reads=None,
            membership=lambda: Membership("a", "test", ()),
            clock=ReactorClock(self.clock),
        )
        self.server.routes = backups.routes()

    def request(self) -> Transport:
        transport = self.connect()
        transport.protocol.dataReceived(REQUEST)
        return transport

    def iterate(self) -> None:
        """Run the timers that are due now, but none that they start."""
        for call in [call for call in self.clock.calls if call.getTime() <= self.clock.seconds()]:
            self.clock.calls.remove(call)
            call.called = 1
            call.func(*call.args)


def test_the_backup_is_taken_when_the_node_has_caught_up() -> None:
    socket = Socket()
    transport = socket.request()
    socket.clock.advance(1)
    assert not transport.value()
    socket.ledger.applied = 9
    socket.readers.pop()(())
    socket.clock.advance(0)
    assert b'"log_index":9' in transport.value() and transport.value().endswith(b"\r\n0\r\n\r\n")


@pytest.mark.parametrize("cause", ["it is not serving", "it got no answer from b", "it has not caught up"])
def test_a_node_whose_data_may_be_outdated_refuses(cause: str) -> None:
    socket = Socket()
    transport = socket.request()
    socket.serving = "serving" not in cause
    socket.clock.advance(10 if "caught up" in cause else 0)
    socket.readers.pop()(("b",) if "from b" in cause else ())
    socket.clock.advance(0)
    assert transport.value().startswith(b"HTTP/1.1 503") and cause.encode() in transport.value()
    assert b"wampha backup 1" not in transport.value()


@pytest.mark.limit("BACKUPS_MAX")  # HTTP 503, and `wampha backup` tries again
def test_a_backup_beyond_the_limit_is_refused_until_one_ends() -> None:
    socket = Socket()
    first, *_ = [socket.request() for _ in range(BACKUPS_MAX)]
    assert b"another backup" in socket.request().value()
    first.loseConnection()
    socket.readers.pop(0)(())
    assert not socket.request().value() and len(socket.readers) == BACKUPS_MAX


def streaming(parts: Iterator[bytes]) -> tuple[Socket, Transport]:
    socket = Socket()
    socket.server.routes = {"/backup": {"POST": lambda _, respond: respond(HttpResponse(b"", parts=parts))}}
    return socket, socket.request()


def test_each_iteration_makes_one_part_and_none_while_the_client_does_not_read() -> None:
    socket, transport = streaming(iter([b"<part>"] * 5))
    socket.iterate()
    socket.iterate()
    transport.producer.pauseProducing()
    socket.clock.advance(STALLED_S - 1)
    assert transport.value().count(b"<part>") == 2
    transport.producer.resumeProducing()
    socket.clock.advance(2)
    assert transport.value().count(b"<part>") == 5 and not transport.aborted


def test_a_client_that_stops_reading_is_disconnected() -> None:
    socket, transport = streaming(iter([b"<part>"] * 5))
    socket.iterate()
    transport.producer.pauseProducing()
    socket.clock.advance(STALLED_S)
    assert transport.aborted and not socket.clock.calls


@pytest.mark.logs_errors
def test_a_failure_does_not_look_like_the_end() -> None:
    def parts() -> Iterator[bytes]:
        yield b"<part>"
        raise ValueError("a mistake")

    socket, transport = streaming(parts())
    with capturedLogs() as logs:
        socket.clock.advance(0)
    assert transport.aborted and transport.value().endswith(b"<part>\r\n") and logs[0]["log_failure"]
