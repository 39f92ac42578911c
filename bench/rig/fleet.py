"""Keep many mostly idle clients connected to servers on this machine, over real sockets, with or without TLS.

Each client logs in, subscribes to a topic of its own and to a common one, and answers or sends pings. A client that
loses its connection tries the next port. One process holds thousands, because a client is only a generator.
"""

from __future__ import annotations

import json
import random
import select
import socket
import ssl
import struct
import time
from bisect import insort
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from bench.rig.errors import BenchError
from bench.rig.process import new_directory
from tests.support import mqtt as packets
from tests.support.rawclients import ws_frame
from tests.support.wampclient import NO_MASK
from wampha.cli.configure import certs

Steps = Generator[None]  # yields whenever the socket would block

_LOGINS_MAX: Final = 32  # in progress at once
_EVENTS_MAX: Final = 16  # likewise
_LOGIN_S: Final = 60.0
_RETRY_S: Final = 1.0
_CLOSE: Final = b"\x88"  # the first byte of a WebSocket close frame
_BIND_ADDRESS_NO_PORT: Final = 24  # of Linux
_END: Final = b"THE-END"  # of an event's payload
_EVENTS: Final = select.EPOLLIN | select.EPOLLOUT | select.EPOLLET
_UPGRADE: Final = (
    b"GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: wamp.2.json\r\n\r\n"
)


class Dialect(NamedTuple):
    """A protocol. `login` gives a client's requests, each with some bytes of its answer."""

    login: Callable[[int], Sequence[tuple[bytes, bytes]]]
    publication: Callable[[int, bytes], bytes]  # for the topic of the client with this number
    ping: bytes = b""  # from the server
    pong: bytes = b""
    keep_alive: bytes = b""  # from the client
    greeting: bytes = b""  # the end of what the server sends before TLS begins
    farewells: Sequence[bytes] = ()  # a client's last bytes: a goodbye, a violation, or half a message


def _frame(*message: object) -> bytes:
    return ws_frame(json.dumps(message).encode(), mask=NO_MASK)


def mqtt(keep_alive_s: int, will_topic: str = "") -> Dialect:
    """Return MQTT 3.1.1 with clean sessions. Give the fleet the same `keep_alive_s`."""
    will, common = packets.Message(will_topic, b"gone") if will_topic else None, b"\0\1" + packets.field("all") + b"\0"
    return Dialect(
        lambda number: (
            (packets.connect_packet(f"device{number}", 4, keep_alive=keep_alive_s, will=will), b"\x20\2\0\0"),
            (packets.packet(packets.SUBSCRIBE, common + packets.field(f"own/{number}") + b"\0", 2), b"\x90\4\0\1\0\0"),
        ),
        lambda number, payload: packets.publish_packet(4, packets.Message(f"own/{number}", payload)),
        keep_alive=b"\xc0\0",
        farewells=(b"\xe0\0", b"\xf0\0", b"\x30\x40\0"),
    )


def websocket(realm: str) -> Dialect:
    return Dialect(
        lambda number: (
            (_UPGRADE, b" 101 "),
            (_frame(1, realm, {"roles": {"publisher": {}, "subscriber": {}}}), b"[2,"),
            (_frame(32, 1, {}, "all") + _frame(32, 2, {}, f"own.{number}"), b"[33,2,"),
        ),
        lambda number, payload: _frame(16, 3, {"exclude_me": False}, f"own.{number}", [payload.decode()]),
        ping=b"\x89\0",
        pong=b"\x8a\x80\0\0\0\0",
        farewells=(_frame(6, {}, "wamp.close.normal"), b"\x88\x80\0\0\0\0", _frame(99), _frame(16, 3)[:-2]),
    )


def with_ticket(ticket: str) -> Dialect:
    """Return WebSocket with a ticket login as user0, user1 and so on, and no subscriptions."""
    details = {"roles": {"subscriber": {}}, "authmethods": ["ticket"]}
    return WEBSOCKET._replace(
        login=lambda number: (
            (_UPGRADE, b" 101 "),
            (_frame(1, "realm1", {**details, "authid": f"user{number}"}), b"[4,"),
            (_frame(5, ticket, {}), b"[2,"),
        )
    )


