"""Run a class or function component. The node starts this module as `python -m wampha.components.run_class`.

The process imports its libraries first and then reads a `LaunchConfig` from stdin. So the node can keep a spare process
that starts a component at once.

The class is an ApplicationSession of Autobahn|Python. As in a Crossbar.io container, it gets a running reactor and a
`ComponentConfig`, and an exception from `onConnect` or `onJoin` ends it. The process exits with the session and the
node restarts it, so the class needs no reconnect logic.
"""

# ruff: noqa: E402 - txaio must select Twisted before Autobahn is imported
from __future__ import annotations

import importlib
import json
import os
import sys
import traceback
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypedDict, cast

import txaio

txaio.use_twisted()  # type: ignore[no-untyped-call]

from autobahn.exception import PayloadExceededError
from autobahn.twisted.rawsocket import WampRawSocketClientFactory, WampRawSocketClientProtocol
from autobahn.wamp.exception import Error, SerializationError
from autobahn.wamp.types import ComponentConfig
from twisted.internet import defer, reactor
from twisted.internet.address import UNIXAddress
from twisted.internet.endpoints import UNIXClientEndpoint
from twisted.logger import (
    FileLogObserver,
    FilteringLogObserver,
    LogEvent,
    LogLevel,
    LogLevelFilterPredicate,
    eventAsText,
    globalLogBeginner,
)

from wampha.components import DRAIN_S, REALM, SOCKET
from wampha.components.functions import FunctionCallee, callback_session
from wampha.names.uri import SESSION_DRAIN
from wampha.names.urls import shown_error, shown_url

if TYPE_CHECKING:
    from wampha.components.router_client import Router

FAILED: Final = 1
# Autobahn's messages for the exceptions that end the component. Match them exactly: messages about failed event
# handlers and procedures are not fatal, but may contain `onJoin` or any text from a caller.
_FATAL: Final = ("While calling 'onConnect'", "While firing onJoin", "While firing onWelcome")
_HEADER_BYTES: Final = 4  # of a RawSocket frame, and of the handshake
_PING: Final = b"\x01\0\0\0"
_PONG: Final = b"\x02\0\0\0"
_MAY_BLOCK: Final = b"\x02\0\0\x09may block"  # a PONG with `transport.rawsocket.MAY_BLOCK`
_GOODBYE_S: Final = 2.0  # the time that a stopping component has to leave its realm


class LaunchConfig(TypedDict):
    """The JSON object on stdin that describes the component to run."""

    name: str | None  # package.module.Class
    callbacks: dict[str, str]  # event -> package.module.function
    create: str | None  # package.module.function
    procedure: str  # the URI for the function that `create` returns
    router: Router | None  # None: connect to the node's private socket, which needs no credentials
    extra: dict[str, Any]
    environment: dict[str, str | None]  # None removes a variable
    directory: str
    python_path: list[str]


class Protocol(WampRawSocketClientProtocol):
    """A RawSocket client that uses TCP keepalive, since it sends no pings to detect a dead router.

    It also raises SerializationError for a value that it cannot serialize. If that is a procedure's result, the caller
    then gets an error instead of waiting for ever.
    """

    transport: Any

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        cast(Any, super()).connectionMade()
        if not isinstance(self.transport.getPeer(), UNIXAddress):
            from wampha.components.router_client import enable_keepalive  # noqa: PLC0415 - see `Runner.start`

            enable_keepalive(self.transport)

    def send(self, msg: Any) -> None:
        try:
            cast(Any, super()).send(msg)
        except (Error, PayloadExceededError):
            raise
        except Exception as error:
            raise cast(Any, SerializationError)(f"{type(error).__name__}: {error}") from error


