"""A sealed connection reports an orderly end only after a close like that of an exit (protocol rule 460)."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import pytest
from twisted.internet import error, tcp
from twisted.internet.protocol import Protocol
from twisted.internet.testing import MemoryReactorClock, StringTransport
from twisted.python.failure import Failure

from wampha.system import sealed_sockets

KEY: Final = b"the key"
Pair = tuple[socket.socket, socket.socket]
only_tcp = pytest.mark.parametrize("pair", ["tcp"], indirect=True)


@pytest.fixture(params=["unix", "tcp"])
def pair(request: pytest.FixtureRequest) -> Iterator[Pair]:
    if request.param == "unix":
        near, far = socket.socketpair()
    else:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            try:
                sealed_sockets._set_key(listener, "127.0.0.2", KEY)
            except OSError:
                pytest.skip("this kernel has no TCP-MD5")
            far = socket.create_connection(listener.getsockname())
            near, _ = listener.accept()
    with near, far:
        yield near, far


def transport_of(connection: socket.socket) -> tcp.Connection:
    transport = tcp.Connection(connection, Protocol(), MemoryReactorClock())
    transport.connected = True
    return transport


class End:
    """A sealed end of a connection."""

    def __init__(self, connection: socket.socket, unsent: bytes = b"") -> None:
        self._reports: Final[list[str]] = []
        self.transport: Final = transport_of(connection)
        self.transport.write(unsent)
        sealed_sockets.seal(self.transport, KEY, lambda: self._reports.append("orderly"))

    def close(self) -> bool:
        """Close this end as Twisted does. Return True if it reports an orderly end."""
        self.transport.connectionLost(Failure(error.ConnectionDone()))
        return bool(self._reports)


def wait_for_input(connection: socket.socket) -> None:
    readable, _, _ = select.select([connection], [], [], 30)
    assert readable


def test_a_close_by_the_peers_kernel_is_orderly(pair: Pair) -> None:
    near, far = pair
    end = End(near)
    if far.family != socket.AF_UNIX:
        sealed_sockets._set_key(far, "127.0.0.1", KEY)
    far.close()
    wait_for_input(near)
    assert end.close()


def test_a_close_by_a_running_process_is_orderly_at_neither_end(pair: Pair) -> None:
    near, far = map(End, pair)
    assert not far.close()
    wait_for_input(near.transport.socket)
    assert not near.close()


def test_a_half_close_is_not_orderly(pair: Pair) -> None:
    near, far = map(End, pair)
    far.transport.loseWriteConnection()
    far.transport.doWrite()
    far.transport.reactor.advance(0)
    wait_for_input(near.transport.socket)
    assert not near.close()


@only_tcp
def test_a_reset_is_not_orderly_even_after_all_input_was_read(pair: Pair) -> None:
    near, far = map(End, pair)
    far.close()
    for _ in ("farewell", "reset"):
        wait_for_input(near.transport.socket)
        with suppress(ConnectionResetError):
            near.transport.socket.recv(1)
    assert not near.close()


@only_tcp
def test_a_close_without_the_key_is_ignored(pair: Pair) -> None:
    near, far = pair
    end = End(near)
    far.close()
    assert not end.close()


def test_earlier_data_reaches_a_peer_that_has_no_key_yet(pair: Pair) -> None:
    near, far = pair
    end = End(near, unsent=b"handshake")
    wait_for_input(far)
    assert far.recv(20) == b"handshake"
    end.close()


def test_both_ends_of_a_direct_connection_have_the_same_route(pair: Pair) -> None:
    near, far = (sealed_sockets.route(transport_of(each)) for each in pair)
    assert near
    assert near == far


def test_an_unknown_transport_cannot_be_sealed() -> None:
    assert sealed_sockets.route(StringTransport()) is None
    with pytest.raises(OSError, match="unknown way"):
        sealed_sockets.seal(StringTransport(), KEY, lambda: None)