WEBSOCKET: Final = websocket("realm1")
NATS: Final = Dialect(
    lambda number: (
        (b'CONNECT {"verbose":false}\r\nPING\r\n', b"PONG"),
        (b"SUB all 1\r\nSUB own.%d 2\r\nPING\r\n" % number, b"PONG"),
    ),
    lambda number, payload: b"PUB own.%d %d\r\n%s\r\n" % (number, len(payload), payload),
    ping=b"PING\r\n",
    pong=b"PONG\r\n",
    greeting=b"\r\n",
)


def certificate() -> dict[str, str]:
    """Write a server's certificate with a P-256 key, and return a listener's `tls` section."""
    directory = new_directory()
    certs.write(directory, "server", *certs.Authority.new(30).sign("server", ["localhost"], 30))
    return {"certificate": str(directory / "server.pem"), "key": str(directory / "server.key")}


class Client:
    """One client. It uses its ports in turn."""

    __slots__ = ("attempts", "began", "dialect", "has_event", "is_up", "number", "ports", "socket", "steps", "tls")

    def __init__(self, number: int, dialect: Dialect, ports: Sequence[int], *, tls: bool = False) -> None:
        self.number, self.dialect, self.ports, self.tls = number, dialect, ports, tls
        self.attempts = 0
        self.is_up = self.has_event = False
        self.began = 0.0
        self.socket: socket.socket
        self.steps: Steps

    @property
    def port(self) -> int:
        """The port of its latest attempt."""
        return self.ports[(self.attempts - 1) % len(self.ports)]

    def run(self, context: ssl.SSLContext) -> Steps:
        """Log in and stay. Raises OSError when the connection ends or is refused."""
        if self.dialect.greeting:
            yield from self._expect(self.dialect.greeting)
        while not _is_writable(self.socket):
            yield
        if self.tls:
            self.socket = encrypted = context.wrap_socket(self.socket, do_handshake_on_connect=False)
            while True:
                try:
                    encrypted.do_handshake()
                    break
                except ssl.SSLWantReadError:
                    yield
        for request, answer in self.dialect.login(self.number):
            self.socket.sendall(request)
            yield from self._expect(answer)
        self.is_up = True
        while True:
            yield from self._expect(_END)
            self.has_event = True

    def _expect(self, wanted: bytes) -> Steps:
        data, dialect = b"", self.dialect
        while wanted not in data:
            try:
                more = self.socket.recv(65536)
            except (BlockingIOError, ssl.SSLWantReadError):
                yield
                continue
            if not more or (dialect.ping == WEBSOCKET.ping and more.startswith(_CLOSE)):
                raise ConnectionResetError
            if dialect.ping and dialect.ping in more:
                self.socket.sendall(dialect.pong)
            data = data[-len(wanted) :] + more


def _is_writable(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLOUT)
    return bool(poll.poll(0))


