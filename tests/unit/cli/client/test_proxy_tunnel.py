"""Reading a forward proxy's response to CONNECT."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest
from twisted.internet.testing import StringTransport

from wampha.cli.client.proxy_tunnel import _HEAD_BYTES_MAX, _Tunnel


@pytest.mark.limit("_HEAD_BYTES_MAX")
def test_endless_response_headers_fail_the_tunnel() -> None:
    tunnel = _Tunnel(Mock(headers={}), "localhost:8080", Mock())
    failures: list[Any] = []
    tunnel.open.addErrback(failures.append)
    tunnel.makeConnection(StringTransport())
    tunnel.dataReceived(b"HTTP/1.1 200 OK\r\nName: ".ljust(_HEAD_BYTES_MAX, b"x"))
    assert failures == []
    tunnel.dataReceived(b"x")
    assert "headers that are too long" in str(failures[0].value)
