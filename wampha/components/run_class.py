"""The process of a component that is a class, or functions: `python -m wampha.components.run_class`, run by its node.

It first loads what every such class needs, and then reads from its input which one it is to be (`Told`): so a node can
have one ready that is there at once.

The class is an ApplicationSession of Autobahn|Python. As in a container of Crossbar.io it finds Twisted's reactor
running, gets a `ComponentConfig`, and ends by any exception that leaves its `onConnect` or `onJoin`. This process ends
with the session, and its node starts another one: so a class need not know how to connect again.
"""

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

from autobahn.exception import PayloadExceededError  # noqa: E402 - txaio comes first
from autobahn.twisted.rawsocket import (  # noqa: E402
    WampRawSocketClientFactory,
    WampRawSocketClientProtocol,
)
from autobahn.wamp.exception import Error, SerializationError  # noqa: E402
from autobahn.wamp.types import ComponentConfig  # noqa: E402
from twisted.internet import defer, reactor  # noqa: E402
from twisted.internet.address import UNIXAddress  # noqa: E402
from twisted.internet.endpoints import UNIXClientEndpoint  # noqa: E402
from twisted.logger import (  # noqa: E402
    FileLogObserver,
    FilteringLogObserver,
    LogEvent,
    LogLevel,
    LogLevelFilterPredicate,
    eventAsText,
    globalLogBeginner,
)

from wampha.components import REALM, SOCKET  # noqa: E402
from wampha.components.functions import Offer, observed  # noqa: E402
from wampha.names.urls import shown_error, shown_url  # noqa: E402

if TYPE_CHECKING:
    from wampha.components.reach import Router

FAILED: Final = 1
# What Autobahn says of an exception that ends the component. It names handlers of events, too, by a text in which
# `onJoin` stands if they were defined there: such a one may fail. Of a procedure it tells the error, whose text may
# have anything in it that a caller has said.
_FATAL: Final = ("While calling 'onConnect'", "While firing onJoin", "While firing onWelcome")
_GOODBYE_S: Final = 2.0  # that a stopping component has to take its leave


class Told(TypedDict):
    """What the process is to be, as JSON."""

    name: str | None  # package.module.Class
    callbacks: dict[str, str]  # event -> package.module.function
    create: str | None  # package.module.function
    procedure: str  # the URI of what that makes
    router: Router | None  # where it connects and logs in by itself; else to its node, which knows it
    extra: dict[str, Any]
    environment: dict[str, str | None]  # None: it does not have one that the node has
    directory: str
    python_path: list[str]


class Protocol(WampRawSocketClientProtocol):
    """Raises what sessions expect for a value that cannot be sent: else whoever has called waits in vain.

    And it notices when the machine of another router is gone, though it never pings itself.
    """

    transport: Any

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        cast(Any, super()).connectionMade()
        if not isinstance(self.transport.getPeer(), UNIXAddress):
            from wampha.components.reach import ask_system  # noqa: PLC0415 - see `Runner.start`

            ask_system(self.transport)

    def send(self, msg: Any) -> None:
        try:
            cast(Any, super()).send(msg)
        except (Error, PayloadExceededError):
            raise
        except Exception as error:
            raise cast(Any, SerializationError)(f"{type(error).__name__}: {error}") from error


