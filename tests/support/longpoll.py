"""A WAMP client over HTTP long-poll."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from http.client import HTTPConnection
from typing import Any, Final

WAIT_S: Final = 30.0
HELLO: Final = [1, "realm1", {"roles": {"subscriber": {}, "publisher": {}, "caller": {}, "callee": {}}}]


class LongPollClient:
    """A long-poll session that uses a new connection for each request, as many programs do."""

    def __init__(self, port: int, path: str = "/lp", connect: Callable[[], HTTPConnection] | None = None) -> None:
        """`connect` opens a connection. The default connects to the port on this host."""
        self._connect: Final = connect or (lambda: HTTPConnection("127.0.0.1", port, timeout=20))
        self._path = path
        status, body = self.post("open", {"protocols": ["wamp.2.json"]})
        assert status == 200, body
        self.id = json.loads(body)["transport"]
        self._path = f"{path}/{self.id}"

    def post(self, step: str, document: Any = None) -> tuple[int, bytes]:
        """Send a request and return the response."""
        connection = self._connect()
        try:
            connection.request("POST", f"{self._path}/{step}", None if document is None else json.dumps(document))
            answer = connection.getresponse()
            return answer.status, answer.read()
        finally:
            connection.close()

    def send(self, *message: Any) -> None:
        """Send a message and check that the server accepts it."""
        assert self.post("send", message) == (204, b"")

    def receive(self) -> Any:
        """Return the next message, polling several times if needed. Raises TimeoutError."""
        until = time.monotonic() + WAIT_S
        while time.monotonic() < until:
            status, body = self.post("receive")
            assert status in (200, 204), body
            if status == 200:
                return json.loads(body)
        raise TimeoutError("no message has come")

    def join(self, **details: Any) -> LongPollClient:
        """Open a session, without a CHALLENGE."""
        code, realm, given = HELLO
        self.send(code, realm, {**given, **details})
        code, self.session, self.welcome = self.receive()
        assert code == 2, self.session
        return self
