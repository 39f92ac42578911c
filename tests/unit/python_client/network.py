"""Run the Python client on a virtual clock. The test plays the nodes, and so orders all messages."""

from __future__ import annotations

import json
from typing import Any, Final

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from websockets.frames import Opcode
from websockets.server import ServerProtocol

from tests.support.wampclient import CALL, ERROR, HELLO, RESULT, WELCOME
from wampha_client import twisted
from wampha_client._socket import Socket, Transport

POSITION: Final = "wampha.history.position"
UNAVAILABLE: Final = "wamp.error.unavailable"
DENIED: Final = "wamp.error.not_authorized"
CANCELED: Final = "wamp.error.canceled"
SESSION: Final = 77
Message = list[Any]


class Line:
    """A node's end of a WebSocket connection."""

    def __init__(self, socket: Socket, clock: Clock) -> None:
        self.unread: Final[list[Message]] = []
        self.node: Final = socket.uri.host
        self.is_closed = False
        self.websocket: Final = ServerProtocol(subprotocols=["wamp.2.json"])
        self._socket: Final = socket
        self._clock: Final = clock
        self._fragments = b""
        socket.accepted("address")
        socket.connection_made(Transport(self._receive, self._close, self._close, lambda: -1))
        self.flush()

    def send(self, *message: Any) -> None:
        self.websocket.send_text(json.dumps(message).encode())
        self.flush()

    def flush(self) -> None:
        self._socket.data_received(b"".join(self.websocket.data_to_send()))
        self._clock.advance(0)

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

    def confirm(self, kind: int, *fields: Any) -> Message:
        """Confirm and return the oldest unread message, which must be a request other than a call."""
        request = self.take(kind)
        self.send(kind + 1, request[1], *fields)
        return request

    def refuse(self, kind: int, uri: str, **details: Any) -> None:
        self.send(ERROR, kind, self.take(kind)[1], details, uri)

    def welcome(self, **details: Any) -> None:
        self.send(WELCOME, SESSION, {"authid": "ann", "authrole": "user", "authmethod": "ticket", **details})

    def lose(self) -> None:
        self._close()
        self._clock.advance(0)

    def _close(self) -> None:
        self.is_closed = True
        self._clock.callLater(0, self._socket.connection_lost, None)

    def _receive(self, data: bytes) -> None:
        self.websocket.receive_data(data)
        for event in self.websocket.events_received():
            if data.startswith(b"GET "):
                self.websocket.send_response(self.websocket.accept(event))
            elif event.opcode in (Opcode.TEXT, Opcode.CONT):
                self._add_fragment(event.data, is_last=event.fin)

    def _add_fragment(self, data: bytes, *, is_last: bool) -> None:
        self._fragments += data
        if is_last:
            self.unread.append(json.loads(self._fragments))
            self._fragments = b""


class Network:
    """A client of the nodes a and b. Its heartbeat is too slow to matter, unless a test sets it."""

    client: Any

    def __init__(self) -> None:
        self.errors: Final[list[Any]] = []  # from `on_error`; a test removes those that it expects
        self.dialled: Final[list[Socket]] = []
        self._clock: Final = Clock()
        self.now: Final = self._clock.seconds

    def start(self, **options: Any) -> None:
        dialled = self.dialled

        class Loop(twisted._Loop):
            _reactor = self._clock

            def connect(self, socket: Socket, tls: Any, tunnel: Any) -> Deferred:
                dialled.append(socket)
                return Deferred()

        class Client(twisted.Client):
            _create_loop = Loop

        options.setdefault("heartbeat_s", 1000)
        self.client = Client(
            ["ws://a/", "ws://b/"], realm="realm1", proxy=False, on_error=self.errors.append, **options
        )
        self.client.start()

    def accept(self) -> Line:
        """Wait for the client's next connection, and open it."""
        deadline = self.now() + 20
        while not self.dialled:
            assert self.now() < deadline, "the client does not connect"
            self.wait(0.125)
        return Line(self.dialled.pop(0), self._clock)

    def admit(self, **details: Any) -> Line:
        """Give the client's next connection a session, with these details in WELCOME."""
        line = self.accept()
        line.take(HELLO)
        line.welcome(**details)
        return line

    def connect(self, **options: Any) -> Line:
        self.start(**options)
        return self.admit()

    def fail_over(self, line: Line, **details: Any) -> Line:
        line.lose()
        return self.admit(**details)

    def wait(self, seconds: float) -> None:
        self._clock.pump([0] + [0.125] * round(seconds * 8))


def error_of(request: Deferred) -> tuple[str, bool]:
    """Return `uri` and `may_have_run` of a request that must have failed."""
    failures: list[Failure] = []
    request.addErrback(failures.append)
    (failure,) = failures
    return failure.value.uri, failure.value.may_have_run
