"""NewConnections are read beside the others, a few in each turn, in their order."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, Final

import pytest
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.protocol import Factory

from wampha.twisted_internals import NewConnections

TURN: Final = 8  # sockets that are asked for,
SHARE: Final = 32  # and newcomers that come beside them, or are accepted


class Reader:
    """One end of a connection whose other end has written more than is ever read."""

    def __init__(self) -> None:
        self.ours, self.theirs = socket.socketpair()
        self.theirs.send(b"hello" * 10)

    def fileno(self) -> int:
        return self.ours.fileno()

    def close(self) -> None:
        self.ours.close()
        self.theirs.close()


class Scene:
    """A reactor of which newcomers and others want something; nothing is read, so all of them go on to."""

    def __init__(self) -> None:
        self.reactor: Any = EPollReactor()
        self.newcomers = NewConnections()
        assert self.newcomers.watch(self.reactor)
        self.readers: list[Reader] = []

    def others(self, count: int) -> list[int]:
        """So many that have been there."""
        fresh = [Reader() for _ in range(count)]
        self.readers += fresh
        for reader in fresh:
            self.reactor.addReader(reader)
        return [reader.fileno() for reader in fresh]

    def accept(self, count: int) -> list[int]:
        """So many that a port accepts."""
        found: list[int] = []
        port = SimpleNamespace(doRead=lambda: found.extend(self.others(count)), numberAccepts=100)
        self.newcomers.watch_port(port)
        port.doRead()
        assert port.numberAccepts == SHARE
        return found

    def turn(self) -> list[int]:
        """Who is read in one turn."""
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


def test_who_was_there_has_a_place_in_every_turn_whatever_crowd_comes(scene: Scene) -> None:
    crowd = scene.accept(200)
    (there,) = scene.others(1)
    for _ in range(10):
        turn = scene.turn()
        assert there in turn
        assert len(set(turn) & set(crowd)) == SHARE


def test_newcomers_have_their_share_and_their_order_however_busy_the_others_are(scene: Scene) -> None:
    scene.others(100)
    crowd = scene.accept(80)
    read: list[int] = []
    while len(read) < len(crowd):
        read += [each for each in scene.turn() if each in crowd]
    assert read[: len(crowd)] == crowd


def test_who_has_said_hello_and_subscribed_is_one_of_the_others(scene: Scene) -> None:
    (first,) = scene.accept(1)
    for _ in range(3):
        assert scene.turn() == [first]
    scene.accept(200)
    assert all(first in scene.turn() for _ in range(10))


def test_a_newcomer_can_be_written_to_and_left_alone_for_a_while(scene: Scene) -> None:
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
    """Counts who is accepted, and closes their connections."""

    noisy = False
    accepted = 0

    def buildProtocol(self, addr: Any) -> None:  # noqa: N802 - Twisted's name
        self.accepted += 1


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
