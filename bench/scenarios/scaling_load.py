"""The load of `scaling_out`: many clients on each node, which send messages to receivers on random nodes."""

from __future__ import annotations

import enum
import json
import random
import re
import select
import socket
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final

from bench.rig.errors import BenchError
from bench.rig.process import Server
from tests.support.wampclient import CALL, PUBLISH, SUBSCRIBE, YIELD, Session

BURST: Final = 4  # messages that a client sends in one write
ROOM: Final = 10  # subscribers
PATIENCE_S: Final = 60.0
_END: Final = b"~END"  # receivers count this end of each payload, so that the load is faster than the servers
_PAYLOAD: Final = b"x" * 96 + _END
_READ_BYTES: Final = 1 << 18


class Kind(enum.Enum):
    """A kind of traffic. Each value starts the names of its topics or procedures."""

    DIRECT = "direct"
    ROOMS = "rooms"
    STORED = "stored"
    ROUND_ROBIN = "spread"
    LOCAL = "local"
    CONTROL = "control"  # each node's backend has a procedure of its own


SUBSCRIBERS: Final = {Kind.DIRECT: 1, Kind.ROOMS: ROOM, Kind.STORED: ROOM}  # of each topic; other kinds are calls


@dataclass(eq=False)
class Client:
    """A connection to the server with the index `node`."""

    socket: socket.socket
    node: int
    requests: int = 0  # the last WAMP request id
    frame: Callable[[bytes], bytes] = bytes  # wraps a WAMP message for the transport
    rest: bytes = b""  # received after the last complete payload

    def read(self) -> bytes:
        """Read once, and return the input up to the end of its last complete payload."""
        data = self.socket.recv(_READ_BYTES)
        if not data:
            raise BenchError("A server has closed a connection.")
        whole, end, self.rest = (self.rest + data).rpartition(_END)
        return whole + end


class Load(ABC):
    """The clients of one cluster, and a backend on each node. A subclass speaks the servers' protocol."""

    def __init__(self, stack: ExitStack, servers: Sequence[Server], clients_per_node: int) -> None:
        """Connect the clients, which `stack` closes. All clusters of one size get the same random choices."""
        self.servers: Final = servers
        self._stack: Final = stack
        self._random: Final = random.Random(len(servers))
        nodes = [*range(len(servers))] * clients_per_node
        self._random.shuffle(nodes)
        topics: list[list[str]] = [[] for _ in nodes]  # by subscriber
        self._heard: Final[dict[Kind, Counter[int]]] = {}  # kind of event -> subscriber -> its topics
        for kind, count in SUBSCRIBERS.items():
            self._heard[kind] = Counter()
            for publisher in range(len(nodes)):
                others = [each for each in range(len(nodes)) if each != publisher]
                for subscriber in self._random.sample(others, count):
                    topics[subscriber].append(f"{kind.value}.{publisher}")
                    self._heard[kind][subscriber] += 1
        self._clients: Final = self._connect_clients(nodes, topics)
        self._backends: Final = self._connect_backends()
        self._by_descriptor: Final = {each.socket.fileno(): each for each in (*self._clients, *self._backends)}
        self._poller: Final = stack.enter_context(select.epoll())
        for descriptor, client in self._by_descriptor.items():
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._poller.register(descriptor, select.EPOLLIN)

    @abstractmethod
    def _connect_clients(self, nodes: Sequence[int], topics: Sequence[Sequence[str]]) -> list[Client]:
        """Connect a client to each of `nodes`, and subscribe it to its topics."""

    @abstractmethod
    def _connect_backends(self) -> list[Client]:
        """Connect a backend to each node. Return when all nodes know all subscriptions and procedures."""

    @abstractmethod
    def _message(self, kind: Kind, number: int, client: Client) -> bytes:
        """Return the next event or call of the client with this number."""

    @abstractmethod
    def _answers(self, backend: Client, calls: bytes) -> bytes:
        """Return a backend's answers to the calls that it has read."""

    def capacity(self, kind: Kind, seconds: float, burst: int = BURST) -> float:
        """Send rounds for at least `seconds`, and return the messages per CPU second of the busiest server."""
        before_s = [server.cpu_s() for server in self.servers]
        until = time.monotonic() + seconds
        messages = self._send_round(kind, burst)
        while time.monotonic() < until:
            messages += self._send_round(kind, burst)
        return messages / max(server.cpu_s() - then_s for server, then_s in zip(self.servers, before_s, strict=True))

    def _send_round(self, kind: Kind, burst: int) -> int:
        """Let each client send a burst, and wait for all events or results. Return the number of sent messages."""
        missing: Counter[Client] = Counter()
        bursts = []
        for number, client in enumerate(self._clients):
            bursts.append(b"".join(self._message(kind, number, client) for _ in range(burst)))
            missing[client] = burst * (self._heard[kind][number] if kind in SUBSCRIBERS else 1)
        for client, data in zip(self._clients, bursts, strict=True):
            client.socket.sendall(data)
        self._receive(missing)
        return burst * len(self._clients)

    def _receive(self, missing: Counter[Client]) -> None:
        total = missing.total()
        while total:
            ready = self._poller.poll(PATIENCE_S)
            if not ready:
                raise BenchError(f"{self.servers[0].product} has not delivered {total} messages.")
            for descriptor, _ in ready:
                client = self._by_descriptor[descriptor]
                data = client.read()
                if client not in missing:
                    client.socket.sendall(self._answers(client, data))
                    continue
                count = data.count(_END)
                missing[client] -= count
                total -= count
                if missing[client] < 0:
                    raise BenchError(f"{self.servers[0].product} has delivered too many messages to a client.")


