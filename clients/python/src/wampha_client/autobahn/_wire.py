"""The layer between an Autobahn session object and Autobahn's connections."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from autobahn.wamp import message as wamp
from autobahn.wamp.exception import ApplicationError, TransportLost

from wampha_client._host import LOG
from wampha_client._message_types import RESULT
from wampha_client._scope import Outcome, Undo
from wampha_client.autobahn import _internals
from wampha_client.autobahn._leg import Leg
from wampha_client.autobahn._messages import ResultParser, movable_hello
from wampha_client.autobahn._session import MovableSession
from wampha_client.autobahn._transport import Transport
from wampha_client.autobahn._txaio import txaio

Connect = Callable[[Leg], Any]  # lets Autobahn open a connection for `leg.handler`, and returns a future

_LOGIN_BEATS_MAX: Final = 30  # an authenticator, or a user who types a password, may take long


@dataclass
class Series:
    """The state that the successive wires of a component or runner share."""

    heartbeat_s: float | None
    former: str = field(default="", repr=False)  # for HELLO: the router ends that session before it opens the next one


class Wire:
    """The thing that the application takes for one connection. It lasts through all moves.

    It passes each message on unchanged, except HELLO. Only a WELCOME of Wampha begins a `MovableSession`.
    """

    def __init__(self, url: str, urls: Sequence[str], connect: Connect, series: Series) -> None:
        """`url` is that of the first connection. The caller opens that one, with the result of `adopt`."""
        self._attributes: Final[dict[str, object]] = {}  # name -> the application's value for each further connection
        self.urls = list(urls)
        self.heartbeat_s = series.heartbeat_s
        self.session: Any = None  # Autobahn's
        self.transport: Final = Transport(self)
        self.ended: Final[Outcome[None]] = Outcome()  # settled after the session's `onClose`
        self.has_ended = False
        self._connect: Final = connect
        self._series: Final = series
        self._connection = Leg(url)  # unless `_movable` has one
        self._movable: MovableSession | None = None
        self._roles: dict[str, Any] | None = None  # of the latest HELLO, if that has asked for offers
        self._is_wampha = False
        self._stop_login_timer: Undo = lambda: None
        self._connection.listen(self)
        self._connection.opened.when_done(self._on_open)

    def __repr__(self) -> str:
        return f"<Wire on {self.connection!r}>"

    @property
    def connection(self) -> Leg:
        return self._connection if self._movable is None else self._movable.connection

    @property
    def is_open(self) -> bool:
        return self.session is not None and not self.has_ended

    def adopt(self, session: Any) -> Any:
        """Take the application's new session. Return the object that the first connection gets in its place."""
        self.session = session
        self._connection.session = session
        return self._connection.handler

    def _on_open(self) -> None:
        if not self._connection.error:
            _internals.open_session(self.session, self.transport)

    def dial(self, url: str) -> Leg:
        leg = Leg(url, self.session)
        leg.opened.when_done(lambda: None if leg.error else self._prepare(leg))
        txaio.add_callbacks(txaio.as_future(self._connect, leg), None, partial(_on_connect_failure, leg))
        return leg

    def _prepare(self, leg: Leg) -> None:
        _read_offers(leg)
        for name, value in self._attributes.items():
            setattr(leg.protocol, name, value)

    # ---- the application's side

    def set_attribute(self, name: str, value: object) -> None:
        """Set an attribute of the present connection, and of later ones unless it replaces a method.

        Such a replacement usually calls the former method, which belongs to one connection.
        """
        protocol = self.connection.protocol
        if not callable(getattr(type(protocol), name, None)):
            self._attributes[name] = value
        setattr(protocol, name, value)

    def send(self, message: Any) -> None:
        if self.has_ended:
            raise TransportLost()
        if self._movable is not None:
            self._movable.send(message)
        elif type(message) is wamp.Hello:
            self._limit_login()
            self._connection.protocol.send(self._announce(message))
        else:
            self._connection.protocol.send(message)

    def _limit_login(self) -> None:
        """End the connection unless a WELCOME follows in time. Before that, the heartbeat can make no call."""
        self._stop_login_timer()
        if self.heartbeat_s is not None:
            leg = self._connection
            drop = partial(leg.drop, "The router does not answer the login.")
            self._stop_login_timer = leg.loop.later(_LOGIN_BEATS_MAX * self.heartbeat_s, drop)

    def _announce(self, hello: Any) -> Any:
        """Return the HELLO to send. A move needs calls, and FlatBuffers cannot carry further details."""
        self._roles = None
        leg = self._connection
        if "caller" not in hello.roles or not _internals.has_serializer(leg.protocol):
            return hello
        if leg.codec.NAME == "flatbuffers":
            return hello
        _read_offers(leg)
        movable = movable_hello(hello, self._series.former)
        self._roles = movable.marshal()[2]["roles"]
        return movable

    def close_with(self, close: Callable[[Any], object]) -> None:
        """Call `close` with Autobahn's connection, once that has sent all earlier messages."""

        def close_if_open() -> None:
            if not self.connection.error:
                close(self.connection.protocol)

        if self._movable is None:
            close_if_open()
        else:
            self._movable.leave_with(close_if_open)

    def abort(self) -> None:
        """End the session at once, even while a move has paused its connection."""
        self.connection.drop("The application has aborted the connection.")
        if self._movable is not None:
            self._movable.on_lost()

    # ---- the router's side, while there is no `MovableSession`

    def on_message(self, message: Any) -> None:
        if type(message) is wamp.Welcome:
            self._stop_login_timer()
        if type(message) is wamp.Welcome and self._roles is not None and "x_handle" in message.custom:
            if self._is_wampha and not message.resumed:  # the program has joined again on its connection
                self._fail_requests("The session has ended.")
            self._is_wampha = True
            self._movable = MovableSession(self, self._connection, self._roles, message)
            self._connection.listen(self._movable)
        self.session.onMessage(message)

    def on_beat(self) -> None:
        raise AssertionError("only a `MovableSession` starts the heartbeat")

    def on_goodbye(self, goodbye: Any) -> None:
        """Pass GOODBYE on. The application may then join again, on the same connection."""
        self._note_former()
        self._connection = self.connection
        self._movable = None
        self.session.onMessage(goodbye)
        self._connection.listen(self)

    def on_lost(self) -> None:
        if self.has_ended:
            return
        self.has_ended = True
        self._stop_login_timer()
        self._note_former()
        leg = self.connection
        if self._is_wampha and not leg.has_closed:
            LOG.warning("The session has ended. %s", leg.error)
        if not txaio.is_called(self.transport.is_closed):  # the application may have canceled it
            txaio.resolve(self.transport.is_closed, self.transport)
        try:
            self._close_session(leg)
        finally:
            leg.session_closed.settle()
            self.ended.settle()

    def _note_former(self) -> None:
        """Keep the handle only once its session has ended, because one runner can have several sessions at a time."""
        if self._movable is not None:
            self._series.former = self._movable.former

    def _close_session(self, leg: Leg) -> None:
        if self.session is None:
            return
        self.session.onClose(leg.was_clean)
        if self._is_wampha:  # `ApplicationSession` has failed them, but a component's `Session` leaves them waiting
            self._fail_requests("The connection was lost.")

    def _fail_requests(self, cause: str) -> None:
        error = ApplicationError("wamp.close.transport_lost", f"{cause} The request may have taken effect.")
        _internals.fail_requests(self.session, error)


def _read_offers(leg: Leg) -> None:
    _internals.replace_parser(leg.protocol, RESULT, ResultParser)


def _on_connect_failure(leg: Leg, failure: Any) -> None:
    leg.drop(f"Cannot connect: {failure.value!r}")
