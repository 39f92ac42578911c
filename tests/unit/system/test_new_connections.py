"""New connections are read in order, a few per iteration, alongside established ones."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, Final

import pytest
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.protocol import Factory

from wampha.system.twisted_internals import NewConnections, read_first

TURN: Final = 8  # established sockets per poll
SHARE: Final = 32  # new connections read or accepted per iteration


class Reader:
    """A socket that always has unread data."""

    def __init__(self) -> None:
        self.ours, self.theirs = socket.socketpair()
        self.theirs.send(b"hello" * 10)

    def fileno(self) -> int:
        return self.ours.fileno()

    def close(self) -> None:
        self.ours.close()
        self.theirs.close()


class Scene:
    """A reactor with new and established connections that stay readable."""

    def __init__(self) -> None:
        self.reactor: Any = EPollReactor()
        self.newcomers = NewConnections()
        assert self.newcomers.watch(self.reactor)
        self.readers: list[Reader] = []

    def others(self, count: int) -> list[int]:
        """Add established connections."""
        fresh = [Reader() for _ in range(count)]
        self.readers += fresh
        for reader in fresh:
            self.reactor.addReader(reader)
        return [reader.fileno() for reader in fresh]

    def accept(self, count: int) -> list[int]:
        """Add connections as if a port had accepted them."""
        found: list[int] = []
        port = SimpleNamespace(doRead=lambda: found.extend(self.others(count)), numberAccepts=100)
        self.newcomers.watch_port(port)
        port.doRead()
        assert port.numberAccepts == SHARE
        return found

    def turn(self) -> list[int]:
        """Run one iteration, and return the connections that were read."""
        known = {reader.fileno() for reader in self.readers}
        return [descriptor for descriptor, _ in self.reactor._poller.poll(0, TURN) if descriptor in known]


@pytest.fixture
def scene() -> Iterator[Scene]:
    scene = Scene()
    yield scene
    for each in scene.readers:
        scene.reactor.removeReader(each)
        each.close()
    for each in scene.reactor.removeAll():
        each.connectionLost(None)


def test_established_connections_are_read_in_every_iteration(scene: Scene) -> None:
    crowd = scene.accept(200)
    (there,) = scene.others(1)
    for _ in range(10):
        turn = scene.turn()
        assert there in turn
        assert len(set(turn) & set(crowd)) == SHARE


def test_a_link_is_read_once_in_every_iteration_until_it_pauses(scene: Scene) -> None:
    *_, link = scene.others(100)
    read_first(SimpleNamespace(reactor=scene.reactor, fileno=lambda: link))
    assert all(scene.turn().count(link) == 1 for _ in range(30))
    scene.reactor.removeReader(scene.readers[-1])
    assert not any(link in scene.turn() for _ in range(30))


@pytest.mark.limit("_NEWCOMERS_MAX")
def test_new_connections_keep_their_share_and_order_under_load(scene: Scene) -> None:
    scene.others(100)
    crowd = scene.accept(80)
    read: list[int] = []
    while len(read) < len(crowd):
        read += [each for each in scene.turn() if each in crowd]
    assert read[: len(crowd)] == crowd


def test_a_connection_is_established_after_three_reads(scene: Scene) -> None:
    (first,) = scene.accept(1)
    for _ in range(3):
        assert scene.turn() == [first]
    scene.accept(200)
    assert all(first in scene.turn() for _ in range(10))


def test_a_new_connection_can_be_written_to_and_paused(scene: Scene) -> None:
    (descriptor,) = scene.accept(1)
    (reader,) = scene.readers
    scene.reactor.addWriter(reader)
    assert scene.turn() == [descriptor]
    scene.reactor.removeWriter(reader)
    scene.reactor.removeReader(reader)
    assert scene.turn() == []
    scene.reactor.addReader(reader)
    assert scene.turn() == [descriptor]


class Refusing(Factory):
    """A factory that counts and closes accepted connections."""

    noisy = False
    accepted = 0

    def buildProtocol(self, addr: Any) -> None:  # noqa: N802 - Twisted's name
        self.accepted += 1


@pytest.mark.limit("_ACCEPTED_MAX")
def test_a_port_accepts_few_at_a_time() -> None:
    reactor: Any = EPollReactor()
    factory = Refusing()
    port = reactor.listenTCP(0, factory, backlog=100, interface="127.0.0.1")
    newcomers = NewConnections()
    newcomers.watch(reactor)
    newcomers.watch_port(port)
    clients = [socket.create_connection(("127.0.0.1", port.getHost().port)) for _ in range(80)]
    for accepted in (32, 64, 80):
        port.doRead()
        assert factory.accepted == accepted
    for client in clients:
        client.close()
    port.stopListening()
    reactor.runUntilCurrent()
    for each in reactor.removeAll():
        each.connectionLost(None)


def test_a_reactor_without_epoll_is_left_alone() -> None:
    assert not NewConnections().watch(object())


@pytest.mark.parametrize(("established", "new", "is_busy"), [(3, 0, False), (4, 0, True), (4, 1, False)])
def test_the_reactor_is_busy_with_several_established_connections_and_no_new_one(
    scene: Scene, established: int, new: int, is_busy: bool
) -> None:
    scene.reactor.is_busy = not is_busy
    scene.others(established)
    scene.accept(new)
    scene.turn()
    assert scene.reactor.is_busy is is_busy