def _procedure(kind: Kind, node: int) -> str:
    return f"{kind.value}.{node}" if kind is Kind.CONTROL else f"{kind.value}.work"


def _wamp_client(session: Session, node: int) -> Client:
    return Client(session.connection.socket, node, session.requests, session.connection.frame)


class WampLoad(Load):
    """Clients that use WAMP with JSON."""

    _INVOCATION: Final = re.compile(rb"\[68,(\d+),")

    def __init__(
        self,
        stack: ExitStack,
        servers: Sequence[Server],
        clients_per_node: int,
        *,
        transport: str = "rawsocket",
        backends_per_node: int = 1,
    ) -> None:
        self._transport: Final = transport
        self._backends_per_node: Final = backends_per_node
        super().__init__(stack, servers, clients_per_node)

    def _session(self, node: int) -> Session:
        return self._stack.enter_context(self.servers[node].session(self._transport))

    def _connect_clients(self, nodes: Sequence[int], topics: Sequence[Sequence[str]]) -> list[Client]:
        sessions = [self._session(node) for node in nodes]
        requests = [
            session.pipeline(*([SUBSCRIBE, {}, topic] for topic in own))
            for session, own in zip(sessions, topics, strict=True)
        ]
        for session, own_requests in zip(sessions, requests, strict=True):
            for request in own_requests:
                session.answer(request, PATIENCE_S)
        return [_wamp_client(each, node) for each, node in zip(sessions, nodes, strict=True)]

    def _connect_backends(self) -> list[Client]:
        backends = []
        for node in [*range(len(self.servers))] * self._backends_per_node:
            session = self._session(node)
            for kind in (Kind.ROUND_ROBIN, Kind.LOCAL, Kind.CONTROL):
                session.register(_procedure(kind, node), invoke="roundrobin")
            backends.append(_wamp_client(session, node))
        return backends

    def _message(self, kind: Kind, number: int, client: Client) -> bytes:
        client.requests += 1
        code = PUBLISH if kind in SUBSCRIBERS else CALL
        uri = f"{kind.value}.{number}" if kind in SUBSCRIBERS else _procedure(kind, client.node)
        return client.frame(b'[%d,%d,{},"%b",["%b"]]' % (code, client.requests, uri.encode(), _PAYLOAD))

    def _answers(self, backend: Client, calls: bytes) -> bytes:
        requests = self._INVOCATION.findall(calls)
        return b"".join(backend.frame(b'[%d,%b,{},["%b"]]' % (YIELD, each, _PAYLOAD)) for each in requests)


