"""Client operations on an in-process node, whose reactor the benchmark steps manually."""

import json
import re
import select
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import Any, NamedTuple
from unittest.mock import patch

import txaio
from twisted.internet import epollreactor

from bench.rig.process import Server
from bench.rig.routers import Wampha
from bench.rig.stepped_disks import SteppedDisks
from tests.support.nodes import REALM
from tests.support.rawclients import RawClient, ws_frame
from tests.support.transports import websocket_request
from wampha.config.load import load
from wampha.node.run_dir import make_run_dir
from wampha.system.twisted_internals import share_read_buffer, use_boottime, use_fast_polling

MANY = 64  # messages per burst
AT_ONCE = 8  # clients that join at once: as many as the router reads in one event-loop iteration
HELLO = [1, REALM, {"roles": {role: {} for role in ("publisher", "subscriber", "caller", "callee")}}]
TEXT = ["0123456789abcdef"]


class Operation(NamedTuple):
    """A table row: a repeatable step that performs an operation `times` times."""

    name: str
    times: int
    do: Callable[[], object]
    prepare: Callable[[], object] = lambda: None  # unmeasured setup before each `do`


class Client(RawClient):
    """A WebSocket client that never waits for the node."""

    def say(self, *messages: Any) -> None:
        """Send WAMP messages at once."""
        self.socket.sendall(b"".join(ws_frame(json.dumps(message).encode()) for message in messages))

    def received(self) -> bytes:
        """Return all data received."""
        parts, poller = [], select.poll()
        poller.register(self.socket, select.POLLIN)
        while poller.poll(0) and (data := self.socket.recv(2**20)):
            parts.append(data)
        return b"".join(parts)


def start_nodes(
    servers: Sequence[Server], clock: Callable[[], float] | None = None, disks: SteppedDisks | None = None
) -> tuple[Any, list[Any]]:
    """Start nodes in this process, without `twistd` and its logging. Return their reactor, and the nodes."""
    txaio.use_twisted()
    epollreactor.install()
    from twisted.internet import reactor  # noqa: PLC0415 - there is none before

    from wampha.node.node import Node  # noqa: PLC0415 - needs the reactor

    if clock:
        reactor.seconds = clock  # type: ignore[method-assign, misc]
    else:
        use_boottime(reactor)
    use_fast_polling(reactor)
    share_read_buffer()
    if disks:
        patch("wampha.node.cluster.DataDirectory", disks.open_directory).start()
    nodes = []
    for server in servers:
        settings = load(server.write())
        make_run_dir(settings.node.run_dir)
        nodes.append(Node(settings=settings, reactor=reactor))
    nodes[0].reactor_lag.watch(reactor)
    for node in nodes:
        node.start()
    return reactor, nodes


class TurnedNode:
    """A node that runs only when stepped. `iterate` gets a function that runs one iteration's client I/O."""

    def __init__(self, iterate: Callable[[Callable[[], object]], object], *, mqtt: bool = False) -> None:
        server = Wampha(mqtt=mqtt).node()
        self._reactor, _ = start_nodes([server])
        self._iterate = iterate
        self._port = server.port
        self._clients: list[Client] = []  # they stay, because one that left would disturb a later row
        self.turn(2)

    def turn(self, times: int = 1) -> None:
        """Run `times` event-loop iterations."""
        for _ in range(times):
            self._reactor.runUntilCurrent()
            self._iterate(lambda: self._reactor.doIteration(0))

    def connect(self, number: int) -> list[Client]:
        self._clients += [Client(self._port) for _ in range(number)]
        return self._clients[-number:]

    def join(self, number: int) -> list[Client]:
        """Return `number` clients with open sessions."""
        clients = self.connect(number)
        self.turn()
        for step in (lambda client: client.socket.sendall(websocket_request()), lambda client: client.say(HELLO)):
            for client in clients:
                step(client)
            self.turn(1 + number // AT_ONCE)
            for client in clients:
                client.socket.recv(65536)
        return clients


def operations(node: TurnedNode) -> Iterator[Operation]:
    """Yield the operations, one per table row."""
    one, other = node.join(2)
    other.say([32, 1, {}, "com.topic"], [64, 2, {}, "com.procedure"])
    node.turn()
    publish = [16, 1, {}, "com.topic", TEXT]
    requests = count(1)
    crowd: list[Client] = []

    def read() -> bytes:
        other.received()
        return one.received()

    def publish_at_once(message: list[Any] = publish) -> None:
        one.say(*[message] * MANY)
        node.turn()

    def publish_singly() -> None:
        for _ in range(MANY):
            one.say(publish)
            node.turn()

    def call(times: int) -> None:
        numbers = [next(requests) for _ in range(times)]
        one.say(*([48, number, {}, "com.procedure", TEXT] for number in numbers))
        node.turn()
        asked = re.findall(rb"\[68,(\d+),", other.received())
        other.say(*([70, int(number), {}, TEXT] for number in asked))
        node.turn()

    def subscribe() -> None:
        numbers = [next(requests) for _ in range(MANY)]
        one.say(*([32, number, {}, f"com.new.{number}"] for number in numbers))
        node.turn()

    def unsubscribe() -> None:
        one.say(*([34, next(requests), subscription] for subscription in subscribed))
        node.turn()

    def remember() -> None:
        read()
        subscribe()
        subscribed[:] = map(int, re.findall(rb"\[33,\d+,(\d+)\]", one.received()))

    subscribed: list[int] = []
    one.say(publish)
    call(1)
    yield Operation("an event in a burst", MANY, publish_at_once, read)
    yield Operation("an event by itself", MANY, publish_singly, read)
    yield Operation("a call in a burst", MANY, lambda: call(MANY), read)
    yield Operation("a call by itself", MANY, lambda: [call(1) for _ in range(MANY)], read)
    yield Operation("SUBSCRIBE to a new topic", MANY, subscribe, read)
    yield Operation("UNSUBSCRIBE by its last subscriber", MANY, unsubscribe, remember)
    crowd.extend(node.join(3 * AT_ONCE))  # exceed the audit log's rate limit
    yield Operation("a client that joins", AT_ONCE, lambda: crowd.extend(node.join(AT_ONCE)))
    acknowledged = [16, 1, {"acknowledge": True}, "com.topic", TEXT]
    publish_at_once(acknowledged)
    yield Operation("an acknowledged event in a burst", MANY, lambda: publish_at_once(acknowledged), read)
