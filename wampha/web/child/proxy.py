"""Types `wsgi` and `resource`: requests go on to the program behind the path as if it had got them itself."""

from __future__ import annotations

from typing import Any, Final

from twisted.web.client import Agent
from twisted.web.http_headers import Headers
from twisted.web.iweb import IAgentEndpointFactory
from zope.interface import implementer

from wampha.web.child.connection import HEADER, written
from wampha.web.child.programs import Program
from wampha.web.context import WebContext
from wampha.web.origin import origin_of
from wampha.web.proxy import ReverseProxy, passed_on


@implementer(IAgentEndpointFactory)
class _Endpoints:
    def __init__(self, program: Program) -> None:
        self._program: Final = program

    def endpointForURI(self, uri: object) -> Program:  # noqa: N802 - Twisted's name
        return self._program


class ProgramProxy(ReverseProxy):
    """All below one path."""

    reuses_connections = False

    def __init__(self, context: WebContext) -> None:
        """The program is one more of the node's."""
        self._program: Final = context.shared.programs().add(context.settings)
        super().__init__(context)

    def agent_for(self, pool: Any) -> Any:
        """Return an agent that connects to the program, whatever host the client names."""
        return Agent.usingEndpointFactory(self.context.reactor, _Endpoints(self._program), pool)

    def address_of(self, request: Any) -> bytes:
        """As the client wrote it, its `Host` included."""
        host, uri = origin_of(request).host.encode(), request.uri
        return b"http://%b%b" % (host, uri if uri.startswith(b"/") else b"/" + uri)

    def headers_for(self, request: Any) -> Headers:
        """As the client wrote them, with a word about its connection."""
        headers = passed_on(request.requestHeaders)
        headers.setRawHeaders(HEADER, [written(request, origin_of(request))])
        return headers

    def location_for(self, location: bytes) -> bytes:
        """The program knows its address."""
        return location

    def say_unreachable(self, problem: str) -> None:
        """Tell the log."""
        self._log.warn(
            "the program behind {path} does not answer requests: {problem}",
            path=self.context.settings.path,
            problem=problem,
        )
