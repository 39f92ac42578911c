"""The process of one path: loads the user's program and serves it at a Unix socket. No part of a router is in it.

The node starts it as a file; what to serve stands in the environment, as JSON.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import traceback
from collections.abc import Callable, Mapping
from typing import Any, Final

if __name__ == "__main__":
    del sys.path[0]  # this folder

from twisted.internet import reactor as installed
from twisted.internet.error import CannotListenError
from twisted.python.threadpool import ThreadPool
from twisted.web.resource import Resource, getChildForRequest
from twisted.web.server import Request, Site
from twisted.web.wsgi import WSGIResource

from wampha.sockets import stop_listening
from wampha.web.child import VARIABLE
from wampha.web.child.connection import HEADER, read
from wampha.web.child.loading import CannotLoad, load_object

_NOT_LOADED: Final = 3  # exit status

reactor: Any = installed


class OriginalRequest(Request):
    """A request as the node has got it: with the addresses of the client and the listener."""

    channel: Any

    def process(self) -> None:
        """All of it has been read."""
        (value,) = self.requestHeaders.getRawHeaders(HEADER, ())
        self.requestHeaders.removeHeader(HEADER)
        self._forceSSL, self.client, self.host = read(value)
        if self.requestHeaders.hasHeader(b"Upgrade"):
            # After a 101 the client writes to this connection. It must never send a request, with a header of its own.
            self.channel.persistent = False
        super().process()

    def render(self, resrc: Any) -> None:
        """The program answers; what it does not say of `Server` and `Date`, the node says."""
        self.responseHeaders.removeHeader(b"Server")
        self.responseHeaders.removeHeader(b"Date")
        super().render(resrc)


class Mounted(Site):
    """Serves one resource at a path; the node sends no request for others."""

    def __init__(self, resource: Any, path: str) -> None:
        super().__init__(resource, OriginalRequest, parsePOSTFormSubmission=True)
        self._steps: Final = len([step for step in path.split("/") if step])

    def getResourceFor(self, request: Any) -> Any:  # noqa: N802 - Twisted's name
        """The resource, with the steps of the path divided as it would know them in Crossbar."""
        request.site = self
        request.sitepath = []
        request.prepath, request.postpath = request.postpath[: self._steps], request.postpath[self._steps :]
        return getChildForRequest(self.resource, request)

    def log(self, request: Any) -> None:
        """Nothing: Twisted would write a line about each request."""


def wsgi(settings: Mapping[str, Any]) -> Any:
    """Type `wsgi`: an application in threads, as it may block."""
    application = load_object(settings["module"], settings["object"], file=settings["file"])
    if not callable(application):
        raise CannotLoad(f"{settings['object']!r} is no WSGI application: it cannot be called")
    threads = ThreadPool(minthreads=0, maxthreads=settings["threads"], name="wsgi")
    threads.start()
    reactor.addSystemEventTrigger("during", "shutdown", threads.stop)
    return WSGIResource(reactor, threads, application)


def resource(settings: Mapping[str, Any]) -> Any:
    """Type `resource`: a class of the user's own, made with `extra`."""
    module, _, name = settings["class"].rpartition(".")
    make = load_object(module, name)
    if not callable(make):
        raise CannotLoad(f"{settings['class']!r} is no class, but {make!r}")
    made = make(settings["extra"])
    if not hasattr(made, "render"):
        raise CannotLoad(f"{settings['class']!r} makes no resource of twisted.web: it has no method `render`")
    return made


_MAKERS: Final[Mapping[str, Callable[[Mapping[str, Any]], Resource]]] = {"wsgi": wsgi, "resource": resource}


def main() -> None:
    """Serve until the node says SIGTERM."""
    settings = json.loads(os.environ.pop(VARIABLE))
    sys.path.insert(0, os.getcwd())  # where the user's own modules are, as for any program of Python
    try:
        served = _MAKERS[settings["type"]](settings)
    except CannotLoad as error:
        sys.exit(_told(str(error)))
    except Exception as error:
        traceback.print_exc()
        sys.exit(_told(f"this path has no program to answer: {type(error).__name__}: {error}"))
    with contextlib.suppress(FileNotFoundError):
        os.unlink(settings["socket"])  # of a former process that was killed
    try:
        port = reactor.listenUNIX(settings["socket"], Mounted(served, settings["path"]), mode=0o600)
    except CannotListenError as problem:  # somebody has removed its folder; the node makes another one
        sys.exit(f"{settings['socket']} cannot be made: {problem.socketError}")
    reactor.addSystemEventTrigger("before", "shutdown", stop_listening, port)
    reactor.run()


def _told(sentence: str) -> int:
    print(sentence, file=sys.stderr, flush=True)
    return _NOT_LOADED


if __name__ == "__main__":
    main()
