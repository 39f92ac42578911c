"""Run a real Autobahn program with the layer, on a virtual clock. The test plays the nodes."""

from __future__ import annotations

import json
from typing import Any, Final

import cbor2
from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone, ConnectionLost, ConnectionRefusedError
from twisted.internet.interfaces import IStreamClientEndpoint
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from websockets.frames import Opcode
from websockets.server import ServerProtocol
from zope.interface import implementer

from tests.support.wampclient import CALL, ERROR, HELLO, INVOCATION, REGISTER, RESULT, WELCOME
from wampha_client.autobahn.twisted import Component

MOVE: Final = "wampha.session.move"
STAY: Final = "wampha.session.stay"
FLUSH: Final = "wampha.session.flush"
PING: Final = "wampha.history.position"
LOST: Final = "wamp.close.transport_lost"
TOO_LARGE: Final = "wamp.error.payload_size_exceeded"
SESSION: Final = 77
REGISTRATION: Final = 5
Message = list[Any]


class Dial:
    """A connection attempt of the program."""

    def __init__(self, node: str, factory: Any) -> None:
        self.node: Final = node
        self.factory: Final = factory
        self.connected: Final[Deferred] = Deferred()

    def refuse(self) -> None:
        self.connected.errback(ConnectionRefusedError())


class Line:
    """A node's end of a WebSocket connection. It is also the Twisted transport of the program's end."""

    def __init__(self, dial: Dial, clock: Clock, serializer: str) -> None:
        self.unread: Final[list[Message]] = []
        self.node: Final = dial.node
        self.is_closed = False
        self.backlog: bytearray | None = None  # if set, the program's bytes wait here for `carry`
        self._clock: Final = clock
        self._is_json: Final = serializer == "json"
        self._websocket: Final = ServerProtocol(subprotocols=[f"wamp.2.{serializer}"])
        self._fragments = b""  # of an incomplete message
        self._protocol: Final = dial.factory.buildProtocol(None)
        self._protocol.makeConnection(self)
        dial.connected.callback(self._protocol)

    # ---- for the test

    def frame(self, *message: Any) -> bytes:
        if self._is_json:
            self._websocket.send_text(json.dumps(message).encode())
        else:
            self._websocket.send_binary(cbor2.dumps(message))
        return b"".join(self._websocket.data_to_send())

    def deliver(self, data: bytes) -> None:
        self._protocol.dataReceived(data)
        self._clock.advance(0)

    def flush(self) -> None:
        """Deliver the answer to the program's handshake, or to its closing frame."""
        self.deliver(b"".join(self._websocket.data_to_send()))

    def carry(self, count: int) -> None:
        """Let the node read that many bytes of the backlog, and deliver its answers to WebSocket pings."""
        assert self.backlog is not None
        data = bytes(self.backlog[:count])
        del self.backlog[:count]
        self._read(data)
        if answers := b"".join(self._websocket.data_to_send()):
            self.deliver(answers)

    def send(self, *message: Any) -> None:
        self.deliver(self.frame(*message))

    def take(self, kind: int, uri: str | None = None) -> Message:
        """Remove and return the oldest unread message, which must have this type and URI."""
        message = self.unread.pop(0)
        assert message[0] == kind, message
        assert uri is None or uri in message, message
        return message

    def answer(self, procedure: str, *args: Any) -> Message:
        """Answer and return the oldest unread message, which must be a call of this procedure."""
        call = self.take(CALL, procedure)
        self.send(RESULT, call[1], {}, args)
        return call

    def refuse(self, procedure: str) -> None:
        self.send(ERROR, CALL, self.take(CALL, procedure)[1], {}, "wamp.error.unavailable")

    def welcome(self, **details: Any) -> None:
        self.send(WELCOME, SESSION, {"realm": "realm1", "roles": {"broker": {}, "dealer": {}}, **details})

    def resume(self, *repeat: int, dropped: int = 0, **details: Any) -> Line:
        self.welcome(x_handle="moved", x_handover={"repeat": repeat, "dropped": dropped}, **details)
        return self

    def lose(self) -> None:
        self._close(ConnectionLost())
        self._clock.advance(0)

    @property
    def got_closing_frame(self) -> bool:
        return self._websocket.close_rcvd is not None

    def _read(self, data: bytes) -> None:
        self._websocket.receive_data(data)
        for event in self._websocket.events_received():
            if data.startswith(b"GET "):
                self._websocket.send_response(self._websocket.accept(event))
            elif event.opcode in (Opcode.TEXT, Opcode.BINARY, Opcode.CONT):
                self._add_fragment(event)

    def _add_fragment(self, frame: Any) -> None:
        self._fragments += frame.data
        if frame.fin:
            self.unread.append(json.loads(self._fragments) if self._is_json else cbor2.loads(self._fragments))
            self._fragments = b""

    # ---- for the program

    def write(self, data: bytes) -> None:
        if self.backlog is None:
            self._read(data)
        else:
            self.backlog += data

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        self._close(ConnectionDone())

    def abortConnection(self) -> None:  # noqa: N802 - Twisted's name
        self._close(ConnectionLost())

    def unregisterProducer(self) -> None:  # noqa: N802 - Twisted's name
        pass

    def getPeer(self) -> IPv4Address:  # noqa: N802 - Twisted's name
        return IPv4Address("TCP", "127.0.0.1", ord(self.node))

    getHost = getPeer  # noqa: N815 - Twisted's name

    def _close(self, reason: Exception) -> None:
        if not self.is_closed:
            self.is_closed = True
            self._clock.callLater(0, self._protocol.connectionLost, Failure(reason))


