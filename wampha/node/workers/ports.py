"""The ports that the workers of a node share.

A TCP port each of them binds for itself, and the system spreads connections by a hash of both addresses, whoever is
busy. Each worker has a queue of its own, so one that does not serve closes its ports, as any node, and clients find the
others. A path can be bound only once: the parent does it, and hands the socket on. There whoever is idle takes a
client, and clients wait while nobody serves.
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
from wampha.sockets import cannot_listen


def share(reactor: Any, endpoints: Iterable[str], paths: Mapping[str, int]) -> None:
    """Let other workers have the ports of these endpoints as well, from now on.

    `paths`: the descriptor of the socket that the parent has bound at each.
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
        made: Any = _PathPort(address, factory, backlog, mode, reactor)  # type: ignore[arg-type]  # text, as Twisted's own reactor gives it
        made._preexistingSocket = socket.socket(fileno=os.dup(paths[address]))
        made.startListening()
        return made

    reactor.listenTCP, reactor.listenUNIX = listen, listen_at_path


class _PathPort(unix.Port):
    """A port whose socket others have, too."""

    _shouldShutdown = False  # noqa: N815 - Twisted's name

    def connectionLost(self, reason: Any) -> None:  # noqa: N802 - Twisted's name
        """Accept no more here; the path stays."""
        tcp.Port.connectionLost(self, reason)  # type: ignore[no-untyped-call]  # of Twisted


# ---- what the parent does


class _Recorder:
    """Stands in for the reactor, and notes how an endpoint would bind a path."""

    def __init__(self) -> None:
        self.bound: list[tuple[str, int]] = []  # path and mode

    def listenUNIX(self, address: str, factory: object, mode: int = 0o666, **_: Any) -> None:  # noqa: N802 - likewise
        self.bound.append((address, mode))


def bind(endpoints: Iterable[str]) -> dict[str, socket.socket]:
    """Bind all paths, and see whether nobody has the ports; raises StartError.

    Workers would not notice: who shares a port shares it with every process of the same user.
    """
    bound = {}
    for endpoint in endpoints:
        place = bind_address(endpoint)
        try:
            if place is not None and place.port is not None:
                _probe(place)
            elif place is not None and place.path is not None:
                bound[place.path] = _bind_path(endpoint)
        except OSError as problem:
            raise StartError(cannot_listen(endpoint, problem)) from None
    return bound


def _probe(place: BindAddress) -> None:
    with socket.socket(socket.AF_INET6 if ":" in place.interface else socket.AF_INET) as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        trial.bind((place.interface, place.port))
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
