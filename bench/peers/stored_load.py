"""The clients and the load of `nats.py`: one publisher and two subscribers, in WAMP or in the protocol of NATS."""

from __future__ import annotations

import json
import select
import socket
import statistics
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from bench.rig.errors import BenchError
from bench.rig.process import Server
from tests.support.rawclients import RawClient, raw_frame
from tests.support.wampclient import INVOCATION, PUBLISH, PUBLISHED, YIELD

PLAIN, STORED = "plain", "stored"  # the topics
STORED_MAX: Final = 10_000  # events in the history, and in the stream
IN_FLIGHT: Final = 256  # events of a burst that are not delivered yet
PADDING: Final = "x" * 80  # with the time, an event has about 100 bytes
WAIT_S: Final = 60.0


class Client(ABC):
    """A connection to one server on this machine."""

    socket: socket.socket
    _buffer: bytearray

    def fill(self) -> None:
        """Wait for data and buffer it."""
        data = self.socket.recv(1 << 18)
        if not data:
            raise BenchError("A server closed its connection. Repeat the run on a quieter machine.")
        self._buffer.extend(data)

    @abstractmethod
    def take(self) -> Any:
        """Return the next buffered message, or None. Answer pings."""

    @abstractmethod
    def publication(self, number: int, topic: str, value: list[Any]) -> bytes:
        """Encode a publication. One on the topic `STORED` asks for an acknowledgement."""

    @abstractmethod
    def sent_at(self, event: Any) -> float:
        """Return the time in an event's payload."""

    @abstractmethod
    def is_acknowledgement(self, message: Any) -> bool:
        """Return True if a message to the publisher says that its event is stored."""


class WampClient(Client):
    """A session over RawSocket and JSON."""

    def __init__(self, server: Server) -> None:
        self.session: Final = server.session("rawsocket")
        self.socket, self._buffer = self.session.connection.socket, self.session.connection._buffer
        self.socket.settimeout(WAIT_S)

    def take(self) -> Any:
        data = self.session.connection._take_message()
        return None if data is None else json.loads(data)

    def publication(self, number: int, topic: str, value: list[Any]) -> bytes:
        options = {"acknowledge": True} if topic == STORED else {}
        return raw_frame(json.dumps([PUBLISH, number + 1, options, topic, value], separators=(",", ":")).encode())

    def sent_at(self, event: Any) -> float:
        return float(event[4][0])

    def is_acknowledgement(self, message: Any) -> bool:
        return bool(message[0] == PUBLISHED)


class Worker(Client):
    """A client that finishes each job at once. It sends the answers of one read together."""

    _answers = b""

    def take(self) -> Any:
        message = super().take()
        if message is None:
            self.socket.sendall(self._answers)
            self._answers = b""
        else:
            self._answers += self.answer(message)
        return message

    @abstractmethod
    def answer(self, message: Any) -> bytes:
        """Encode the answer to a job."""


class WampWorker(Worker, WampClient):
    def answer(self, message: Any) -> bytes:
        return raw_frame(b"[%d,%d,{}]" % (YIELD, message[1])) if message[0] == INVOCATION else b""

    def sent_at(self, event: Any) -> float:
        return float(event[4][1])