@implementer(IStreamClientEndpoint)
class Endpoint:
    """The way to one node, or with an empty name to the host of each factory's URL."""

    def __init__(self, dials: list[Dial], node: str = "") -> None:
        self._dials: Final = dials
        self._node: Final = node

    def connect(self, factory: Any) -> Deferred:
        self._dials.append(Dial(self._node or factory.host, factory))
        return self._dials[-1].connected


class Scene:
    """A `Component` with the nodes a and b."""

    component: Component
    session: Any

    def __init__(self) -> None:
        self.clock: Final = Clock()
        self.dials: Final[list[Dial]] = []
        self.story: Final[list[str]] = []  # the program's joins and the reasons of its leaves

    def start(self, options: dict[str, Any] | None = None, **keywords: Any) -> Deferred:
        """`options` are those of each transport, and `keywords` those of the component."""
        transports = [
            {"url": f"ws://{node}/", "endpoint": Endpoint(self.dials, node), "options": options or {}} for node in "ab"
        ]
        self.component = Component(transports=transports, realm="realm1", **keywords)
        self.component.on_join(self.on_join)
        self.component.on_leave(self.on_leave)
        return self.component.start(self.clock)

    def on_join(self, session: Any, _details: object) -> None:
        self.session = session
        self.story.append("join")

    def on_leave(self, _session: object, details: Any) -> None:
        self.story.append(details.reason)

    def next_dial(self) -> Dial:
        self.wait(0)
        deadline = self.clock.seconds() + 20
        while not self.dials:
            assert self.clock.seconds() < deadline, "the program does not connect"
            self.wait(0.125)
        return self.dials.pop(0)

    def accept(self, serializer: str = "cbor") -> Line:
        """Wait for the program's next connection, and open it."""
        line = Line(self.next_dial(), self.clock, serializer)
        line.flush()
        return line

    def admit(self, serializer: str = "cbor") -> Line:
        """Give the program's next connection a session on Wampha."""
        line = self.accept(serializer)
        line.take(HELLO)
        line.welcome(x_handle="h")
        return line

    def connect(self, options: dict[str, Any] | None = None, **keywords: Any) -> Line:
        self.start(options, **keywords)
        return self.admit()

    def offer(self, old: Line, serializer: str = "cbor") -> Line:
        """Offer a move and give its token. Return the new connection, whose HELLO awaits an answer."""
        old.send(RESULT, 0, {"x_handover": 4})
        new = self.accept(serializer)
        old.answer(MOVE, "token")
        hello = new.take(HELLO, "realm1")[2]
        assert (hello["resume-session"], hello["resume-token"]) == (SESSION, "token")
        return new

    def serve(self, line: Line) -> list[Deferred]:
        """Register a procedure whose runs wait for the test. Return the list that will have them."""
        runs: list[Deferred] = []

        def work() -> Deferred:
            runs.append(Deferred())
            return runs[-1]

        self.session.register(work, "work")
        line.send(REGISTER + 1, line.take(REGISTER)[1], REGISTRATION)
        return runs

    def wait(self, seconds: float) -> None:
        self.clock.pump([0] + [0.125] * round(seconds * 8))


def invoke(line: Line, request: int) -> None:
    line.send(INVOCATION, request, REGISTRATION, {})


def error_of(request: Deferred) -> str:
    """Return the URI of a request that must have failed, or the class that Autobahn raises for that URI."""
    failures: list[Failure] = []
    request.addErrback(failures.append)
    (failure,) = failures
    return getattr(failure.value, "error", failure.type.__name__)