class NatsLoad(Load):
    """Clients of NATS. Backends form a queue group, and a stream in memory publishes each event that it has stored."""

    _REPLY_SUBJECT: Final = re.compile(rb" (reply\.\d+) ")
    _RETRY_S: Final = 0.3

    def _connect(self, node: int, subscriptions: Sequence[str]) -> Client:
        address = ("127.0.0.1", self.servers[node].port)
        connection = self._stack.enter_context(socket.create_connection(address, PATIENCE_S))
        lines = "".join(f"SUB {each} {number}\r\n" for number, each in enumerate(subscriptions))
        connection.sendall(f'CONNECT {{"verbose":false}}\r\n{lines}'.encode())
        client = Client(connection, node)
        self._synchronize(client)
        return client

    def _synchronize(self, client: Client) -> bytes:
        """Wait until the server has handled the client's commands, and return all that has arrived meanwhile."""
        client.socket.sendall(b"PING\r\n")
        data = b""
        while b"PONG\r\n" not in data:
            if not (more := client.socket.recv(_READ_BYTES)):
                raise BenchError("NATS has closed a connection.")
            data += more
        return data

    def _repeat(self, client: Client, command: bytes, answer: bytes) -> None:
        """Send `command` until `answer` arrives."""
        until = time.monotonic() + PATIENCE_S
        client.socket.sendall(command)
        while answer not in (heard := self._synchronize(client)):
            if time.monotonic() > until:
                raise BenchError(f"NATS does not answer {command!r}. It last sent {heard!r}.")
            time.sleep(self._RETRY_S)
            client.socket.sendall(command)

    def _connect_clients(self, nodes: Sequence[int], topics: Sequence[Sequence[str]]) -> list[Client]:
        return [self._connect(node, [*topics[number], f"reply.{number}"]) for number, node in enumerate(nodes)]

    def _connect_backends(self) -> list[Client]:
        nodes = range(len(self.servers))
        shared = f"{_procedure(Kind.ROUND_ROBIN, 0)} backends"
        backends = [self._connect(node, [shared, _procedure(Kind.CONTROL, node)]) for node in nodes]
        self._create_stream()
        self._await_routes()
        return backends

    def _create_stream(self) -> None:
        stream = {
            "name": "events",
            "subjects": [f"to-{Kind.STORED.value}.*"],
            "republish": {"src": f"to-{Kind.STORED.value}.*", "dest": f"{Kind.STORED.value}.{{{{wildcard(1)}}}}"},
            "storage": "memory",
            "max_msgs": 100_000,
            "num_replicas": min(len(self.servers), 3),
        }
        body = json.dumps(stream).encode()
        create = b"PUB $JS.API.STREAM.CREATE.events created %d\r\n%b\r\n" % (len(body), body)
        self._repeat(self._connect(0, ["created"]), create, b'"config"')
        for node in range(len(self.servers)):
            probe = f"PUB to-{Kind.STORED.value}.probe acknowledged.{node} 0\r\n\r\n".encode()
            self._repeat(self._connect(node, [f"acknowledged.{node}"]), probe, b'"seq"')

    def _await_routes(self) -> None:
        """Wait until each server knows the others' last subscription. They pass subscriptions on in order."""
        probes = [self._connect(node, ["probe"]) for node in range(len(self.servers))]
        heard = dict.fromkeys(probes, b"")
        until = time.monotonic() + PATIENCE_S
        while not all(b"<%d>" % sender.node in data for sender in probes for data in heard.values()):
            if time.monotonic() > until:
                raise BenchError("The NATS servers have not connected to each other.")
            for probe in probes:
                probe.socket.sendall(b"PUB probe 3\r\n<%d>\r\n" % probe.node)
                heard[probe] += self._synchronize(probe)

    def _message(self, kind: Kind, number: int, client: Client) -> bytes:
        if kind is Kind.STORED:
            subjects = f"to-{kind.value}.{number}"
        elif kind in SUBSCRIBERS:
            subjects = f"{kind.value}.{number}"
        else:
            subjects = f"{_procedure(kind, client.node)} reply.{number}"
        return self._publication(subjects.encode())

    def _answers(self, backend: Client, calls: bytes) -> bytes:
        return b"".join(map(self._publication, self._REPLY_SUBJECT.findall(calls)))

    @staticmethod
    def _publication(subjects: bytes) -> bytes:
        return b"PUB %b %d\r\n%b\r\n" % (subjects, len(_PAYLOAD), _PAYLOAD)