class Fleet:
    """The clients of one process. `lost` counts, by port, the connections that ended after their login."""

    def __init__(self, *, keep_alive_s: float, retries: bool = True) -> None:
        self.up: Final[dict[int, Client]] = {}  # by descriptor
        self.lost: Final[Counter[int]] = Counter()
        self.refused = 0  # attempts
        self.logins_max = _LOGINS_MAX
        self.retry_s = _RETRY_S
        self.retry_spread_s = 0.0  # the most that is added to the pause before a retry
        self._opening: Final[dict[int, Client]] = {}
        self._waiting: Final[deque[Client]] = deque()
        self._retries: Final[deque[tuple[float, Client]] | None] = deque() if retries else None
        self._pings: Final[deque[tuple[float, Client, socket.socket]]] = deque()
        self._keep_alive_s: Final = keep_alive_s
        self._poll: Final = select.epoll()
        self._context: Final = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname, self._context.verify_mode = False, ssl.CERT_NONE  # the benchmark's own server
        self._context.set_ecdh_curve("prime256v1")  # or the machine's configuration of OpenSSL would choose

    def add(self, clients: Iterable[Client]) -> None:
        self._waiting.extend(clients)

    @property
    def is_settled(self) -> bool:
        """True if no client is logging in, or waits to do so."""
        return not (self._waiting or self._opening or self._retries)

    def run(self, seconds: float, until: Callable[[], object] | None = None) -> None:
        """Serve the sockets for that long, or until the condition holds. Raises BenchError if it never does."""
        end = time.monotonic() + seconds
        while not (until and until()):
            if (now := time.monotonic()) >= end:
                if until:
                    raise BenchError(f"The clients are not done after {seconds:.0f} s; {len(self.up)} are connected.")
                return
            self._start(now)
            self._ping(now)
            for descriptor, _ in self._poll.poll(0.01):
                self._advance(descriptor)

    def send_events(self, clients: Sequence[Client], size: int) -> None:
        """Let each of these clients publish an event to itself and receive it, a few at a time."""
        for at in range(0, len(clients), _EVENTS_MAX):
            some = clients[at : at + _EVENTS_MAX]
            for client in some:
                client.has_event = False
                client.socket.settimeout(_LOGIN_S)
                client.socket.sendall(client.dialect.publication(client.number, _END.rjust(size, b"x")))
                client.socket.setblocking(False)
            self.run(_LOGIN_S, lambda: all(each.has_event for each in some))  # noqa: B023 - used at once

    def leave(self, descriptor: int, way: int) -> None:
        """End a client in one of several ways: with a farewell, a reset, the closing alert of TLS, or a plain close."""
        connection, farewells = self.up[descriptor].socket, self.up[descriptor].dialect.farewells
        way %= len(farewells) + 3
        if way < len(farewells):
            connection.send(farewells[way])
        elif way == len(farewells):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif way == len(farewells) + 1 and isinstance(connection, ssl.SSLSocket):
            with suppress(OSError):  # it does not wait for the server's alert
                connection.unwrap()
        self.close(descriptor)

    def close(self, descriptor: int) -> Client:
        """Drop a connection without a goodbye."""
        client = self.up.pop(descriptor, None) or self._opening.pop(descriptor)
        client.is_up = False
        client.steps.close()
        client.socket.close()
        return client

    def close_all(self) -> None:
        for descriptor in [*self.up, *self._opening]:
            self.close(descriptor)
        self._poll.close()

    def _start(self, now: float) -> None:
        while self._retries and self._retries[0][0] <= now:
            self._waiting.append(self._retries.popleft()[1])
        while self._opening and now > self._opening[oldest := next(iter(self._opening))].began + _LOGIN_S:
            self._fail(oldest)
        while self._waiting and len(self._opening) < self.logins_max:
            client = self._waiting.popleft()
            client.attempts, client.began = client.attempts + 1, now
            connection = client.socket = socket.socket()
            connection.setblocking(False)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.setsockopt(socket.IPPROTO_IP, _BIND_ADDRESS_NO_PORT, 1)
            connection.bind((f"127.0.1.{client.number % 200 + 1}", 0))  # one address has too few ports
            connection.connect_ex(("127.0.0.1", client.port))
            client.steps = client.run(self._context)
            self._opening[connection.fileno()] = client
            self._poll.register(connection, _EVENTS)

    def _ping(self, now: float) -> None:
        while self._pings and self._pings[0][0] <= now:
            _, client, connection = self._pings.popleft()
            if client.is_up and client.socket is connection:
                self._pings.append((now + self._keep_alive_s, client, connection))
                try:
                    connection.send(client.dialect.keep_alive)
                except OSError:
                    self._fail(connection.fileno())

    def _advance(self, descriptor: int) -> None:
        client = self.up.get(descriptor) or self._opening[descriptor]
        try:
            next(client.steps)
        except OSError:
            self._fail(descriptor)
            return
        if client.is_up and descriptor in self._opening:
            self.up[descriptor] = self._opening.pop(descriptor)
            if client.dialect.keep_alive:
                self._pings.append((time.monotonic() + self._keep_alive_s, client, client.socket))

    def _fail(self, descriptor: int) -> None:
        was_up, client = descriptor in self.up, self.close(descriptor)
        if was_up:
            self.lost[client.port] += 1
        else:
            self.refused += 1
        if self._retries is not None:
            due = time.monotonic() + self.retry_s + random.uniform(0, self.retry_spread_s)
            insort(self._retries, (due, client), key=lambda each: each[0])
