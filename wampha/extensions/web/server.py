"""The web server of a listener, which routes each request by its path.

A connection that starts with a complete handshake for a WebSocket path goes straight to that path's `WebSocketFactory`.
Every other connection gets a `Channel`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import unquote_to_bytes

from twisted.web import server
from twisted.web.resource import getChildForRequest

from wampha.config.listeners import ListenerSettings
from wampha.config.paths import canonical
from wampha.extensions.web import access_log
from wampha.extensions.web.channel import Channel
from wampha.extensions.web.context import SharedByPaths, WebContext
from wampha.extensions.web.path_check import AMBIGUOUS, check_below, check_form
from wampha.extensions.web.refusal import Refused
from wampha.extensions.web.request import Request
from wampha.extensions.web.resources import make_resource
from wampha.extensions.web.unsent_bodies import UnsentBodies
from wampha.transport.listener_context import Service
from wampha.transport.websocket.factory import WebSocketFactory

_HEAD: Final = re.compile(rb"GET ([^ ?\r\n]*)[^ \r\n]* HTTP/1\.1\r\n")
_HEAD_END: Final = b"\r\n\r\n"
_UPGRADE: Final = re.compile(rb"\r\nupgrade:[ \t]*websocket[ \t]*\r\n", re.IGNORECASE)

Segments = tuple[bytes, ...]  # of a path, percent-decoded


class Route(NamedTuple):
    """The configured path that matches a request."""

    segments: Segments  # the matching prefix
    rest: Segments  # the segments after the prefix
    resource: Any  # a twisted.web resource or a WebSocketFactory


def split_path(path: bytes) -> Segments:
    """Split a request path into decoded segments. A trailing slash gives an empty last segment, as in Twisted."""
    return tuple([unquote_to_bytes(segment) if b"%" in segment else segment for segment in path[1:].split(b"/")])


class Routes:
    def __init__(self, by_path: Mapping[str, Any], exact: Mapping[str, Any]) -> None:
        """A path in `by_path` also matches everything below it. A path in `exact` matches only itself."""
        self._by_prefix: Final = {_split_configured(path): resource for path, resource in by_path.items()}
        self._exact: Final = {_split_configured(path): resource for path, resource in exact.items()}
        self._longest: Final = max(map(len, self._by_prefix), default=0)  # a request may have many more

    def find(self, path: bytes) -> Route | None:
        """Return the longest matching configured path, or None. Raise Refused for a malformed or ambiguous `path`."""
        check_form(path)
        segments = split_path(path)
        nonempty = tuple(segment for segment in segments if segment)
        if nonempty in self._exact and nonempty not in self._by_prefix:
            return Route(segments, (), self._exact[nonempty])
        for length in range(min(len(segments), self._longest), -1, -1):
            resource = self._by_prefix.get(segments[:length])
            if resource is not None:
                if AMBIGUOUS.search(path):
                    section = segments[:length]
                    check_below(segments[length:], _below(section, self._by_prefix), _below(section, self._exact))
                return Route(segments[:length], segments[length:], resource)
        return None


def _below(section: Segments, paths: Iterable[Segments]) -> list[Segments]:
    return [path[len(section) :] for path in paths if path != section and path[: len(section)] == section]


def _split_configured(path: str) -> Segments:
    return tuple(segment.encode() for segment in canonical(path)[1:].split("/") if segment)


class WebServer(server.Site):
    """The protocol factory for the HTTP connections of one listener."""

    age = 0

    def __init__(
        self,
        listener: ListenerSettings,
        service: Service,
        entrances: Mapping[str | None, Service],
        shared: SharedByPaths,
    ) -> None:
        """`service` has the listener's connection settings, and `entrances` those of paths that admit WAMP clients."""
        super().__init__(None, Request, reactor=service.reactor, parsePOSTFormSubmission=False)
        by_path = {
            section.path: WebSocketFactory(entrances[section.path], shared.serializers, anywhere=True)
            if section.type == "websocket"
            else make_resource(WebContext(section, listener, entrances.get(section.path, service), shared))
            for section in listener.paths
        }
        default_factory = WebSocketFactory(service, shared.serializers, anywhere=True)
        exact = {path: default_factory for path in listener.websocket_paths if path not in by_path}
        self.routes: Final = Routes(by_path, exact)
        self.listener: Final = listener
        self.service: Final = service
        self.counters: Final = service.counters
        self.unsent_bodies: Final = UnsentBodies(service)
        self.protocol: Any = partial(Channel, self, service)

    def choose(self, data: bytes) -> Any:
        head = _HEAD.match(data)
        if head is not None and data.endswith(_HEAD_END) and _UPGRADE.search(data):
            try:
                route = self.routes.find(head[1])
            except Refused:
                return self  # the web server sends the error response
            if route is not None and isinstance(route.resource, WebSocketFactory):
                return route.resource
        return self

    def getResourceFor(self, request: Any) -> Any:  # noqa: N802 - Twisted's name
        """Return the request's resource, and set `prepath` and `postpath` as Twisted's resources expect."""
        route: Route | None = request.route
        if route is None:
            return None
        if isinstance(route.resource, WebSocketFactory):
            return route.resource
        request.prepath = list(route.segments)
        request.postpath = list(route.rest)
        return getChildForRequest(route.resource, request)

    def log(self, request: Any) -> None:
        if self.listener.access_log:
            access_log.log_request(request, self.service.reactor.seconds())
