"""A port's listen backlog is large enough for a burst of connections."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet.endpoints import serverFromString
from twisted.internet.testing import MemoryReactor

from wampha.transport.listener import BACKLOG, with_backlog


@pytest.mark.parametrize(
    "endpoint", ["tcp:8080", r"tcp6:8080:interface=\:\:1", "tcp:8080:127.0.0.1", "unix:/run/wampha.sock"]
)
def test_an_endpoint_gets_a_large_backlog(endpoint: str) -> None:
    reactor = MemoryReactor()
    server: Any = serverFromString(reactor, with_backlog(endpoint))  # type: ignore[no-untyped-call]  # of Twisted
    server.listen(object())
    assert BACKLOG in (reactor.tcpServers or reactor.unixServers)[0]


@pytest.mark.parametrize("endpoint", ["tcp:8080:backlog=5", "tcp:8080:127.0.0.1:5", "systemd:domain=INET:index=0"])
def test_an_endpoint_with_its_own_backlog_or_without_support_is_unchanged(endpoint: str) -> None:
    assert with_backlog(endpoint) == endpoint