class NatsClient(Client):
    """A connection to a NATS server."""

    _reply_to = b""  # of the last message, if it has such a subject

    def __init__(self, server: Server) -> None:
        self.socket, self._buffer = RawClient(server.port, timeout_s=WAIT_S).socket, bytearray()
        self.socket.sendall(b'CONNECT {"verbose":false,"echo":false}\r\n')

    def subscribe(self, subject: str) -> None:
        self.socket.sendall(f"SUB {subject} {subject}\r\n".encode())

    def ask(self, subject: str, value: dict[str, Any]) -> Any:
        """Repeat a request to JetStream until it succeeds, because its leader may not be elected yet."""
        self.subscribe("answer")
        body, end, answer = json.dumps(value).encode(), time.monotonic() + WAIT_S, None
        while time.monotonic() < end:
            self.socket.sendall(b"PUB %s answer %d\r\n%s\r\n" % (subject.encode(), len(body), body))
            while (answer := self.take()) is None and select.select([self.socket], [], [], 2)[0]:
                self.fill()
            if answer and "error" not in json.loads(answer):
                return json.loads(answer)
            time.sleep(0.5)
        raise BenchError(f"JetStream answers {subject} with {answer!r}.")

    def take(self) -> Any:
        buffer = self._buffer
        while (end := buffer.find(b"\r\n")) >= 0:
            words = bytes(buffer[:end]).split()
            if words[0] == b"MSG":
                last = end + 2 + int(words[-1])
                if len(buffer) < last + 2:
                    return None
                body = bytes(buffer[end + 2 : last])
                del buffer[: last + 2]
                self._reply_to = words[-2]
                return body
            del buffer[: end + 2]
            if words[0] == b"PING":
                self.socket.sendall(b"PONG\r\n")
        return None

    def publication(self, number: int, topic: str, value: list[Any]) -> bytes:
        body = json.dumps(value).encode()
        return b"PUB %s%s %d\r\n%s\r\n" % (topic.encode(), b" ack" if topic == STORED else b"", len(body), body)

    def sent_at(self, event: Any) -> float:
        return float(json.loads(event)[0])

    def is_acknowledgement(self, message: Any) -> bool:
        return b'"error"' not in message


class NatsWorker(Worker, NatsClient):
    def answer(self, message: Any) -> bytes:
        return b"PUB %s 0\r\n\r\n" % self._reply_to


class Load(NamedTuple):
    """The events of one round. Without a `rate` per second, they are sent as fast as they are delivered."""

    name: str
    topic: str
    events: int
    rate: int | None


class Figures(NamedTuple):
    """The result of one round."""

    per_second: float
    cpu_us: float  # per event, of all servers together
    latency_ms: float  # the median time from publishing to a subscriber's read


class Group(NamedTuple):
    """Three servers and their clients."""

    name: str
    servers: Sequence[Server]
    publisher: Client
    subscribers: Sequence[Client]

    def measure(self, load: Load) -> Figures:
        """Publish, and wait for all deliveries and acknowledgements."""
        publisher, count, rate = self.publisher, load.events, load.rate
        clients = {client.socket: client for client in (publisher, *self.subscribers)}
        sent, unacknowledged, latencies = 0, count if load.topic == STORED else 0, list[float]()
        used_s, began = self._cpu_s(), time.monotonic()
        while (delivered := len(latencies) // len(self.subscribers)) < count or unacknowledged:
            now = time.monotonic()
            if now > began + WAIT_S:
                raise BenchError(f"{self.name} delivered {delivered} of {count} events; {unacknowledged} lack answers.")
            due = min(count, delivered + IN_FLIGHT if rate is None else int((now - began) * rate) + 1)
            if due > sent:
                value = [now, PADDING]
                publisher.socket.sendall(
                    b"".join(publisher.publication(n, load.topic, value) for n in range(sent, due))
                )
                sent = due
            wait_s = 0.5 if rate is None or sent == count else max(0, began + sent / rate - time.monotonic())
            for ready in select.select(list(clients), [], [], wait_s)[0]:
                unacknowledged -= self._read(clients[ready], latencies)
        per_second = count / (time.monotonic() - began)
        return Figures(per_second, (self._cpu_s() - used_s) / count * 1e6, statistics.median(latencies) * 1000)

    def _read(self, client: Client, latencies: list[float]) -> int:
        """Add the latencies of a subscriber's events. For the publisher, return the number of acknowledgements."""
        client.fill()
        now, messages = time.monotonic(), list(iter(client.take, None))
        if client is not self.publisher:
            latencies.extend(now - client.sent_at(event) for event in messages)
            return 0
        if not all(map(client.is_acknowledgement, messages)):
            raise BenchError(f"{self.name} refused an event: {messages}")
        return len(messages)

    def _cpu_s(self) -> float:
        return sum(server.cpu_s() for server in self.servers)