class NodeProtocol(Protocol):
    """A RawSocket client that answers the node's pings, so that a long call differs from a blocked process."""

    _header = b""  # the incomplete header of the next frame
    _missing = _HEADER_BYTES  # the rest of the handshake or of the current message

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Answer and remove the pings, which Autobahn would take for the length of a message."""
        data = self._header + data
        at = self._missing
        kept = 0
        parts = []
        while at + _HEADER_BYTES <= len(data):
            header = data[at : at + _HEADER_BYTES]
            at = at + _HEADER_BYTES
            if header == _PING:
                self.transport.write(_PONG)
                parts.append(data[kept : at - _HEADER_BYTES])
                kept = at
            else:
                at += int.from_bytes(header)
        self._header = data[at:]
        self._missing = max(0, at - len(data))
        cast(Any, super()).dataReceived(b"".join((*parts, data[kept:at])))

    def _on_handshake_complete(self) -> None:
        self.transport.write(_MAY_BLOCK)
        cast(Any, super())._on_handshake_complete()


class Runner:
    """Runs the component's session, and stops the reactor when the session ends."""

    def __init__(self, make: Callable[[ComponentConfig], Any], config: ComponentConfig, loop: Any) -> None:
        self._make: Final = make
        self._config: Final = config
        self._reactor: Final = loop
        self._session: Any = None
        self._disconnected: Final[defer.Deferred[None]] = defer.Deferred()
        self._stopping = False
        self._failed = False  # the component raised a fatal exception, which was already logged
        self.status = FAILED  # exit status

    def start(self, router: Router | None) -> None:
        """Connect the component to `router`, or to its private socket on the node if `router` is None."""
        self._reactor.addSystemEventTrigger("before", "shutdown", self._shut_down, drains=router is None)
        if router is None:
            endpoint = cast(Any, UNIXClientEndpoint)(self._reactor, os.environ[SOCKET])
            factory = cast(Any, WampRawSocketClientFactory)(self._create)
            name = "the node"
        else:
            from wampha.components import router_client  # noqa: PLC0415 - would slow every component's start

            name = shown_url(router["url"])
            try:
                endpoint, factory = router_client.endpoint_and_factory(self._reactor, router, self._create)
            except Exception as error:  # a certificate file is missing or invalid
                _print(f"cannot connect to {name}: {type(error).__name__}: {shown_error(str(error), router['url'])}")
                return self._stop()
        if isinstance(factory, WampRawSocketClientFactory):
            factory.protocol = NodeProtocol if router is None else Protocol
        factory.noisy = False
        connected = endpoint.connect(factory)
        connected.addCallbacks(self._connected, self._connect_failed, callbackArgs=(name,), errbackArgs=(name,))

    def _connected(self, protocol: Any, name: str) -> None:
        """Arrange to exit if the connection closes before a session exists, as in the TLS or WebSocket handshake."""

        def closed(_: Any) -> None:
            if self._session is None:
                _print(f"the connection to {name} closed before a session was opened")
                self._stop()

        protocol.is_closed.addBoth(closed)

    def _connect_failed(self, failure: Any, name: str) -> None:
        _print(f"cannot connect to {name}: {failure.getErrorMessage()}")
        self._stop()

    def _create(self) -> Any:
        try:
            session = self._session = self._make(self._config)
        except Exception:
            traceback.print_exc()
            self._stop()
            raise
        # Wrap the instance's methods, so that overrides in the user's class still run.
        leave = session.leave
        on_user_error = session.onUserError

        def leaving(*args: Any, **kwargs: Any) -> Any:
            self.status = 0  # leaving voluntarily counts as success
            return leave(*args, **kwargs)

        def failed(failure: Any, message: str) -> Any:
            result = on_user_error(failure, message)
            if message in _FATAL:
                self._failed = True
                session.disconnect()
            return result

        session.leave = leaving
        session.onUserError = failed
        session.on("join", lambda _, details: _print(f"joined {details.realm} as {details.authid}"))
        session.on("leave", self._left)
        session.on("disconnect", lambda *_, **__: self._ended())
        return session

    def _left(self, _: Any, details: Any) -> None:
        if not (self._stopping or self._failed):
            message = f": {details.message}" if details.message else ""
            _print(f"left its realm, {details.reason}{message}")

    def _ended(self) -> None:
        if not self._disconnected.called:
            self._disconnected.callback(None)
        self._stop()

    def _stop(self) -> None:
        if not self._stopping:
            self._stopping = True
            self._reactor.callLater(0, self._reactor.stop)  # let the session finish this event-loop iteration

    def _shut_down(self, *, drains: bool) -> defer.Deferred[None] | None:
        """Finish the running calls and leave the realm before the reactor stops, unless the session has ended."""
        was_stopping = self._stopping
        self._stopping = True
        if was_stopping or self._session is None or not self._session.is_attached():
            return None
        drained: defer.Deferred[Any] = defer.succeed(None)
        if drains:
            drained = defer.maybeDeferred(self._session.call, SESSION_DRAIN, timeout_s=DRAIN_S)
        self._disconnected.addCallback(lambda _: drained.cancel())
        return drained.addTimeout(DRAIN_S, self._reactor).addBoth(self._leave)

    def _leave(self, _: object) -> defer.Deferred[None]:
        if self._session.is_attached():
            self._session.leave()
        return self._disconnected.addTimeout(_GOODBYE_S, self._reactor).addErrback(lambda _: None)


