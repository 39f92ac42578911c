"""An HTTP proxy that takes some answers from the server and loses them on their way to the browser."""

from __future__ import annotations

import contextlib
import re
import socket
from collections.abc import Callable, Iterator
from typing import Final

from tests.support.threaded_server import serving

_LENGTH: Final = re.compile(rb"\r\ncontent-length: *([0-9]+)", re.IGNORECASE)
_WAIT_S: Final = 20.0


class LosingProxy:
    """Uses one thread and one server connection per browser connection. Requests are not pipelined."""

    def __init__(self, port: int, loses: Callable[[bytes, bytes], bool]) -> None:
        """`port` is the server's. The proxy drops a response if `loses(request, answer)` is true.

        It drops responses only on reused connections, where the browser silently repeats its request.
        """
        self._server: Final = port
        self._loses: Final = loses
        self.port = 0
        self.lost = 0

    def serve(self, client: socket.socket) -> None:
        """Handle one browser connection."""
        with socket.create_connection(("127.0.0.1", self._server)) as server:
            client.settimeout(_WAIT_S)
            server.settimeout(_WAIT_S)
            used = False
            while request := _message(client):
                server.sendall(request)
                answer = _message(server)
                if not answer:
                    return
                if used and self._loses(request, answer):
                    self.lost += 1
                    return
                client.sendall(answer)
                used = True


def _message(connection: socket.socket) -> bytes:
    """Read a whole request or response. Return empty bytes if the connection ends."""
    data = b""
    while b"\r\n\r\n" not in data:
        part = connection.recv(65536)
        if not part:
            return b""
        data += part
    head = data.partition(b"\r\n\r\n")[0]
    length = _LENGTH.search(head)
    whole = len(head) + 4 + (int(length[1]) if length else 0)
    while len(data) < whole:
        part = connection.recv(65536)
        if not part:
            return b""
        data += part
    return data


@contextlib.contextmanager
def losing_proxy(port: int, loses: Callable[[bytes, bytes], bool]) -> Iterator[LosingProxy]:
    """Run the proxy in front of the server on that local port."""
    proxy = LosingProxy(port, loses)
    with serving(proxy.serve) as proxy.port:
        yield proxy
