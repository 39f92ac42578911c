"""The patched reactor behaves like Twisted's own."""

from __future__ import annotations

import socket
import struct
import tracemalloc
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from twisted.internet import main, tcp
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.error import ConnectionDone
from twisted.internet.task import Clock
from twisted.logger import globalLogPublisher

from wampha.system.twisted_internals import (
    call_soon,
    report_half_closes,
    share_read_buffer,
    skip_cancelled_timers,
    use_fast_polling,
)


class Reader:
    """A socket whose peer has written data."""

    def __init__(self, reactor: EPollReactor, do: Callable[[], Any] = lambda: None) -> None:
        self.ours, self.theirs = socket.socketpair()
        self.do = do
        self.read: list[bytes] = []
        self.ended: Any = None
        self.reactor = reactor
        reactor.addReader(self)  # type: ignore[arg-type]
        self.theirs.send(b"hello")

    def fileno(self) -> int:
        return self.ours.fileno()

    def doRead(self) -> Any:  # noqa: N802
        self.read.append(self.ours.recv(10))
        return self.do()

    def logPrefix(self) -> str:  # noqa: N802
        return "reader"

    def connectionLost(self, reason: Any) -> None:  # noqa: N802
        self.ended = reason.value

    def close(self) -> None:
        self.reactor.removeReader(self)  # type: ignore[arg-type]


Open = Callable[..., Reader]


@pytest.fixture
def reactor() -> Iterator[EPollReactor]:
    reactor = EPollReactor()
    assert use_fast_polling(reactor)
    yield reactor
    for each in reactor.removeAll():
        each.connectionLost(None)


@pytest.fixture
def connect(reactor: EPollReactor) -> Iterator[Open]:
    readers: list[Reader] = []

    def connect(do: Callable[[], Any] = lambda: None) -> Reader:
        readers.append(Reader(reactor, do))
        return readers[-1]

    yield connect
    for reader in readers:
        if reader.ended is None:
            reader.close()
        reader.ours.close()
        reader.theirs.close()


def turn(reactor: EPollReactor) -> None:
    reactor.runUntilCurrent()
    reactor.doIteration(0)


def test_data_is_read_and_a_close_is_reported(reactor: EPollReactor, connect: Open) -> None:
    reader = connect()
    turn(reactor)
    assert reader.read == [b"hello"]
    assert reader.ended is None
    reader.do = ConnectionDone
    reader.theirs.send(b"bye")
    turn(reactor)
    assert reader.read == [b"hello", b"bye"]
    assert isinstance(reader.ended, ConnectionDone)


@pytest.mark.logs_errors
def test_an_error_ends_one_connection_and_is_logged(reactor: EPollReactor, connect: Open) -> None:
    events: list[Any] = []
    globalLogPublisher.addObserver(events.append)
    try:
        broken, other = connect(lambda: 1 / 0), connect()
        turn(reactor)
    finally:
        globalLogPublisher.removeObserver(events.append)
    assert isinstance(broken.ended, ZeroDivisionError)
    assert any(event.get("isError") for event in events)
    assert other.read == [b"hello"]


def test_a_socket_closed_by_an_earlier_handler_is_not_read(reactor: EPollReactor, connect: Open) -> None:
    readers = [connect(), connect()]
    readers[0].do, readers[1].do = readers[1].close, readers[0].close
    turn(reactor)
    assert sum(len(reader.read) for reader in readers) == 1


@pytest.mark.parametrize("other", ["callLater", "callFromThread", "stop"])
def test_scheduled_work_runs_before_the_next_poll(reactor: EPollReactor, connect: Open, other: str) -> None:
    """Other messages need no iteration of Twisted's main loop."""
    done: list[str] = []
    turns: list[float] = []
    timeout = reactor.timeout
    reactor.timeout = lambda: turns.append(0) or timeout()  # type: ignore[assignment, func-returns-value]

    def cause() -> None:
        if len(reader.read) < 100:
            reader.theirs.send(b"more")
        elif other == "callLater":
            reactor.callLater(0, done.append, other)
        elif other == "callFromThread":
            reactor.callFromThread(done.append, other)
        else:
            reactor.stop()

    reader = connect(cause)
    reactor.addSystemEventTrigger("before", "shutdown", done.append, "stop")
    overdue = reactor.callLater(20.0, reactor.crash)
    reactor.callLater(0.5, lambda: reactor.running and reactor.stop())
    reactor.run(installSignalHandlers=False)  # type: ignore[call-arg]
    overdue.cancel()
    assert (len(reader.read), done[0], done[-1]) == (100, other, "stop")
    assert len(turns) < 20


