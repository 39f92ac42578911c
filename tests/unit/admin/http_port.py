"""The monitoring port's HTTP server, without sockets."""

from __future__ import annotations

from twisted.internet.address import IPv4Address
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransportWithDisconnection

from wampha.admin import monitor
from wampha.admin.http.server import HttpRequest, Respond, Server, json, text
from wampha.base.metrics import Counters


class Transport(StringTransportWithDisconnection):
    """One end of a connection that can be aborted."""

    aborted = False

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        self.disconnecting = True
        super().loseConnection()

    def abortConnection(self) -> None:  # noqa: N802 - Twisted's name
        self.aborted = True
        self.loseConnection()


class Served:
    """A server with a few test routes."""

    def __init__(self, hosts: tuple[str, ...] = ("*",)) -> None:
        self.clock = Clock()
        self.counters = Counters()
        self.later: list[Respond] = []
        self.asked: list[HttpRequest] = []
        self.server = Server(
            {
                "/hello": {"GET": self._hello},
                "/metrics": {"GET": self._hello},
                "/later": {"GET": lambda asked, respond: self.later.append(respond)},
                "/do": {"POST": lambda asked, respond: respond(json({"done": True}, 202))},
                "/wrong": {"GET": self._fail},
                **monitor.routes(),
            },
            self.counters,
            self.clock,
            hosts,
        )

    def _hello(self, asked: HttpRequest, respond: Respond) -> None:
        self.asked.append(asked)
        respond(text("hello"))

    def _fail(self, asked: HttpRequest, respond: Respond) -> None:
        raise ValueError("a mistake in the handler")

    def connect(self) -> Transport:
        transport = Transport(peerAddress=IPv4Address("TCP", "192.0.2.1", 50000))
        channel = self.server.buildProtocol(None)
        transport.protocol = channel
        channel.makeConnection(transport)
        return transport

    def ask(self, request: str, transport: Transport | None = None) -> tuple[int, dict[str, str], bytes]:
        transport = transport or self.connect()
        self.clock.advance(0)  # a connection's next request starts in a later iteration
        transport.clear()
        transport.protocol.dataReceived(request.replace("\n", "\r\n").encode())
        return parsed(transport.value())


def parsed(answer: bytes) -> tuple[int, dict[str, str], bytes]:
    head, _, body = answer.partition(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")
    headers = dict(line.split(": ", 1) for line in lines)
    return int(first.split()[1]), headers, body
