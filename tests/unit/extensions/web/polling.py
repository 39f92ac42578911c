"""A long-poll client for a `Website`."""

from __future__ import annotations

import json

from tests.support.fakerouter import FakeConversation
from tests.support.website import Connection, HttpAnswer, Website


class Client:
    """A long-poll client that uses a new connection for each request."""

    def __init__(self, website: Website, protocol: str = "wamp.2.json", **headers: str) -> None:
        self.website = website
        self.opened = self.post("open", json.dumps({"protocols": [protocol]}).encode(), **headers)
        assert self.opened.status == 200, self.opened
        said = json.loads(self.opened.body)
        assert said["protocol"] == protocol
        self.id = said["transport"]
        self.conversation: FakeConversation = website.bench.router.conversations[-1]

    def post(self, step: str, body: bytes = b"", **headers: str) -> HttpAnswer:
        return self.website.ask(f"/lp/{step}", "POST", body, **headers)

    def begin(self, step: str, body: bytes = b"", more: str = "") -> Connection:
        """Send a request without waiting for its response. `more` adds header lines."""
        connection = self.website.connect()
        head = f"POST /lp/{self.id}/{step} HTTP/1.1\r\nHost: example.com\r\nContent-Length: {len(body)}\r\n{more}\r\n"
        connection.send(head.encode() + body)
        return connection

    def send(self, body: bytes) -> HttpAnswer:
        connection = self.begin("send", body)
        self.website.bench.turn()
        return connection.answer()

    def receive(self) -> HttpAnswer:
        connection = self.begin("receive")
        self.website.bench.turn()
        return connection.answer()