def test_calls_for_soon_run_in_order_after_all_sockets_of_the_iteration(reactor: EPollReactor, connect: Open) -> None:
    done: list[str] = []

    def first() -> None:
        done.append("first")
        call_soon(reactor, lambda: done.append("second"))

    for _ in range(2):
        connect(lambda: done.append("read") or call_soon(reactor, first))
    reactor.doIteration(0)
    assert done == ["read", "read", "first", "first", "second", "second"]


@pytest.mark.logs_errors
def test_a_call_for_soon_waits_for_no_input_and_survives_a_failing_one(reactor: EPollReactor) -> None:
    done: list[str] = []
    call_soon(reactor, lambda: done.remove("absent"))
    call_soon(reactor, lambda: done.append("ran"))
    reactor.doIteration(None)
    assert done == ["ran"]


def test_another_reactor_runs_a_call_for_soon_as_a_timer() -> None:
    clock, done = Clock(), list[str]()
    call_soon(clock, lambda: done.append("ran"))
    assert not done
    clock.advance(0)
    assert done == ["ran"]


def test_cancelled_timers_do_not_wake_the_process(reactor: EPollReactor) -> None:
    assert skip_cancelled_timers(reactor)
    ran: list[str] = []
    timers = [reactor.callLater(seconds, ran.append, "never") for seconds in (1, 2, 3)]
    reactor.callLater(0, ran.append, "at once")
    reactor.callLater(300, ran.append, "later")
    assert reactor.timeout() == 0
    for timer in timers:
        timer.cancel()
    reactor.runUntilCurrent()
    assert ran == ["at once"]
    assert 299 < (reactor.timeout() or 0) <= 300
    assert len(reactor.getDelayedCalls()) == 1


def test_another_reactor_is_left_alone() -> None:
    other = object()
    assert not use_fast_polling(other)
    assert not skip_cancelled_timers(other)


@pytest.mark.parametrize("producer", [None, object()], ids=["no producer", "another producer"])
def test_a_half_close_closes_a_connection_without_an_outbox(monkeypatch: pytest.MonkeyPatch, producer: object) -> None:
    close = Mock()
    monkeypatch.setattr(tcp.Connection, "readConnectionLost", close)
    report_half_closes()
    transport = SimpleNamespace(producer=producer)
    tcp.Connection.readConnectionLost(transport, main.CONNECTION_DONE)
    close.assert_called_once_with(transport, main.CONNECTION_DONE)


@pytest.mark.parametrize(("is_reset", "end"), [(False, main.CONNECTION_DONE), (True, main.CONNECTION_LOST)])
def test_a_read_allocates_only_what_has_arrived(monkeypatch: pytest.MonkeyPatch, is_reset: bool, end: object) -> None:
    monkeypatch.setattr(tcp.Connection, "doRead", tcp.Connection.doRead)  # restores it afterwards
    share_read_buffer()
    received: list[bytes] = []
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as theirs,
        server.accept()[0] as ours,
    ):
        transport = tcp.Connection(ours, SimpleNamespace(dataReceived=received.append), reactor=object())
        assert transport.doRead() is None  # nothing has arrived
        ours.settimeout(5)
        tracemalloc.start()
        try:
            for data in (b"the first", b"next"):
                theirs.sendall(data)
                assert transport.doRead() is None
            assert tracemalloc.get_traced_memory()[1] < 4096
        finally:
            tracemalloc.stop()
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_reset, 0))
        theirs.close()
        assert transport.doRead() is end
    assert received == [b"the first", b"next"]
