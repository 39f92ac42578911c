"""Limit the memory of WSGI responses that clients do not read. Twisted would buffer all of them."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from twisted.web.resource import Resource
from twisted.web.wsgi import WSGIResource

from wampha.limits import MIB
from wampha.system.twisted_internals import buffered_bytes, is_direct

# Below this total, a slow client occupies no thread. Above it, each thread waits for its own client.
_UNREAD_RESPONSE_BYTES_MAX: Final = 32 * MIB
_POLL_S: Final = 0.02


class PacedWsgi(Resource):
    """A WSGI application whose threads pause while too much output is unread."""

    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(self, reactor: Any, threads: Any, application: Any) -> None:
        super().__init__()
        self._resource_for: Final = partial(WSGIResource, reactor, threads)
        self._application: Final = application
        self._transports: tuple[Any, ...] = ()  # replaced, never changed, because the threads read it

    def render(self, request: Any) -> Any:
        transport = request.channel.transport
        if not is_direct(transport):
            return self._resource_for(self._application).render(request)
        self._transports = (*(each for each in self._transports if each.connected), transport)
        return self._resource_for(partial(self._run, transport)).render(request)

    def _run(self, transport: Any, environ: dict[str, Any], start_response: Any) -> Iterator[bytes]:
        """Run the application in a thread, and wait after each part of its body while the backlog is too large."""
        body = self._application(environ, start_response)
        try:
            for part in body:
                yield part
                while transport.connected and buffered_bytes(transport) > transport.bufferSize and self._is_full():
                    time.sleep(_POLL_S)
        finally:
            if hasattr(body, "close"):  # PEP 3333
                body.close()

    def _is_full(self) -> bool:
        return sum(buffered_bytes(each) for each in self._transports if each.connected) > _UNREAD_RESPONSE_BYTES_MAX
