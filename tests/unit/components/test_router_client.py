"""Class components that connect to a router as ordinary clients."""

from __future__ import annotations

import socket
from typing import Any

import pytest
from autobahn.twisted.rawsocket import WampRawSocketClientFactory
from twisted.internet.address import IPv4Address, UNIXAddress

from tests.support.transports import RecordingTransport, System
from wampha.components.run_class import Protocol


@pytest.mark.parametrize(("peer", "asks"), [(IPv4Address("TCP", "192.0.2.1", 80), 1), (UNIXAddress("/node"), 0)])
def test_rawsocket_uses_keepalive_over_tcp_only(peer: Any, asks: int) -> None:
    factory: Any = WampRawSocketClientFactory(lambda: None)
    factory.protocol = Protocol
    transport = RecordingTransport()
    transport.peerAddr, transport.system = peer, System()
    factory.buildProtocol(None).makeConnection(transport)
    assert transport.system.asked == asks
    if asks:
        times = {socket.TCP_KEEPIDLE: 15, socket.TCP_KEEPINTVL: 5, socket.TCP_KEEPCNT: 3}
        assert transport.system.options.items() >= times.items()
