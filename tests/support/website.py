"""A listener's web server without sockets, built on `transports.Bench`, for unit tests."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, cast

from twisted.internet.address import IPv4Address

from tests.support.core import Node
from tests.support.transports import Bench, RecordingTransport
from wampha.config.listeners import ListenerSettings
from wampha.config.private_files import PrivateFiles
from wampha.extensions.web.longpoll_sessions import LongPollSessions
from wampha.extensions.web.server import WebServer
from wampha.node.access_points import AccessPoints
from wampha.transport.connection_limits import DescriptorReserve
from wampha.transport.listener import hand_over


class HttpAnswer(NamedTuple):
    status: int
    headers: dict[str, str]  # names in lower case
    body: bytes


class Connection(RecordingTransport):
    """A browser's connection."""

    def __init__(self, website: Website) -> None:
        super().__init__()
        self.peerAddr = IPv4Address("TCP", "192.0.2.1", 50000)
        self._website = website
        self._new = True
        self.refusal: str | None = None  # set to simulate a connection beyond the limit
        self.rest = b""

    def send(self, data: bytes) -> None:
        """Deliver bytes from the browser to the server."""
        if self._new:
            self._new = False
            hand_over(self, self._website.server.choose(data), data, age=0, refusal=self.refusal)
        else:
            self.protocol.dataReceived(data)

    def writeSequence(self, data: Any) -> None:  # noqa: N802 - Twisted's name
        self.write(b"".join(data))

    def ask(self, path: str, method: str = "GET", body: bytes = b"", **headers: str) -> HttpAnswer:
        """Send a request and return its response. `if_none_match="x"` sets the header If-None-Match."""
        lines = [f"{method} {path} HTTP/1.1", "Host: example.com:8080"]
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        lines += [f"Content-Length: {len(body)}"] if body else []
        self.send("\r\n".join([*lines, "", ""]).encode() + body)
        return self.answer(head=method == "HEAD")

    def answer(self, *, head: bool = False) -> HttpAnswer:
        """Return the next response that the server has written."""
        self._website.bench.turn()
        self.rest += self.taken()
        top, end, rest = self.rest.partition(b"\r\n\r\n")
        assert end, self.rest
        first, *lines = top.decode("latin-1").split("\r\n")
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        length = 0 if head else int(headers.get("content-length", len(rest)))
        self.rest = rest[length:]
        return HttpAnswer(int(first.split()[1]), headers, rest[:length])


class Website:
    """A listener with the given sections as its `paths`. It is also their `SharedByPaths`."""

    def __init__(
        self, *paths: dict[str, Any], bench: Bench | None = None, node: Node | None = None, **listener: Any
    ) -> None:
        """Pass a cluster's `node` to let long-poll requests be forwarded to other nodes."""
        self.bench = bench or Bench()
        self._node = node
        self.sessions: LongPollSessions | None = None  # created by the first long-poll path
        given = {"endpoint": "tcp:8080", "auth": {"anonymous": {"role": "guest"}}, "paths": paths, **listener}
        settings = ListenerSettings.model_validate(given, strict=True)
        entries = AccessPoints(bytes(32)).add(settings, self.bench.limits).points
        self.services = {path: self.bench.serve(entry) for path, entry in entries.items() if path is not None}
        self.descriptors = DescriptorReserve(descriptors=100, limits=self.bench.limits, counters=self.bench.counters)
        self.private = PrivateFiles()
        self.node, self.serializers = "node-1", list(self.bench.serializers)
        self.connection_limit = self.bench.connection_limit
        self.server = WebServer(settings, self.bench.service, self.services, cast(Any, self))

    def private_files(self) -> PrivateFiles:
        return self.private

    def new_thread_pool(self) -> Website:
        return self

    @property
    def longpoll_sessions(self) -> LongPollSessions:
        if self.sessions is None:
            node = self._node or Node()
            self.sessions = LongPollSessions(
                ledger=node.ledger,
                router=node.router,
                outbox=node.outbox,
                reactor=self.bench.clock,
            )
        return self.sessions

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        """Act as the thread pool, and run the work at once."""
        done(work())
        return True

    def connect(self) -> Connection:
        return Connection(self)

    def ask(self, path: str, method: str = "GET", body: bytes = b"", **headers: str) -> HttpAnswer:
        """Send a request over a new connection."""
        return self.connect().ask(path, method, body, **headers)


def write_files(folder: Path, **files: str) -> Path:
    """Write files into a directory and return it. In a name, `__` stands for a dot."""
    for name, content in files.items():
        (folder / name.replace("__", ".")).write_text(content)
    return folder
