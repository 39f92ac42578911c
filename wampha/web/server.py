"""The web server of one listener: it finds who answers a request by the path.

first bytes of a connection  ->  choose()  ->  WebSocketFactory of the path, for a handshake that is complete
                                           ->  Channel (twisted.web), for all others
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import unquote_to_bytes

from twisted.web import server
from twisted.web.resource import getChildForRequest

from wampha.config.paths import canonical
from wampha.config.schema import ListenerSettings
from wampha.transport.frames import Serializer
from wampha.transport.listener_context import Service
from wampha.transport.websocket_factory import WebSocketFactory
from wampha.web import access_log
from wampha.web.channel import Channel
from wampha.web.context import WebContext
from wampha.web.path_check import AMBIGUOUS, check_below, check_form
from wampha.web.refusal import Refused
from wampha.web.request import Request
from wampha.web.resources import make_resource

_HEAD: Final = re.compile(rb"GET ([^ ?\r\n]*)[^ \r\n]* HTTP/1\.1\r\n")
_HEAD_END: Final = b"\r\n\r\n"
_UPGRADE: Final = re.compile(rb"\r\nupgrade:[ \t]*websocket[ \t]*\r\n", re.IGNORECASE)

Steps = tuple[bytes, ...]  # of a path, decoded


class Found(NamedTuple):
    """Who answers requests for a path."""

    steps: Steps  # those that have decided
    rest: Steps  # those below
    answers: Any  # a resource of twisted.web or a WebSocketFactory


def steps_of(path: bytes) -> Steps:
    """The steps of a path as it stands in a request; an empty one at the end is kept, as Twisted does."""
    return tuple([unquote_to_bytes(step) if b"%" in step else step for step in path[1:].split(b"/")])


class Routes:
    """What is at the paths of one listener."""

    def __init__(self, by_path: Mapping[str, Any], exact: Mapping[str, Any]) -> None:
        """`by_path` answers for all below as well, `exact` for nothing but the path."""
        self._by_steps: Final = {_configured(path): answers for path, answers in by_path.items()}
        self._exact: Final = {_configured(path): answers for path, answers in exact.items()}
        self._longest: Final = max(map(len, self._by_steps), default=0)  # a request may have thousands of steps

    def find(self, path: bytes) -> Found | None:
        """Return the longest configured path that matches. Raise Refused if the path has no single meaning."""
        check_form(path)
        steps = steps_of(path)
        whole = tuple(step for step in steps if step)
        if whole in self._exact and whole not in self._by_steps:
            return Found(steps, (), self._exact[whole])
        for length in range(min(len(steps), self._longest), -1, -1):
            answers = self._by_steps.get(steps[:length])
            if answers is not None:
                if AMBIGUOUS.search(path):
                    section = steps[:length]
                    check_below(steps[length:], _below(section, self._by_steps), _below(section, self._exact))
                return Found(steps[:length], steps[length:], answers)
        return None


def _below(section: Steps, paths: Iterable[Steps]) -> list[Steps]:
    return [path[len(section) :] for path in paths if path != section and path[: len(section)] == section]


def _configured(path: str) -> Steps:
    return tuple(step.encode() for step in canonical(path)[1:].split("/") if step)


class WebServer(server.Site):
    """Has all HTTP requests of one listener."""

    protocol: Any
    age = 0

    def __init__(
        self,
        *,
        routes: Routes,
        service: Service,
        services: Sequence[Service],
        websocket_paths: Sequence[str],
        logs: bool = False,
        hsts_max_age: int | None = None,
    ) -> None:
        """`service` is the listener's; `services` are those of paths that let in their own clients.

        `logs`: whether each request gets a line in the log.
        """
        super().__init__(None, Request, reactor=service.reactor, parsePOSTFormSubmission=False)
        self.routes: Final = routes
        self.service: Final = service
        self.services: Final = services
        self.websocket_paths: Final = websocket_paths
        self.hsts_max_age: Final = hsts_max_age
        self._logs: Final = logs
        self.kept_bytes = 0  # of the bodies of requests that are not answered
        self.protocol = self._channel

    def _channel(self) -> Channel:
        return Channel(self, self.service)

    def choose(self, data: bytes) -> Any:
        """Who takes a connection whose first request begins like this."""
        head = _HEAD.match(data)
        if head is not None and data.endswith(_HEAD_END) and _UPGRADE.search(data):
            try:
                found = self.routes.find(head[1])
            except Refused:
                return self  # it answers with the reason
            if found is not None and isinstance(found.answers, WebSocketFactory):
                return found.answers
        return self

    def getResourceFor(self, request: Any) -> Any:  # noqa: N802 - Twisted's name
        """The resource that answers, with the steps of the path divided as Twisted's resources know them."""
        found: Found | None = request.found
        if found is None:
            return None
        if isinstance(found.answers, WebSocketFactory):
            return found.answers
        request.prepath, request.postpath = list(found.steps), list(found.rest)
        return getChildForRequest(found.answers, request)

    def log(self, request: Any) -> None:
        """Twisted would write a line about each request; here only who wants that has them."""
        if self._logs:
            access_log.tell(request, self.service.reactor.seconds())


def web_server(
    listener: ListenerSettings,
    *,
    service: Service,
    entrances: Mapping[str | None, Service],
    serializers: Sequence[Serializer],
    **given: Any,
) -> WebServer:
    """The web server of a listener that has paths.

    `service` is what its connections share, `entrances` what the clients of each path do that lets in its own; `given`
    is what else a `WebContext` has.
    """
    make_context = partial(
        WebContext,
        serializers=serializers,
        listener=listener,
        counters=service.counters,
        reactor=service.reactor,
        **given,
    )
    by_path = {
        section.path: WebSocketFactory(entrances[section.path], serializers, anywhere=True)
        if section.type == "websocket"
        else make_resource(make_context(settings=section, service=entrances.get(section.path, service)))
        for section in listener.paths
    }
    usual = WebSocketFactory(service, serializers, anywhere=True)
    exact = {path: usual for path in listener.websocket_paths if path not in by_path}
    return WebServer(
        routes=Routes(by_path, exact),
        service=service,
        services=tuple(entrances.values()),
        websocket_paths=listener.websocket_paths,
        logs=listener.access_log,
        hsts_max_age=listener.hsts_max_age,
    )
