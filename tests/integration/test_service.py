"""The notifications that a real node sends to systemd."""

from __future__ import annotations

import os
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import NodeProcess, client_settings, free_ports

WATCHDOG_S: Final = 0.6


class Manager:
    """Receives notifications in place of systemd."""

    def __init__(self, address: Path) -> None:
        self.socket: Final = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(str(address))
        self.socket.settimeout(20)

    def next(self, key: str) -> str:
        """Wait for a message with this line, and return the whole message."""
        deadline = time.monotonic() + 20
        while time.monotonic() < deadline:
            message = self.socket.recv(4096).decode()
            if any(line.partition("=")[0] == key for line in message.splitlines()):
                return message
        raise AssertionError(f"no {key} in time")


@pytest.fixture
def watched(tmp_path: Path) -> Iterator[tuple[NodeProcess, Manager]]:
    """Yield a node that was started as if by a service manager."""
    manager = Manager(tmp_path / "notify")
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "node", port, client_settings(port))
    node.environment.update(NOTIFY_SOCKET=str(tmp_path / "notify"), WATCHDOG_USEC=str(int(WATCHDOG_S * 1e6)))
    try:
        yield node.launch(), manager
        node.check_log()
    finally:
        node.end()
        manager.socket.close()


@pytest.mark.alone
def test_the_service_manager_is_notified_of_each_state_change(watched: tuple[NodeProcess, Manager]) -> None:
    node, manager = watched
    assert "READY=1" in manager.next("READY")
    node.session().leave()  # no wait: ready means that clients are served
    for _ in range(3):
        began = time.monotonic()
        manager.next("WATCHDOG")
        assert time.monotonic() - began < WATCHDOG_S
    os.kill(node.pid, signal.SIGHUP)
    assert "MONOTONIC_USEC=" in manager.next("RELOADING")
    assert manager.next("READY") == "READY=1"
    with node.session():
        assert "STATUS=serving 1 session(s)" in manager.next("STATUS")
        node.ask_to_end()
        assert "EXTEND_TIMEOUT_USEC=35000000" in manager.next("STOPPING")
    node.wait_for_end()


def test_a_blocked_node_does_not_feed_the_watchdog(watched: tuple[NodeProcess, Manager]) -> None:
    node, manager = watched
    manager.next("READY")
    node.pause()
    manager.socket.settimeout(2 * WATCHDOG_S)
    with pytest.raises(TimeoutError):
        while True:  # discard messages that were in flight
            manager.socket.recv(4096)
    node.resume()
    manager.next("WATCHDOG")
