"""Link the workers of a node through Unix sockets. Links to other nodes still use TCP."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from typing import Any, Final

import attrs
from twisted.internet import defer
from twisted.internet.endpoints import UNIXClientEndpoint, UNIXServerEndpoint

from wampha.links.dialer import CONNECT_TIMEOUT_S, TcpEndpoints
from wampha.system.twisted_internals import stop_listening

_MODE: Final = 0o600


class WorkerEndpoints(TcpEndpoints):
    """Link endpoints that use a Unix socket if the address belongs to a worker of this node."""

    def __init__(self, reactor: Any, *, own: str, sockets: Mapping[str, str], standalone: bool) -> None:
        """`own` is this worker's socket path. `sockets` maps each worker's cluster address to its socket path."""
        super().__init__(reactor)
        self._loop: Final = reactor
        self._own: Final = own
        self._sockets: Final = sockets
        self._standalone: Final = standalone

    def client(self, address: str) -> Any:
        path = self._sockets.get(address)
        if path is None:
            return super().client(address)
        return UNIXClientEndpoint(self._loop, path, timeout=CONNECT_TIMEOUT_S)  # type: ignore[no-untyped-call]  # of Twisted

    def server(self, description: str) -> Any:
        """Return an endpoint that listens for other workers and, unless the node is standalone, for other nodes."""
        with contextlib.suppress(FileNotFoundError):  # left by this worker's previous process
            os.unlink(self._own)
        own = UNIXServerEndpoint(self._loop, self._own, mode=_MODE)  # type: ignore[no-untyped-call]  # of Twisted
        return own if self._standalone else _Both(super().server(description), own)


@attrs.define(eq=False, repr=False)
class _Both:
    """A server endpoint that listens on two endpoints."""

    _first: Any
    _second: Any

    @defer.inlineCallbacks
    def listen(self, factory: Any) -> Any:
        """Bind both endpoints. If either fails, leave neither bound."""
        first = yield self._first.listen(factory)
        try:
            second = yield self._second.listen(factory)
        except BaseException:
            yield defer.maybeDeferred(first.stopListening)
            raise
        return _Ports(first, second)


class _Ports:
    """Two listening ports that act as one, with the address of the first."""

    def __init__(self, first: Any, second: Any) -> None:
        self._ports: Final = (first, second)
        self.getHost: Final = first.getHost  # Twisted's name

    def stopListening(self) -> defer.Deferred[Any]:  # noqa: N802 - Twisted's name
        return defer.DeferredList([stop_listening(port) for port in self._ports])
