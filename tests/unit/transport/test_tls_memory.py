"""An idle TLS connection keeps no large buffers. This fails if pyOpenSSL changes the private names that we use."""

from __future__ import annotations

import ctypes
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport

from wampha.cli.configure import certs
from wampha.config.tls import Tls
from wampha.limits import KIB
from wampha.transport.tls import Certificates, TlsFactory

CLIENTS = 40


class Heap(ctypes.Structure):
    _fields_ = (("before", ctypes.c_size_t * 7), ("used", ctypes.c_size_t), ("after", ctypes.c_size_t * 2))


class Echo(Protocol):
    transport: Any

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self.transport.write(data[:1])  # waits for a timer, but must stay in front
        self.transport.write_direct(data[1:])


def echoed(factory: Any, context: ssl.SSLContext, message: bytes) -> Any:
    """Connect a client that sends the message and gets it back. Return the node's side of the connection."""
    server, wire, incoming, outgoing = factory.buildProtocol(None), StringTransport(), ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(incoming, outgoing)
    server.makeConnection(wire)

    def exchange() -> None:
        while data := outgoing.read(7000):  # ends within a record
            server.dataReceived(data)
        incoming.write(wire.value())
        wire.clear()

    for _ in range(2):
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        exchange()
    client.write(message)
    exchange()
    received = b""
    while len(received) < len(message):
        received += client.read(len(message))
    assert received == message
    return server


@pytest.mark.slow
def test_an_idle_connection_keeps_no_buffers_after_a_large_message(tmp_path: Path) -> None:
    heap = getattr(ctypes.CDLL(None), "mallinfo2", None) or pytest.skip("needs glibc")
    heap.restype = Heap
    certs.write(tmp_path, "a", *certs.Authority.new(1).sign("a", [], 1))
    files: Any = Certificates(Tls(certificate=str(tmp_path / "a.pem"), key=str(tmp_path / "a.key")))
    factory = TlsFactory(files, False, Factory.forProtocol(Echo), Clock())
    context, message = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), bytes(range(250)) * 80
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connections = [echoed(factory, context, message)]
    before = heap().used
    connections += [echoed(factory, context, message) for _ in range(CLIENTS)]
    assert (heap().used - before) / CLIENTS < 36 * KIB
