"""Share a node's listening ports between its workers.

Each worker binds a TCP port itself, with SO_REUSEPORT. The kernel spreads connections by a hash of both addresses,
regardless of load. Each worker has its own backlog, so a worker that does not serve closes its ports and clients reach
the others.

A Unix socket path can be bound only once, so the parent binds it and passes on the descriptor. Any idle worker accepts
the next client, and clients wait while no worker serves.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from twisted.internet import tcp, unix
from twisted.internet.endpoints import serverFromString

from wampha.config.endpoints import BindAddress, bind_address
from wampha.errors import StartError
from wampha.node.dead_sockets import remove_dead_sockets
from wampha.system.sockets import cannot_listen


def share(reactor: Any, endpoints: Iterable[str], paths: Mapping[str, int]) -> None:
    """Patch the reactor so that listening on `endpoints` shares the ports with the other workers.

    `paths` maps each Unix socket path to the descriptor that the parent bound to it.
    """
    shared: Collection[BindAddress | None] = {bind_address(endpoint) for endpoint in endpoints}
    listen_unix = reactor.listenUNIX

    def listen(port: int, factory: Any, backlog: int = 50, interface: str = "") -> tcp.Port:
        made: Any = tcp.Port(port, factory, backlog, interface, reactor)
        made._reusePort = BindAddress(port=port, interface=interface) in shared
        made.startListening()
        return made  # type: ignore[no-any-return]

    def listen_at_path(address: str, factory: Any, backlog: int = 50, mode: int = 0o666, wantPID: int = 0) -> Any:  # noqa: N803 - Twisted's name
        if address not in paths:
            return listen_unix(address, factory, backlog, mode, wantPID)
        made: Any = _PathPort(address, factory, backlog, mode, reactor)  # type: ignore[arg-type]  # Twisted's reactor passes a str too
        made._preexistingSocket = socket.socket(fileno=os.dup(paths[address]))
        made.startListening()
        return made

    reactor.listenTCP = listen
    reactor.listenUNIX = listen_at_path


class _PathPort(unix.Port):
    _shouldShutdown = False  # noqa: N815 - Twisted's name

    def connectionLost(self, reason: Any) -> None:  # noqa: N802 - Twisted's name
        """Stop accepting in this process, but keep the socket file."""
        tcp.Port.connectionLost(self, reason)  # type: ignore[no-untyped-call]  # of Twisted


# ---- in the parent process


class _Recorder:
    """A fake reactor that records the path and mode with which an endpoint would listen."""

    def __init__(self) -> None:
        self.bound: list[tuple[str, int]] = []  # path and mode

    def listenUNIX(self, address: str, factory: object, mode: int = 0o666, **_: Any) -> None:  # noqa: N802
        self.bound.append((address, mode))


def bind(endpoints: Iterable[str]) -> dict[str, socket.socket]:
    """Bind and return the Unix sockets by path. Only check that the TCP ports are free. Raises StartError.

    Workers cannot check the ports themselves, because SO_REUSEPORT shares a port with any process of the same user.
    """
    bound = {}
    for endpoint in endpoints:
        address = bind_address(endpoint)
        try:
            if address is not None and address.port is not None:
                _probe(address)
            elif address is not None and address.path is not None:
                bound[address.path] = _bind_path(endpoint)
        except OSError as problem:
            raise StartError(cannot_listen(endpoint, problem)) from None
    return bound


def _probe(address: BindAddress) -> None:
    with socket.socket(socket.AF_INET6 if ":" in address.interface else socket.AF_INET) as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        trial.bind((address.interface, address.port))
        trial.listen(1)


def _bind_path(endpoint: str) -> socket.socket:
    remove_dead_sockets([endpoint])
    recorder: Any = _Recorder()
    serverFromString(recorder, endpoint).listen(None)  # type: ignore[no-untyped-call]
    ((path, mode),) = recorder.bound
    made = socket.socket(socket.AF_UNIX)
    made.setblocking(False)
    made.bind(path)
    os.chmod(path, mode)
    return made
