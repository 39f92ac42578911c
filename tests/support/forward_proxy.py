"""An HTTP forward proxy that connects every request to one local port, whatever host it names."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterator
from typing import Final

from tests.support.threaded_server import serving

_WAIT_S: Final = 20.0


class CompanyProxy:
    """Forwards all clients to `port`, or sends them all `answer`."""

    def __init__(self, port: int, answer: bytes | None = None) -> None:
        self._to: Final = port
        self._answer: Final = answer
        self.address = ""
        self.asked: Final[list[str]] = []  # heads of requests

    def serve(self, client: socket.socket) -> None:
        """Handle one connection."""
        client.settimeout(_WAIT_S)
        head = b""
        while b"\r\n\r\n" not in head:
            head += client.recv(65536)
        self.asked.append(head.decode())
        if self._answer is not None:
            client.sendall(self._answer)
            return
        with socket.create_connection(("127.0.0.1", self._to), _WAIT_S) as server:
            client.sendall(b"HTTP/1.1 200 Connection established\r\n\r\n")
            threading.Thread(target=_pass_on, args=(client, server), daemon=True).start()
            _pass_on(server, client)


def _pass_on(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def company_proxy(port: int, answer: bytes | None = None) -> Iterator[CompanyProxy]:
    """Run a proxy for the duration of the `with` block."""
    proxy = CompanyProxy(port, answer)
    with serving(proxy.serve) as own:
        proxy.address = f"127.0.0.1:{own}"
        yield proxy
