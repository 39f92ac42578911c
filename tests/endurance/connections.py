"""Connect to a node over any listener, transport and serializer."""

from __future__ import annotations

import contextlib
import json
import queue
import socket
import ssl
import threading
from http.client import HTTPConnection, HTTPException
from typing import Any, Final, NamedTuple, Protocol

import cbor2
import msgspec
from websockets.exceptions import WebSocketException
from websockets.sync.client import connect as connect_websocket
from websockets.typing import Subprotocol

from tests.chaos.nodes import CLIENT_PORT
from tests.endurance.load import Load
from tests.support.longpoll import LongPollClient
from tests.support.wampclient import WAIT_S, ConnectionEndedError, RawSocketConnection

# Only headers carry these addresses. All traffic stays in the test's network namespaces.
CLAIMED: Final = {"forwarded": "192.0.2.1", "proxied": "192.0.2.2"}
PORTS: Final = {"web": CLIENT_PORT, "forwarded": 8081, "proxied": 8082}
ENDED: Final = (OSError, ConnectionEndedError, WebSocketException, HTTPException)
_CODECS: Final[dict[str, Any]] = {
    "json": (json.dumps, json.loads),
    "msgpack": (msgspec.msgpack.encode, msgspec.msgpack.decode),
    "cbor": (cbor2.dumps, cbor2.loads),
}


class Way(NamedTuple):
    """The way in which a client connects and logs in."""

    listener: str = "web"
    transport: str = "rawsocket"  # or "websocket", "compressed", "longpoll"
    serializer: str = "json"
    login: str = "anonymous"  # or "ticket", "cookie", "tls"
    role: str = "anonymous"  # for a ticket


DEVICE: Final = Way("proxied", "rawsocket", "cbor", "tls")
BROWSER: Final = Way("forwarded", "compressed", login="cookie")
LONGPOLL: Final = Way(transport="longpoll")
AUTHORIZED: Final = Way(transport="websocket", serializer="cbor", login="ticket", role="authorized")


class Link(Protocol):
    """A connection. Its methods raise one of `ENDED` once it has ended; `receive` may raise TimeoutError."""

    def send(self, message: list[Any]) -> None: ...

    def receive(self, timeout_s: float) -> list[Any]: ...

    def close(self) -> None: ...


class WebSocketLink:
    def __init__(self, connected: socket.socket, way: Way, cookie: str) -> None:
        self._encode, self._decode = _CODECS[way.serializer]
        headers = {"Cookie": cookie} if cookie else {}
        if way.listener == "forwarded":
            headers["X-Forwarded-For"] = CLAIMED["forwarded"]
        self._socket: Final = connected
        self._websocket: Final = connect_websocket(
            "ws://127.0.0.1/ws",
            sock=connected,
            subprotocols=[Subprotocol(f"wamp.2.{way.serializer}")],
            compression="deflate" if way.transport == "compressed" else None,
            additional_headers=headers,
            ping_interval=None,
            max_size=None,
            max_queue=None,
            proxy=None,
        )
        assert self._websocket.response is not None
        self.cookie: Final = self._websocket.response.headers.get("Set-Cookie", cookie).partition(";")[0]
        self.compressed: Final = bool(self._websocket.protocol.extensions)

    def send(self, message: list[Any]) -> None:
        self._websocket.send(self._encode(message))

    def receive(self, timeout_s: float) -> list[Any]:
        return list(self._decode(self._websocket.recv(timeout_s)))

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)


class LongPollLink:
    def __init__(self, hosts: list[str]) -> None:
        """Like a load balancer, send each request to the first of `hosts` that accepts it."""
        self._hosts: Final = hosts
        self._has_failed = False
        try:
            self._client: Final = LongPollClient(CLIENT_PORT, connect=self._connect)
        except AssertionError:
            raise ConnectionEndedError from None
        self._received: Final[queue.Queue[list[Any] | None]] = queue.Queue()
        threading.Thread(target=self._poll, daemon=True).start()

    def _connect(self) -> HTTPConnection:
        for host in self._hosts:
            connection = HTTPConnection(host, CLIENT_PORT, timeout=3 * WAIT_S)
            with contextlib.suppress(ConnectionRefusedError, ConnectionResetError):
                connection.connect()
                return connection
        raise ConnectionEndedError

    def _poll(self) -> None:
        with contextlib.suppress(AssertionError, *ENDED):
            while True:
                status, body = self._client.post("receive")
                assert status in (200, 204)
                if status == 200:
                    self._received.put(json.loads(body))
        self._received.put(None)

    def send(self, message: list[Any]) -> None:
        """Like Autobahn|JS, give up the session if the request fails."""
        with contextlib.suppress(*ENDED):
            if not self._has_failed and self._client.post("send", message)[0] == 204:
                return
        self._has_failed = True
        raise ConnectionEndedError

    def receive(self, timeout_s: float) -> list[Any]:
        try:
            message = None if self._has_failed else self._received.get(timeout=timeout_s)
        except queue.Empty:
            raise TimeoutError from None
        if message is None:
            raise ConnectionEndedError
        return message

    def close(self) -> None:
        with contextlib.suppress(*ENDED):
            self._client.post("close")


def connect(load: Load, node: str, way: Way, cookie: str = "") -> Link:
    """Open a connection. Raises one of `ENDED`."""
    host, port = load.addresses[node], PORTS[way.listener]
    if way.transport == "longpoll":
        return LongPollLink([host, *load.addresses.values()])
    connected = socket.create_connection((host, port), WAIT_S)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if way.listener == "proxied":
        connected.sendall(f"PROXY TCP4 {CLAIMED['proxied']} {host} 50000 {port}\r\n".encode())
        context = ssl.create_default_context(cafile=load.directory / "ca.pem")
        context.load_cert_chain(load.directory / "device.pem", load.directory / "device.key")
        connected = context.wrap_socket(connected, server_hostname="localhost")
    if way.transport == "rawsocket":
        return RawSocketConnection(port, way.transport, way.serializer, connected)
    return WebSocketLink(connected, way, cookie)
