"""Notifications to systemd, over a real socket."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from twisted.internet import defer
from twisted.logger import LogEvent, globalLogPublisher

from tests.support.core import FakeClock
from wampha.node.systemd import Notifier, ServiceManager


@pytest.fixture
def listener(tmp_path: Path) -> Iterator[socket.socket]:
    """The service manager's socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as listening:
        listening.bind(str(tmp_path / "notify"))
        yield listening


def received(listener: socket.socket) -> list[str]:
    messages = []
    while True:
        try:
            messages.append(listener.recv(4096).decode())
        except BlockingIOError:
            return messages


class Node:
    """A fake node that is ready when the test sets `ready`."""

    def __init__(self, listener: socket.socket, watchdog: str = "") -> None:
        environment = {"NOTIFY_SOCKET": listener.getsockname(), "WATCHDOG_USEC": watchdog, "HOME": "/"}
        manager = ServiceManager.of(environment, 7)
        assert manager is not None
        assert environment == {"HOME": "/"}, "child processes must not inherit the variables"
        self.ready = False
        self.clock = FakeClock()
        self.notifier = Notifier(manager, self, clock=self.clock)

    def condition(self) -> str:
        return "serving" if self.ready else "joining: no link to b"


def test_readiness_is_sent_once_and_the_status_on_each_change(listener: socket.socket) -> None:
    node = Node(listener)
    node.notifier.start()
    assert received(listener) == ["STATUS=joining: no link to b"]
    node.clock.advance(5)
    assert received(listener) == []
    node.ready = True
    node.clock.advance(0.1)
    assert received(listener) == ["READY=1\nSTATUS=serving"]
    node.ready = False
    node.clock.advance(1)
    assert received(listener) == ["STATUS=joining: no link to b"]
    node.ready = True
    node.clock.advance(1)
    assert received(listener) == ["STATUS=serving"]


def test_a_message_is_retried_if_the_manager_is_busy(listener: socket.socket) -> None:
    node = Node(listener)
    node.notifier.start()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as others, suppress(BlockingIOError):
        while True:
            others.sendto(b"", listener.getsockname())
    node.ready = True
    node.clock.advance(0.1)
    assert "READY=1" not in "".join(received(listener))
    node.clock.advance(1)
    assert received(listener) == ["READY=1\nSTATUS=serving"]
    node.clock.advance(1)
    assert received(listener) == []


def test_the_watchdog_is_fed_in_time_by_the_reactor_and_by_nothing_else(listener: socket.socket) -> None:
    node = Node(listener, "1500000")
    node.ready = True
    node.notifier.start()
    assert received(listener) == ["WATCHDOG=1\nREADY=1\nSTATUS=serving"]
    for _ in range(4):
        node.clock.advance(0.5)
        assert received(listener) == ["WATCHDOG=1"]
    assert received(listener) == [], "only the reactor's timer sends pings"
    node.notifier.stop()
    node.clock.advance(10)
    assert received(listener) == []
    assert node.clock.pending() == 0


@pytest.mark.parametrize(("microseconds", "pid", "fed"), [("1000000", 7, True), ("1000000", 8, False), ("x", 7, False)])
def test_only_the_process_that_is_watched_feeds(
    listener: socket.socket, microseconds: str, pid: int, fed: bool
) -> None:
    environment = {"NOTIFY_SOCKET": listener.getsockname(), "WATCHDOG_USEC": microseconds, "WATCHDOG_PID": str(pid)}
    manager = ServiceManager.of(environment, 7)
    assert manager is not None
    assert manager.watchdog_s == (1.0 if fed else None)


def test_a_reload_and_a_stop_are_announced(listener: socket.socket) -> None:
    node = Node(listener)
    node.ready = True
    node.notifier.start()
    received(listener)
    reading: defer.Deferred[None] = defer.Deferred()
    node.notifier.reload(lambda: reading)
    assert len(begun := received(listener)) == 1
    reading.callback(None)
    assert begun[0].startswith("RELOADING=1\nMONOTONIC_USEC=") and begun[0].rpartition("=")[2].isdecimal()
    assert received(listener) == ["READY=1"]
    failed: defer.Deferred[None] = node.notifier.reload(lambda: defer.fail(ValueError()))
    failed.addErrback(lambda failure: failure.trap(ValueError))
    assert received(listener)[-1] == "READY=1", "else systemd waits until its time is up"
    node.notifier.stopping(25.0)
    assert received(listener) == ["STOPPING=1\nEXTEND_TIMEOUT_USEC=35000000"]


def test_a_reload_while_the_node_starts_does_not_make_it_ready(listener: socket.socket) -> None:
    node = Node(listener)
    node.notifier.start()
    done: list[str] = []
    node.notifier.reload(lambda: defer.succeed("read")).addCallback(done.append)
    assert done == ["read"]
    assert received(listener) == ["STATUS=joining: no link to b"]


@pytest.mark.parametrize("address", [None, "", "relative", "vsock:2:1"])
def test_there_is_no_manager_without_a_usable_socket(address: str | None) -> None:
    assert ServiceManager.of({} if address is None else {"NOTIFY_SOCKET": address}, 7) is None


def test_an_abstract_socket_works() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as listener:
        listener.bind("")  # the system chooses a free abstract name
        ServiceManager("@" + listener.getsockname()[1:].decode()).send("READY=1", "STATUS=ü")
        assert received(listener) == ["READY=1\nSTATUS=ü"]


def test_an_unreachable_manager_is_logged_once(tmp_path: Path) -> None:
    lines: list[LogEvent] = []
    globalLogPublisher.addObserver(lines.append)
    try:
        manager = ServiceManager(str(tmp_path / "nobody"))
        manager.send("READY=1")
        manager.send("WATCHDOG=1")
    finally:
        globalLogPublisher.removeObserver(lines.append)
    assert [line["log_namespace"] for line in lines] == ["wampha.notify"]
