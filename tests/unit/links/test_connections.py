"""Reading the round-trip time of a transport that has no socket."""

from __future__ import annotations

import socket

from twisted.internet.error import ConnectionDone
from twisted.internet.protocol import Protocol
from twisted.internet.tcp import Connection
from twisted.internet.testing import MemoryReactor
from twisted.python.failure import Failure

from wampha.links.connections import round_trip_s


def test_a_closed_connection_has_no_round_trip_time() -> None:
    """A tick in the same event-loop iteration still sees the link."""
    ours, theirs = socket.socketpair()
    with theirs:
        connection = Connection(ours, Protocol(), MemoryReactor())
        connection.connectionLost(Failure(ConnectionDone()))
        assert round_trip_s(connection) is None


def test_a_transport_without_a_socket_has_no_round_trip_time() -> None:
    assert round_trip_s(object()) is None
