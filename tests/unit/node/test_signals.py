"""Stopping the reactor."""

from __future__ import annotations

import pytest
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.error import ReactorNotRunning

from wampha.node.signals import stop


def test_a_reactor_that_stops_already_is_not_stopped_again() -> None:
    """This happens if `--shutdownafter` expires while the node is draining."""
    reactor = EPollReactor()
    with pytest.raises(ReactorNotRunning):
        reactor.stop()
    stop(reactor)
    for each in reactor.removeAll():
        each.connectionLost(None)
