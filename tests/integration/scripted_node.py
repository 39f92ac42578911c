"""The node's end of a connection, for tests that script its answers."""

from __future__ import annotations

import json
import socket
from typing import Any, Final

from websockets.frames import Close, Frame, Opcode
from websockets.sync.server import ServerConnection

UNDELIVERED: Final = "The callee's node is unreachable; the call was not delivered."
POSITION: Final = "wampha.history.position"


def undelivered(request: int) -> list[Any]:
    return [8, 48, request, {"x_undelivered": True}, "wamp.error.unavailable", [UNDELIVERED]]


class Peer:
    """A client's connection to a scripted node."""

    def __init__(self, connection: ServerConnection, number: int) -> None:
        self._connection: Final = connection
        self.library, self.node = str(connection.request and connection.request.path).split("/")[1:]
        self.number: Final = number  # counts the client's connections, from 0

    def send(self, *message: Any) -> None:
        self._connection.send(json.dumps(message))

    def next(self, timeout_s: float | None = None) -> Any:
        """Return the next message, apart from heartbeats."""
        while (message := json.loads(self._connection.recv(timeout_s)))[0] == 48 and message[3] == POSITION:
            self.send(50, message[1], {}, [{"ordered": False}])
        return message

    def close(self) -> None:
        self._connection.close(1012)

    def close_after(self, *messages: list[Any]) -> None:
        """Send messages and the close in one TCP segment, so that a slow test leaves no pause between them."""
        frames = [Frame(Opcode.TEXT, json.dumps(message).encode()) for message in messages]
        frames.append(Frame(Opcode.CLOSE, Close(1012, "").serialize()))
        self._connection.socket.sendall(b"".join(frame.serialize(mask=False) for frame in frames), socket.MSG_MORE)
        self._connection.socket.shutdown(socket.SHUT_WR)

    def welcome(self, **extra: Any) -> None:
        self.next()
        self.send(2, 1, {"authid": "ann", "authrole": "user", "authmethod": "ticket", "authextra": extra})

    def refuse(self) -> None:
        self.next()
        self.send(3, {"message": "No."}, "wamp.error.authentication_failed")

    def return_call(self, request: int) -> None:
        self.send(*undelivered(request))

    def answer_all(self) -> None:
        while True:
            _, request, _, procedure, *_ = self.next()
            self.send(50, request, {}, [procedure])
