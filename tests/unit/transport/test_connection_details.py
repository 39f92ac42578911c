"""Authenticators get all of Crossbar's connection details, under their current and former names."""

from __future__ import annotations

from autobahn.wamp.types import TransportDetails
from twisted.internet.address import IPv4Address
from twisted.internet.testing import StringTransport

from wampha.transport.connection_details import connection_details

# `transport_info` of Crossbar.io 20.
FORMER = {"type", "protocol", "peer", "http_headers_received", "http_headers_sent", "cbtid", "client_cert"}


def test_the_details_have_all_current_and_former_crossbar_fields() -> None:
    details = connection_details(
        StringTransport(peerAddress=IPv4Address("TCP", "192.0.2.1", 50000)),
        framing="websocket",
        serializer="json",
        subprotocol="wamp.2.json",
        headers={"cookie": "sid=1"},
        cookie="x" * 24,
    )
    assert set(details) == set(TransportDetails().marshal()) | FORMER
    assert (details["peer"], details["is_secure"]) == ("tcp4:192.0.2.1:50000", False)
    assert details["http_headers_received"] == {"cookie": "sid=1"}
    assert details["http_cbtid"] == details["cbtid"] == "x" * 24