class Runner:
    """One session of the class, from its connection to its end."""

    def __init__(self, make: Callable[[ComponentConfig], Any], config: ComponentConfig, loop: Any) -> None:
        self._make: Final = make
        self._config: Final = config
        self._loop: Final = loop
        self._session: Any = None
        self._gone: Final[defer.Deferred[None]] = defer.Deferred()
        self._stopping = False
        self._failed = False  # by an exception of its own, which was told
        self.status = FAILED  # with which the process ends

    def start(self, router: Router | None) -> None:
        """Connect to the node's socket, or to that router."""
        self._loop.addSystemEventTrigger("before", "shutdown", self._take_leave)
        if router is None:
            endpoint = cast(Any, UNIXClientEndpoint)(self._loop, os.environ[SOCKET])
            factory, name = cast(Any, WampRawSocketClientFactory)(self._create), "the node"
        else:
            from wampha.components import reach  # noqa: PLC0415 - few components need it, and all wait for it

            name = shown_url(router["url"])
            try:
                endpoint, factory = reach.way(self._loop, router, self._create)
            except Exception as error:  # a file is not there, or no certificate
                _say(f"cannot connect to {name}: {type(error).__name__}: {shown_error(str(error), router['url'])}")
                return self._stop()
        if isinstance(factory, WampRawSocketClientFactory):
            factory.protocol = Protocol
        factory.noisy = False
        connected = endpoint.connect(factory)
        connected.addCallbacks(self._connected, self._unconnected, callbackArgs=(name,), errbackArgs=(name,))

    def _connected(self, protocol: Any, name: str) -> None:
        """The handshake of TLS or WebSocket may fail yet; nobody else would notice that there is no session."""

        def closed(_: Any) -> None:
            if self._session is None:
                _say(f"the connection to {name} ended before there was a session")
                self._stop()

        protocol.is_closed.addBoth(closed)

    def _unconnected(self, failure: Any, name: str) -> None:
        _say(f"cannot connect to {name}: {failure.getErrorMessage()}")
        self._stop()

    def _create(self) -> Any:
        try:
            session = self._session = self._make(self._config)
        except Exception:
            traceback.print_exc()
            self._stop()
            raise
        # What users override is called all the same; only the instance is asked in another way.
        leave, tell_error = session.leave, session.onUserError

        def leaving(*args: Any, **kwargs: Any) -> Any:
            self.status = 0  # it has done its work
            return leave(*args, **kwargs)

        def failed(failure: Any, message: str) -> Any:
            told = tell_error(failure, message)
            if message in _FATAL:
                self._failed = True
                session.disconnect()
            return told

        session.leave, session.onUserError = leaving, failed
        session.on("join", lambda _, details: _say(f"joined {details.realm} as {details.authid}"))
        session.on("leave", self._left)
        session.on("disconnect", lambda *_, **__: self._ended())
        return session

    def _left(self, _: Any, details: Any) -> None:
        if not (self._stopping or self._failed):
            message = f": {details.message}" if details.message else ""
            _say(f"left its realm, {details.reason}{message}")

    def _ended(self) -> None:
        if not self._gone.called:
            self._gone.callback(None)
        self._stop()

    def _stop(self) -> None:
        if not self._stopping:
            self._stopping = True
            self._loop.callLater(0, self._loop.stop)  # the session may have something to say in this turn

    def _take_leave(self) -> defer.Deferred[None] | None:
        """The process was told to end, or the session has."""
        was_stopping, self._stopping = self._stopping, True
        if was_stopping or self._session is None or not self._session.is_attached():
            return None
        self._session.leave()
        return self._gone.addTimeout(_GOODBYE_S, self._loop).addErrback(lambda _: None)


def load(name: str, what: str = "class") -> Callable[..., Any]:
    """The class or function `package.module.name`; ends the process with a sentence if there is none."""
    module, _, wanted = name.rpartition(".")
    try:
        found = getattr(importlib.import_module(module), wanted)
        if not callable(found):
            raise TypeError(f"it is {found!r}")
        return cast(Callable[..., Any], found)
    except Exception as error:
        traceback.print_exc()
        if isinstance(error, ImportError):
            _say(f"Python looks for modules in {', '.join(filter(None, sys.path))}")
        _say(f"cannot load the {what} {name}: {type(error).__name__}: {error}")
        sys.exit(FAILED)


def maker(told: Told) -> Callable[[ComponentConfig], Any]:
    """What makes the session; ends the process with a sentence if something of it cannot be loaded."""
    if told["create"]:
        return partial(Offer, create=load(told["create"], "function"), procedure=told["procedure"])
    if told["callbacks"]:
        functions = {event: load(name, "function") for event, name in told["callbacks"].items()}
        return partial(observed, callbacks=functions)
    assert told["name"] is not None
    return load(told["name"])


def _say(sentence: str) -> None:
    sys.stdout.write(f"{sentence}\n")
    sys.stdout.flush()


def _log_plainly() -> None:
    """The node's log says when a line came and from whom."""

    def line(event: LogEvent) -> str | None:
        if event.get("log_namespace", "").startswith("twisted.internet."):
            return None  # that the reactor begins and ends
        text = eventAsText(event, includeTimestamp=False, includeSystem=False)
        return f"{text}\n" if text else None

    lines: Any = FileLogObserver(sys.stdout, line)
    shown: Any = LogLevelFilterPredicate(LogLevel.info)
    observer: Any = FilteringLogObserver(lines, [shown])
    globalLogBeginner.beginLoggingTo([observer], redirectStandardIO=False)


def main() -> None:
    """Run the class until its session ends; the status is 0 if it has left by itself."""
    given = sys.stdin.read()
    if not given:  # nobody needs it
        return
    told: Told = json.loads(given)
    for name, value in told["environment"].items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    os.chdir(told["directory"])
    sys.path[:0] = [os.getcwd(), *told["python_path"]]  # as if it had been started here
    loop: Any = reactor
    cast(Any, txaio).config.loop = loop
    _log_plainly()
    config = cast(Any, ComponentConfig)(realm=os.environ[REALM], extra=told["extra"])
    runner = Runner(maker(told), config, loop)
    loop.callWhenRunning(runner.start, told["router"])
    loop.run()
    sys.exit(runner.status)


if __name__ == "__main__":
    main()