def load(name: str, what: str = "class") -> Callable[..., Any]:
    """Import the class or function `package.module.name`. On failure, print the reason and exit."""
    module, _, wanted = name.rpartition(".")
    try:
        found = getattr(importlib.import_module(module), wanted)
        if not callable(found):
            raise TypeError(f"{found!r} is not callable")
        return cast(Callable[..., Any], found)
    except Exception as error:
        traceback.print_exc()
        if isinstance(error, ImportError):
            _print(f"Python looks for modules in {', '.join(filter(None, sys.path))}")
        _print(f"cannot load the {what} {name}: {type(error).__name__}: {error}")
        sys.exit(FAILED)


def session_factory(launch: LaunchConfig) -> Callable[[ComponentConfig], Any]:
    """Load the component's code and return its session factory. On failure, print the reason and exit."""
    if launch["create"]:
        return partial(FunctionCallee, create=load(launch["create"], "function"), procedure=launch["procedure"])
    if launch["callbacks"]:
        functions = {event: load(name, "function") for event, name in launch["callbacks"].items()}
        return partial(callback_session, callbacks=functions)
    assert launch["name"] is not None
    return load(launch["name"])


def _print(message: str) -> None:
    sys.stdout.write(f"{message}\n")
    sys.stdout.flush()


def _log_plainly() -> None:
    """Log to stdout without timestamps or prefixes, since the node adds its own."""

    def line(event: LogEvent) -> str | None:
        if event.get("log_namespace", "").startswith("twisted.internet."):
            return None  # omit the reactor's start and stop messages
        text = eventAsText(event, includeTimestamp=False, includeSystem=False)
        return f"{text}\n" if text else None

    lines: Any = FileLogObserver(sys.stdout, line)
    shown: Any = LogLevelFilterPredicate(LogLevel.info)
    observer: Any = FilteringLogObserver(lines, [shown])
    globalLogBeginner.beginLoggingTo([observer], redirectStandardIO=False)


def main() -> None:
    """Run the component that stdin describes, until its WAMP session ends.

    Exit with 0 if the session called `leave`, and otherwise with 1. If stdin is empty, return at once.
    """
    given = sys.stdin.read()
    if not given:  # this spare process was never used
        return
    launch: LaunchConfig = json.loads(given)
    for name, value in launch["environment"].items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    os.chdir(launch["directory"])
    sys.path[:0] = [os.getcwd(), *launch["python_path"]]  # as if it had been started here
    loop: Any = reactor
    cast(Any, txaio).config.loop = loop
    _log_plainly()
    config = cast(Any, ComponentConfig)(realm=os.environ[REALM], extra=launch["extra"])
    runner = Runner(session_factory(launch), config, loop)
    loop.callWhenRunning(runner.start, launch["router"])
    loop.run()
    sys.exit(runner.status)


if __name__ == "__main__":
    main()
