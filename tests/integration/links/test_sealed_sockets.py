"""On the real kernel, only a process's exit ends a sealed connection in an orderly way (protocol rule 461)."""

from __future__ import annotations

import errno
import select
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
from twisted.internet import error, tcp
from twisted.internet.protocol import Protocol
from twisted.internet.testing import MemoryReactorClock
from twisted.python.failure import Failure

from wampha.system import sealed_sockets

KEY = b"the key"
Pair = tuple[socket.socket, socket.socket]


@pytest.fixture
def pair() -> Iterator[Pair]:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as far,
        listener.accept()[0] as near,
    ):
        sealed_sockets._set_key(near, "127.0.0.1", KEY)
        yield near, far


def sealed(connection: socket.socket) -> Any:
    transport = tcp.Connection(connection, Protocol(), MemoryReactorClock())
    transport.connected = True
    sealed_sockets.seal(transport, KEY, lambda: None)
    return transport


def ends_orderly(connection: socket.socket) -> bool:
    readable, _, _ = select.select([connection], [], [], 0.3)
    return bool(readable) and sealed_sockets._has_ended_orderly(connection)


@pytest.mark.parametrize("key", [KEY, b"another key", None])
def test_only_a_close_with_the_key_counts(pair: Pair, key: bytes | None) -> None:
    near, far = pair
    if key:
        sealed_sockets._set_key(far, "127.0.0.1", key)
    far.close()
    assert ends_orderly(near) == (key == KEY)


def lose(transport: Any) -> None:
    transport.connectionLost(Failure(error.ConnectionDone()))


def half_close(transport: Any) -> None:
    transport.loseWriteConnection()
    transport.doWrite()
    transport.reactor.advance(0)


@pytest.mark.parametrize("close", [lose, half_close])
def test_a_running_process_gives_no_proof_even_if_its_farewell_is_lost(
    pair: Pair, close: Callable[[Any], None]
) -> None:
    near, far = pair
    close(sealed(far))
    with suppress(ConnectionResetError):
        near.recv(1)
    assert not ends_orderly(near)


def test_a_running_process_says_farewell_on_a_unix_socket() -> None:
    near, far = socket.socketpair()
    with near:
        lose(sealed(far))
        assert not ends_orderly(near)


def test_a_collected_socket_gives_no_proof(pair: Pair) -> None:
    near, far = pair
    sealed(far)
    far.close()
    assert not ends_orderly(near)


def test_a_child_that_holds_the_socket_postpones_the_proof(pair: Pair) -> None:
    near, far = pair
    sealed_sockets._set_key(far, "127.0.0.1", KEY)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[far.fileno()]):
        far.close()
        assert not ends_orderly(near)
    assert ends_orderly(near)


def refuse_additions(_connection: socket.socket, _peer: str, key: bytes) -> None:
    raise OSError(errno.EOPNOTSUPP if key else errno.ENOENT, "as in FIPS mode")


@pytest.mark.parametrize("set_key", [refuse_additions, lambda *_: None], ids=["fips", "sandbox"])
def test_a_kernel_that_stores_no_key_is_detected(set_key: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    assert sealed_sockets._kernel_signs.__wrapped__()
    monkeypatch.setattr(sealed_sockets, "_set_key", set_key)
    assert not sealed_sockets._kernel_signs.__wrapped__()
