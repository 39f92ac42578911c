"""Links between the workers of a node are Unix sockets; those to other nodes stay as they are."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from typing import Any, Final

from twisted.internet import defer
from twisted.internet.endpoints import UNIXClientEndpoint, UNIXServerEndpoint

from wampha.cluster.dialer import CONNECT_TIMEOUT_S, TcpEndpoints
from wampha.twisted_internals import stop_listening

_MODE: Final = 0o600


class WorkerEndpoints(TcpEndpoints):
    """Knows at which addresses workers of this node are."""

    def __init__(self, reactor: Any, *, own: str, sockets: Mapping[str, str], alone: bool) -> None:
        """`own` is the path of this worker's socket; `sockets` has that of each worker, by its address.

        `alone`: there are no other nodes.
        """
        super().__init__(reactor)
        self._loop: Final = reactor
        self._own: Final = own
        self._sockets: Final = sockets
        self._alone: Final = alone

    def client(self, address: str) -> Any:
        """Where to dial `host:port`."""
        path = self._sockets.get(address)
        if path is None:
            return super().client(address)
        return UNIXClientEndpoint(self._loop, path, timeout=CONNECT_TIMEOUT_S)  # type: ignore[no-untyped-call]  # of Twisted

    def server(self, description: str) -> Any:
        """Where to listen: for the other workers, and for other nodes if there are some."""
        with contextlib.suppress(FileNotFoundError):  # a worker that was killed has left it, and nobody else has it
            os.unlink(self._own)
        own = UNIXServerEndpoint(self._loop, self._own, mode=_MODE)  # type: ignore[no-untyped-call]  # of Twisted
        return own if self._alone else _Both(super().server(description), own)


class _Both:
    """Two endpoints that are one."""

    def __init__(self, first: Any, second: Any) -> None:
        self._first: Final = first
        self._second: Final = second

    @defer.inlineCallbacks
    def listen(self, factory: Any) -> Any:
        """Fires when both are bound; fails if either cannot be, and then none is."""
        first = yield self._first.listen(factory)
        try:
            second = yield self._second.listen(factory)
        except BaseException:
            yield defer.maybeDeferred(first.stopListening)
            raise
        return _Ports(first, second)


class _Ports:
    """Both ports; the address is that of the first."""

    def __init__(self, first: Any, second: Any) -> None:
        self._ports: Final = (first, second)
        self.getHost: Final = first.getHost  # Twisted's name

    def stopListening(self) -> defer.Deferred[Any]:  # noqa: N802 - Twisted's name
        """Fires when both are closed."""
        return defer.DeferredList([stop_listening(port) for port in self._ports])
