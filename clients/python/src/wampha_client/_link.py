"""A connection to one node, and its requests."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from autobahn.wamp import message
from autobahn.wamp.exception import ApplicationError, InvalidUriError
from autobahn.wamp.types import PublishOptions, RegisterOptions, SubscribeOptions

from wampha_client._scope import Outcome, Scope, attempt, later
from wampha_client._values import UNAVAILABLE, Call, Result, Session, WampError, failure
from wampha_client._wamp import Packed

_TOO_LARGE: Final = 1009  # a WebSocket close code
_SILENT_BEATS_MAX: Final = 3
_GOODBYE_S: Final = 1.0

Undo = Callable[[], object]


class Lost(Exception):
    """The error of requests whose connection has ended."""


@dataclass
class _Topic:
    """The handlers that share a subscription, because a session has only one for each topic."""

    handlers: dict[Callable[[Packed], None], None] = field(default_factory=dict)  # in order
    unanswered: int = 0  # SUBSCRIBE requests
    subscription: Any = None
    latest: Packed | None = None

    def dispatch(self, event: Packed) -> None:
        if event is not self.latest:  # Autobahn calls this once for each SUBSCRIBE
            self.latest = event
            for handler in list(self.handlers):
                handler(event)


class Link(Scope):
    """A connection to one node. Its end fails all its requests with `Lost`."""

    def __init__(self, url: str, heartbeat_s: float) -> None:
        super().__init__()
        self._topics: Final[dict[tuple[str, str], _Topic]] = {}  # (match, topic) -> handlers
        self._removals: Final[dict[str, Outcome[Any]]] = {}  # procedure -> its unfinished UNREGISTER
        self._url: Final = url
        self._heartbeat_s: Final = heartbeat_s
        self._protocol: Any = None
        self._wamp: Any = None
        self._silent_beats = 1
        self._farewell: WampError | None = None
        self._handle = ""  # from WELCOME; older routers send none
        self._registering = 0  # unanswered REGISTER requests
        self.has_sent = False  # a publication or a call of the application
        self.joined: Final[Outcome[Session]] = self.guard(Outcome())
        self.identity: tuple[str, str] | None = None  # the publisher for which the router compares keys, if it lasts
        self.expires_in_s: float | None = None
        self.was_too_large = False
        self.is_leaving = False
        self.on_heartbeat: Callable[[], None] = lambda: None
        self._stop_timer = later(heartbeat_s, self._beat)

    @property
    def reason(self) -> WampError:
        """The reason for the end: the router's own, or else `wamp.error.unavailable`."""
        return self._farewell or failure(UNAVAILABLE, str(self.error))

    @property
    def former(self) -> str:
        """The handle for the next HELLO. It is empty if nothing that this session has sent could act late."""
        return self._handle if self.has_sent or self._registering else ""

    def open(self, connecting: Any) -> None:
        """Follow the Future or Deferred that connects the socket."""
        outcome = attempt(lambda: connecting)
        outcome.when_failed(lambda error: self.drop(str(error) or repr(error)))
        self.ended.when_done(lambda: outcome.is_done or connecting.cancel())

    def on_connected(self, protocol: Any) -> None:
        self._protocol = protocol
        if self.error:
            self._abort()

    def on_message(self, received: Any) -> None:
        self._silent_beats = 0
        if isinstance(received, message.Abort | message.Goodbye):
            self._farewell = failure(received.reason, received.message or "")
        elif isinstance(received, message.Welcome):
            self._handle = received.custom.get("x_handle", "")

    def on_joined(self, session: Any, details: Any) -> None:
        self._wamp, extra = session, details.authextra or {}
        if details.authmethod not in (None, "anonymous"):
            self.identity = details.authid, details.authrole
        if isinstance(extra.get("expires_in_s"), int | float):
            self.expires_in_s = extra["expires_in_s"]
        self.joined.settle(
            Session(details.session, details.authid, details.authrole, self._url, extra.get("x_cb_node"))
        )

    def on_closed(self, code: int | None, reason: str | None) -> None:
        self._protocol, self.was_too_large = None, code == _TOO_LARGE
        self.drop(reason or "The connection was closed.")

    def _beat(self) -> None:
        """Count intervals instead of reading a clock, so that a blocked program does not blame its node."""
        self._silent_beats += 1
        if self._silent_beats > _SILENT_BEATS_MAX:
            self.drop("The node does not answer.")
        else:
            self._stop_timer = later(self._heartbeat_s, self._beat)
            self.on_heartbeat()

    def drop(self, reason: str) -> None:
        """End the connection at once."""
        if not self.error:
            self._stop_timer()
            self._abort()
            self.end(Lost(f"{self._url}: {reason}"))

    def _abort(self) -> None:
        if self._protocol is not None:
            self._protocol._closeConnection(abort=True)  # `dropConnection` would log a warning

    def leave(self) -> None:
        """Say GOODBYE, and wait briefly for the answer."""
        self.is_leaving = True
        if self.error or self._wamp is None or self._farewell:
            self.drop("The client is closed.")
        else:
            self.ended.when_done(later(_GOODBYE_S, lambda: self.drop("The client is closed.")))
            self._wamp.leave()

    def _ask(self, send: Callable[[], Any], convert: Callable[[Any], Any] = lambda value: value) -> Outcome[Any]:
        """Send a request, and return its answer. The only errors are WampError and Lost."""
        answer: Outcome[Any] = Outcome()
        if not self.error:
            raw = attempt(send)
            raw.when_done(
                lambda: answer.settle(error=_error(raw.error)) if raw.error else answer.settle(convert(raw.value))
            )
        return self.guard(answer)

    def start_call(self, procedure: str, payload: Packed) -> tuple[Outcome[Any], Undo]:
        """Send a call. Return its answer, and a function that cancels it."""
        futures = []

        def send() -> Any:
            futures.append(self._wamp.call(procedure, payload))
            return futures[0]

        return self._ask(send, _result), lambda: futures and futures[0].cancel()

    def call(self, procedure: str, *args: Any) -> Outcome[Any]:
        return self.start_call(procedure, Packed(list(args), {}))[0]

    def position(self, topic: str | None = None, match: str = "exact") -> Outcome[dict[str, Any]]:
        """Ask for the position in ordered histories. With a topic, `ordered` says if one of them covers it.

        After a revoked subscription, the router refuses all such requests. Only a new session helps then.
        """

        def refused(error: BaseException) -> None:
            if isinstance(error, WampError) and error.uri == "wamp.error.no_such_subscription":
                self.drop("The router has revoked a subscription.")

        answer = self.call("wampha.history.position", *(() if topic is None else (topic, {"match": match})))
        answer.when_failed(refused)
        return answer

    def publish(self, topic: str, payload: Packed, options: dict[str, Any]) -> Outcome[int]:
        chosen = PublishOptions(acknowledge=True, exclude_me=False, **options)
        return self._ask(lambda: self._wamp.publish(topic, payload, options=chosen), lambda published: published.id)

    def subscribe(self, topic: str, match: str, handler: Callable[[Packed], None]) -> tuple[Outcome[int], Undo]:
        """Add a handler. Return the subscription's id, and a function that removes the handler."""
        shared = self._topics.setdefault((match, topic), _Topic())
        shared.handlers[handler] = None
        shared.unanswered += 1

        def keep_one(subscription: Any) -> Any:
            if shared.subscription is None:
                shared.subscription = subscription
            else:
                attempt(subscription.unsubscribe)  # sends nothing while another one stays
            return subscription.id

        def leave_if_unused() -> None:
            if not (shared.handlers or shared.unanswered) and self._topics.get((match, topic)) is shared:
                del self._topics[match, topic]
                if shared.subscription is not None:
                    self._ask(shared.subscription.unsubscribe)

        def answered() -> None:
            shared.unanswered -= 1
            leave_if_unused()

        def remove() -> None:
            shared.handlers.pop(handler, None)
            leave_if_unused()

        subscribed = self._ask(lambda: self._wamp.subscribe(shared.dispatch, topic, SubscribeOptions(match)), keep_one)
        subscribed.when_done(answered)
        return subscribed, remove

    def register(
        self, procedure: str, options: dict[str, Any], handler: Callable[[Call], Awaitable[Result | WampError]]
    ) -> tuple[Outcome[Any], Undo]:
        """Register a handler. Return the answer, and a function that unregisters."""
        registered: Outcome[Any] = Outcome()

        def send() -> None:
            endpoint = partial(self._answer, procedure, handler)
            self._registering += 1
            answer = self._ask(lambda: self._wamp.register(endpoint, procedure, RegisterOptions(**options)))
            answer.when_done(lambda: answered(answer))

        def answered(answer: Outcome[Any]) -> None:
            if not self.error:
                self._registering -= 1
            registered.settle(answer.value, answer.error)

        def remove() -> None:
            removal = self._removals[procedure] = Outcome()
            removal.when_done(lambda: self._removals.get(procedure) is removal and self._removals.pop(procedure))
            unregister = lambda: registered.value and registered.value.unregister()  # noqa: E731 - one expression
            registered.when_done(lambda: self._ask(unregister).when_done(removal.settle))

        if procedure in self._removals:
            self._removals[procedure].when_done(send)
        else:
            send()
        return registered, remove

    async def _answer(
        self, procedure: str, handler: Callable[[Call], Awaitable[Result | WampError]], call: Packed
    ) -> Packed:
        invocation = call.message
        outcome = await handler(
            Call(invocation.procedure or procedure, call.args, call.kwargs, invocation.caller_authid)
        )
        payload = Packed(list(outcome.args), dict(outcome.kwargs))
        if isinstance(outcome, WampError):
            raise ApplicationError(outcome.uri, payload)
        return payload


def _result(result: Packed) -> Any:
    if len(result.args) > 1 or result.kwargs:
        return Result(result.args, result.kwargs)
    return result.args[0] if result.args else None


def _error(error: BaseException) -> WampError:
    if error.args and type(payload := error.args[0]) is Packed:
        return WampError(payload.message.error, *payload.args, kwargs=payload.kwargs)
    uri = "wamp.error.invalid_uri" if isinstance(error, InvalidUriError) else "wamp.error.invalid_argument"
    return failure(uri, str(error) or "An option has an invalid value.")
