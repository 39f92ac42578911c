"""Helpers for the sockets below Twisted's transports."""

from __future__ import annotations

import errno
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any, cast

import pytest
from twisted.internet import tcp, unix
from twisted.internet.abstract import FileDescriptor
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.error import CannotListenError
from twisted.internet.protocol import Factory

from tests.support.nodes import eventually
from wampha.system.sockets import cannot_listen, has_been_closed
from wampha.system.twisted_internals import stop_listening, twisted_buffers_as_expected, write_direct


def test_twisted_keeps_unsent_bytes_where_the_direct_write_looks_for_them() -> None:
    assert twisted_buffers_as_expected()
    assert issubclass(tcp.Server, FileDescriptor) and issubclass(unix.Server, FileDescriptor)
    descriptor = FileDescriptor(reactor=FakeReactor())
    descriptor.connected = 1
    descriptor.write(b"abc")
    assert descriptor._tempDataLen == 3
    descriptor.writeSomeData = lambda data: 1  # type: ignore[method-assign]
    descriptor.doWrite()
    assert (descriptor._tempDataLen, len(descriptor.dataBuffer) - descriptor.offset) == (0, 2)
    descriptor.doWrite()
    descriptor.doWrite()
    assert descriptor.dataBuffer == b""
    assert tcp.Server.TLS is False


@pytest.mark.parametrize(
    ("endpoint", "number", "said"),
    [
        (
            "tcp:80",
            errno.EADDRINUSE,
            "Address already in use; stop the program that uses it, or choose another address",
        ),
        ("tcp:80", errno.EACCES, "Permission denied; ports below 1024 need the capability CAP_NET_BIND_SERVICE"),
        ("tcp:80:interface=192.0.2.1", errno.EADDRNOTAVAIL, "this machine has no such address"),
        ("unix:/run/a/b", errno.ENOENT, "No such file or directory; create its directory"),
        ("unix:/run/a/b", errno.EROFS, "Read-only file system; make its file system writable"),
        ("unix:/run/a/b", errno.EACCES, "Permission denied; give the node's user write access to its directory"),
    ],
)
def test_the_advice_depends_on_why_listening_failed(endpoint: str, number: int, said: str) -> None:
    problem = OSError(number, "")
    for each in (problem, CannotListenError("", 80, problem)):
        assert cannot_listen(endpoint, each).startswith(f"cannot listen on `{endpoint}`: ")
        assert said in cannot_listen(endpoint, each)


def test_a_socket_path_that_is_too_long_is_reported() -> None:
    with socket.socket(socket.AF_UNIX) as probe, pytest.raises(OSError, match="too long") as failed:
        probe.bind("long" * 40)
    assert "path too long; choose another address" in cannot_listen("unix:long", failed.value)


def test_a_close_is_detected_behind_unread_data() -> None:
    class Transport:
        def __init__(self, connection: socket.socket) -> None:
            self.getHandle = lambda: connection

    with socket.create_server(("127.0.0.1", 0)) as port, socket.create_connection(port.getsockname()) as client:
        server = port.accept()[0]
        with server:
            client.sendall(b"HELLO")
            assert not has_been_closed(Transport(server))
            client.close()
            eventually(lambda: has_been_closed(Transport(server)), 5, "the end has come")
            assert server.recv(9) == b"HELLO"
    assert not has_been_closed(object())  # a transport without a socket


@pytest.mark.parametrize("removed", [(), ("s",), ("s", "s.lock"), ("s.lock",)])
def test_a_port_is_closed_though_its_path_was_removed(tmp_path: Path, removed: Sequence[str]) -> None:
    reactor: Any = EPollReactor()
    for _ in range(2):  # the address is free again
        port = reactor.listenUNIX(str(tmp_path / "s"), Factory(), wantPID=True)
        for name in removed:
            (tmp_path / name).unlink()
        closed: list[Any] = []
        stop_listening(port).addBoth(closed.append)
        reactor.runUntilCurrent()
        assert (closed, port.connected, list(tmp_path.iterdir())) == ([None], False, [])
    for each in reactor.removeAll():
        each.connectionLost(None)


class FakeReactor:
    def addWriter(self, descriptor: Any) -> None:  # noqa: N802 - Twisted's name
        pass

    def removeWriter(self, descriptor: Any) -> None:  # noqa: N802 - Twisted's name
        pass


class Full(FileDescriptor):
    """A transport whose socket accepts and records a tenth of each write."""

    def __init__(self) -> None:
        super().__init__(reactor=cast(Any, Reactor()))
        self.connected = 1
        self.socket = self
        self.took = b""

    def send(self, data: bytes) -> int:
        self.took += bytes(data[: -(-len(data) // 10)])
        return -(-len(data) // 10)

    def writeSomeData(self, data: bytes) -> int:  # noqa: N802 - Twisted's name
        return self.send(data)


class Reactor:
    def addWriter(self, _: object) -> None:  # noqa: N802 - Twisted's name
        """Accept the transport's request to continue writing."""

    removeWriter = addWriter  # noqa: N815 - likewise


@pytest.mark.parametrize("size", [100, 2**20])
def test_a_partial_write_is_completed_without_copying_a_large_event(size: int) -> None:
    data = bytes(range(256)) * (size // 256) + b"end"
    full = [Full() for _ in range(3)]
    for transport in full:
        write_direct(transport, data)
        write_direct(transport, b"later")
        if size > 2**16:
            assert transport.dataBuffer is data
        while transport.dataBuffer or transport._tempDataLen:  # type: ignore[attr-defined]
            transport.doWrite()
        assert transport.took == data + b"later"
