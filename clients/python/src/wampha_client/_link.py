"""A WAMP session at one node, and its requests."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, NamedTuple

from wampha_client._json import decode, encode, encode_payload
from wampha_client._meta import meta_of
from wampha_client._methods import Method
from wampha_client._route import Tunnel
from wampha_client._scope import Loop, Outcome, Scope, Undo
from wampha_client._socket import Socket
from wampha_client._values import UNAVAILABLE, Call, Session, WampError, failure, value_of, without_secrets

_HELLO = 1
_WELCOME = 2
_ABORT = 3
_CHALLENGE = 4
_AUTHENTICATE = 5
_GOODBYE = 6
_ERROR = 8
_PUBLISH = 16
_PUBLISHED = 17
_SUBSCRIBE = 32
_SUBSCRIBED = 33
_UNSUBSCRIBE = 34
_UNSUBSCRIBED = 35
_EVENT = 36
_CALL = 48
_CANCEL = 49
_RESULT = 50
_REGISTER = 64
_REGISTERED = 65
_UNREGISTER = 66
_UNREGISTERED = 67
_INVOCATION = 68
_INTERRUPT = 69
_YIELD = 70
_FEATURES: Final = {
    "caller": "call_canceling progressive_call_results",
    "callee": "call_canceling progressive_call_results caller_identification pattern_based_registration "
    "shared_registration registration_revocation x_job_run",
    "publisher": "publisher_exclusion subscriber_blackwhite_listing",
    "subscriber": "publisher_identification pattern_based_subscription subscription_revocation x_gap_notices "
    "x_resubscribes",
}
_ROLES: Final = {role: {"features": dict.fromkeys(names.split(), True)} for role, names in _FEATURES.items()}
_DENIALS: Final = ("wamp.error.not_authorized", "wamp.error.authorization_failed")
_DRAIN: Final = "wampha.session.drain"
_TOO_LARGE: Final = 1009  # a WebSocket close code
_SILENT_BEATS_MAX: Final = 3
_GOODBYE_S: Final = 1.0

RawEvent = dict[str, Any]  # in the format of `wampha.history.resume`
OnEvent = Callable[[RawEvent], None]


class Lost(Exception):
    """The error of requests whose connection has ended."""


class Undelivered(WampError):
    """The router's own refusal of a call that no callee has got."""


class Sent(NamedTuple):
    """A message that the client has sent."""

    size: int = 0  # bytes
    uri: str = ""
    request: int = 0  # 0 for an answer to a call


@dataclass
class _Topic:
    """The handlers that share a subscription, because a session has only one for each topic."""

    handlers: dict[OnEvent, Undo] = field(default_factory=dict)  # with an answered SUBSCRIBE -> its `on_revoked`
    users: int = 0  # these, and the unanswered SUBSCRIBE requests
    newest: OnEvent | None = None  # retained events follow its SUBSCRIBED
    id: int | None = None


class _Offer(NamedTuple):
    """A registration."""

    procedure: str
    handler: Callable[[Invocation], None]
    on_revoked: Undo = lambda: None


class JobName(NamedTuple):
    """The router's names for a job's call."""

    job: str  # the same in all attempts
    run: str  # the same in the calls of one attempt
    ticket: str


@dataclass(eq=False)
class Invocation:
    """A call that this client must answer. The link sends nothing for it after the connection's end."""

    link: Link
    id: int
    call: Call
    takes_parts: bool
    job: JobName | None
    interrupted: Outcome[None] = field(default_factory=Outcome)  # settled if the caller no longer waits
    has_timed_out: bool = False  # the reason for that

    @property
    def is_open(self) -> bool:
        """True while an answer can reach the router."""
        return self.link.is_open

    def flush(self) -> Outcome[None]:
        """Wait until the node has all earlier parts, or the connection ends."""
        flushed = Outcome[None]()
        self.link.ping().when_done(flushed.settle)
        return flushed

    def send_part(self, payload: str) -> None:
        self.link.send([_YIELD, self.id, {"progress": True}], payload, self.call.procedure)

    def finish(self, payload: str, error: str | None = None) -> None:
        self.link.invocations.pop(self.id, None)
        head = [_YIELD, self.id, {}] if error is None else [_ERROR, _INVOCATION, self.id, {}, error]
        self.link.send(head, payload, self.call.procedure)


class Link(Scope):
    """A connection to one node. Its end fails all its requests with `Lost`."""

    def __init__(self, loop: Loop, url: str, heartbeat_s: float, realm: str, method: Method) -> None:
        super().__init__(loop)
        self._asked: Final[dict[int, Outcome[Any]]] = {}  # request id -> its answer
        self._streams: Final[dict[int, Callable[[Any, int], None]]] = {}  # request id -> handler of its parts
        self._topics: Final[dict[tuple[str, str], _Topic]] = {}  # (match, topic) -> handlers
        self._subscriptions: Final[dict[int, _Topic]] = {}  # id -> handlers
        self._registrations: Final[dict[int, _Offer]] = {}  # by id
        self._removals: Final[dict[str, Outcome[Any]]] = {}  # procedure -> its unfinished UNREGISTER
        self.invocations: Final[dict[int, Invocation]] = {}  # the unanswered ones, by id
        self.claimed_runs: Final[dict[str, Outcome[None]]] = {}  # name of a run without a call -> its `interrupted`
        self.url: Final = url
        self._heartbeat_s: Final = heartbeat_s
        self._realm: Final = realm
        self._method: Final = method
        self._socket: Final = Socket(url, self)
        self.last_request = 0
        self._size = 0  # of the current message
        self._silent_beats = 1
        self._is_leaving = False
        self._farewell: WampError | None = None
        self._handle = ""  # from WELCOME; older routers send none
        self._is_callee = False  # it has sent a REGISTER
        self.largest = Sent()
        self.tunnel: Tunnel | None = None
        self.may_retry = False  # the node has refused the login because its authenticator crashed
        self.can_delay = False  # the node knows delayed jobs
        self.register_bytes_max: int | None = None  # a node before 0.12.0 does not announce it
        self.key_lifetime_s = 0.0  # of a finished job's expiring key; 0 if the node lets none expire
        self.has_sent = False  # a publication or a call of the application
        self.joined: Final[Outcome[Session]] = self.guard(Outcome())
        self.identity: object = None  # the publisher for which the router compares keys, if it lasts
        self.expires_in_s: float | None = None
        self.on_heartbeat: Callable[[], object] = lambda: None
        self.on_gap: Callable[[], object] = lambda: None
        self._stop_timer = loop.later(heartbeat_s, self._beat)

    @cached_property
    def reason(self) -> WampError:
        """The reason for the end: the router's own, or else `wamp.error.unavailable`."""
        return self._farewell or failure(UNAVAILABLE, str(self.error))

    @property
    def former(self) -> str:
        """The handle for the next HELLO. It is empty if this session can neither act late nor take calls."""
        return self._handle if self.has_sent or self._is_callee else ""

    @property
    def is_open(self) -> bool:
        """True while a message can still reach the session."""
        return self._socket.is_open and not self._is_leaving

    @property
    def was_too_large(self) -> bool:
        return self._socket.close_code == _TOO_LARGE

    # ---- the connection

    def open(self, tls: Any, tunnel: Tunnel | None) -> None:
        """Start to connect. Raises an error if that is impossible, as with wrong TLS options."""
        self.tunnel = tunnel
        try:
            attempt = self.loop.connect(self._socket, tls, tunnel)
        except Exception:
            self.drop("Cannot connect.")
            raise
        connecting = self.loop.attempt(lambda: attempt)
        connecting.when_failed(lambda error: self.drop(str(error) or repr(error)))
        self.ended.when_done(lambda: connecting.is_done or connecting.cancel())

    def on_open(self) -> None:
        self.send([_HELLO, self._realm, {"agent": "wampha-client (Python)", "roles": _ROLES, **self._method.hello}])

    def on_bytes(self) -> None:
        """Count any bytes as a sign of life, so that a message may take longer than the heartbeat allows."""
        self._silent_beats = 0

    def _beat(self) -> None:
        """Count intervals instead of reading a clock, so that a blocked program does not blame its node."""
        self._silent_beats += 1
        if self._silent_beats > _SILENT_BEATS_MAX:
            self.drop("The node does not answer.")
        else:
            self._stop_timer = self.loop.later(self._heartbeat_s, self._beat)
            self.on_heartbeat()

    def send(self, message: list[Any], payload: str = "", uri: str = "", request: int = 0) -> None:
        if not self._is_leaving:
            data = encode(message, payload)
            if len(data) > self.largest.size:
                self.largest = Sent(len(data), uri, request)
            self._socket.send(data)

    def drop(self, reason: str) -> None:
        """End the connection at once."""
        if not self.error:
            self._stop_timer()
            self._socket.abort()
            way = f" through the proxy {self.tunnel.host}" if self.tunnel else ""
            self.end(Lost(f"{without_secrets(self.url)}{way}: {reason}"))
            for answer in list(self._asked.values()):
                answer.settle(error=self.error)
            for invocation in list(self.invocations.values()):
                invocation.interrupted.settle()

    def leave(self, reason: str = "wamp.close.normal") -> None:
        """Say GOODBYE, and wait briefly for the connection's end."""
        if self.joined.value:
            self.send([_GOODBYE, {}, reason])
            self._is_leaving = True
            self.sleep(_GOODBYE_S).when_done(lambda: self.drop("The client has left."))
        else:
            self.drop("The client has left.")

    # ---- requests

    def _ask(self, kind: int, *fields: Any, payload: str = "") -> Outcome[Any]:
        """Send a request, and return its answer. The only errors are WampError and Lost."""
        answer: Outcome[Any] = Outcome()
        self.last_request += 1
        request = self.last_request
        self.send([kind, request, *fields], payload, fields[-1], request)
        self._asked[request] = answer
        answer.when_done(lambda: self._asked.pop(request))
        if self.error:
            answer.settle(error=self.error)
        return answer

    def start_call(
        self,
        uri: str,
        payload: str,
        on_part: Callable[[Any, int], None] | None = None,
        meta: Mapping[str, Any] | None = None,
    ) -> Outcome[Any]:
        """Send a call. Canceling its answer cancels it at the router; keywords become options of CANCEL."""
        options: dict[str, Any] = {"receive_progress": True} if on_part else {}
        if meta:
            options.update(meta)
        answer = self._ask(_CALL, options, uri, payload=payload)
        request = self.last_request
        if on_part:
            self._streams[request] = on_part
            answer.when_done(lambda: self._streams.pop(request))

        def cancel(**options: str) -> None:
            self.send([_CANCEL, request, {"mode": "killnowait", **options}])
            answer.settle()

        answer.cancel = cancel
        return answer

    def call(self, procedure: str, *args: Any) -> Outcome[Any]:
        return self.start_call(procedure, encode_payload(args, {}))

    def position(self, topic: str | None = None, match: str = "exact") -> Outcome[dict[str, Any]]:
        """Ask for the position in ordered histories. With a topic, `ordered` says if one of them covers it.

        After a revoked subscription, a node before 0.10.0 refuses all such requests. Only a new session helps then.
        """

        def refused(error: BaseException) -> None:
            if isinstance(error, WampError) and error.uri == "wamp.error.no_such_subscription":
                self.drop("The router has revoked a subscription.")

        answer = self.call("wampha.history.position", *(() if topic is None else (topic, {"match": match})))
        answer.when_failed(refused)
        return answer

    def ping(self) -> Outcome[Any]:
        """Make a round trip. With a topic, the call succeeds even in a realm without ordered histories."""
        return self.position("wampha.heartbeat")

    def publish(self, topic: str, payload: str, options: dict[str, Any]) -> Outcome[int]:
        return self._ask(_PUBLISH, {"acknowledge": True, **options}, topic, payload=payload)

    def subscribe(
        self, topic: str, options: dict[str, Any], handler: OnEvent, on_revoked: Undo
    ) -> tuple[Outcome[int], Undo]:
        """Add a handler. Return the subscription's id, and a function that removes the handler."""
        key = options["match"], topic
        shared = self._topics.setdefault(key, _Topic())
        shared.users += 1
        subscribed = self._ask(_SUBSCRIBE, options, topic)

        def add() -> None:
            if subscribed.error is None:
                shared.id = subscribed.value
                shared.newest = handler
                shared.handlers[handler] = on_revoked
                self._subscriptions[subscribed.value] = shared

        def remove() -> None:
            shared.handlers.pop(handler, None)
            shared.users -= 1
            if not shared.users:
                del self._topics[key]
                if self._subscriptions.pop(shared.id or 0, None):
                    self._ask(_UNSUBSCRIBE, shared.id)

        subscribed.when_done(add)
        return subscribed, lambda: subscribed.when_done(remove)

    def register(
        self, procedure: str, options: dict[str, Any], handler: Callable[[Invocation], None], on_revoked: Undo
    ) -> tuple[Outcome[int], Undo]:
        """Register a handler. Return the registration's id, and a function that unregisters."""
        registered: Outcome[int] = Outcome()

        def send() -> None:
            self._is_callee = True
            answer = self._ask(_REGISTER, options, procedure)
            answer.when_done(lambda: answered(answer))

        def answered(answer: Outcome[int]) -> None:
            if answer.error is None:
                self._registrations[answer.value] = _Offer(procedure, handler, on_revoked)
            registered.settle(answer.value, answer.error)

        def unregister(removal: Outcome[None]) -> None:
            removal.when_done(lambda: self._removals.get(procedure) is removal and self._removals.pop(procedure))
            answer = registered if registered.error else self._ask(_UNREGISTER, registered.value)
            answer.when_done(lambda: self._registrations.pop(registered.value, None))
            answer.when_done(removal.settle)

        def remove() -> None:
            removal = self._removals[procedure] = Outcome()
            registered.when_done(lambda: unregister(removal))

        if procedure in self._removals:
            self._removals[procedure].when_done(send)
        else:
            send()
        return registered, remove

    async def drain(self, removers: list[Undo], timeout_s: float, handlers: Outcome[None]) -> None:
        """Wait until no further call can arrive. If the node cannot drain a session, unregister with `removers`.

        The session is busy until `handlers` is settled, because the node cannot see a handler whose caller has left.
        """
        if not self._is_callee:
            return
        is_busy = not handlers.is_done
        finite_s = float(min(timeout_s, sys.maxsize))  # JSON has no infinity
        drained = self.start_call(_DRAIN, encode_payload((), {"timeout_s": finite_s, "busy": is_busy}))
        if is_busy:
            handlers.when_done(lambda: None if drained.is_done else self.call(_DRAIN))
        try:
            await drained
        except WampError:
            for remove in removers:
                remove()
            for removal in list(self._removals.values()):
                await removal

    # ---- the router's messages

    def on_message(self, data: bytes) -> None:
        if self.error:
            return
        self._size = len(data)
        try:
            kind, *fields = decode(data)
            _HANDLERS[kind](self, *fields)
        except Exception as error:
            if not self.joined.is_done and isinstance(error, ValueError | ImportError):
                self._farewell = failure("wamp.error.authentication_failed", str(error))
            self.drop(f"Cannot handle a message of the node: {error!r}")

    def _on_challenge(self, name: str, challenge: dict[str, Any]) -> None:
        if name != self._method.name:
            raise ValueError(f"The router asks for the login method {name}, which the client has not offered.")
        self.send([_AUTHENTICATE, self._method.answer(challenge), {}])

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self._method.check(details)
        authid = details["authid"]
        role = details["authrole"]
        extra = details.get("authextra") or {}
        self._handle = details.get("x_handle", "")
        self.register_bytes_max = details.get("x_register_bytes_max")
        self.key_lifetime_s = details.get("x_key_lifetime_s", 0.0)
        self.can_delay = "x_job_delay" in details.get("roles", {}).get("broker", {}).get("features", {})
        if details.get("authmethod", "anonymous") != "anonymous":
            self.identity = authid, role, details["authmethod"]
        if isinstance(extra.get("expires_in_s"), int | float):
            self.expires_in_s = extra["expires_in_s"]
        self.joined.settle(Session(session, authid, role, self.url, extra.get("x_cb_node")))

    def _on_abort(self, details: dict[str, Any], reason: str, *_: Any) -> None:
        self._farewell = failure(reason, details.get("message", ""))
        self.may_retry = details.get("x_may_retry") is True
        self._socket.close()

    def _on_goodbye(self, details: dict[str, Any], reason: str) -> None:
        self.leave("wamp.close.goodbye_and_out")
        self._on_abort(details, reason)

    def _on_answer(self, request: int, value: Any = None) -> None:
        if answer := self._asked.get(request):
            answer.settle(value)

    def _on_unsubscribed(self, request: int, details: Any = None) -> None:
        if request:
            self._on_answer(request)
        elif shared := self._subscriptions.pop(details["subscription"], None):
            revoked = shared.handlers
            shared.handlers = {}
            for on_revoked in revoked.values():
                on_revoked()

    def _on_unregistered(self, request: int, details: Any = None) -> None:
        if request:
            self._on_answer(request)
        elif details["reason"] in _DENIALS and (offer := self._registrations.get(details["registration"])):
            offer.on_revoked()  # for other reasons, as after its replacement, a callee stays away

    def _on_error(self, _kind: int, request: int, details: dict[str, Any], uri: str, *payload: Any) -> None:
        if answer := self._asked.get(request):
            args, kwargs = _unpack(*payload)
            answer.settle(error=(Undelivered if details.get("x_undelivered") else WampError)(uri, *args, kwargs=kwargs))

    def _on_result(self, request: int, details: dict[str, Any], *payload: Any) -> None:
        value = value_of(*_unpack(*payload))
        if not details.get("progress"):
            self._on_answer(request, value)
        elif on_part := self._streams.get(request):
            on_part(value, self._size)

    def _on_event(self, subscription: int, publication: int, details: dict[str, Any], *payload: Any) -> None:
        if details.get("x_gap") and not subscription:
            self.on_gap()
        elif shared := self._subscriptions.get(subscription):
            args, kwargs = _unpack(*payload)
            event = {"publication": publication, "topic": details.get("topic"), "details": details}
            for handler in list(shared.handlers):
                if handler is shared.newest or "retained" not in details:
                    handler({**event, "args": args, "kwargs": kwargs})

    def _on_invocation(self, request: int, registration: int, details: dict[str, Any], *payload: Any) -> None:
        procedure, handler, _ = self._registrations.get(registration) or _Offer("", _decline)
        caller = details.get("caller_authid"), details.get("caller_authrole")
        call = Call(details.get("procedure", procedure), *_unpack(*payload), *caller, meta_of(details))
        job = JobName(*details["x_job"]) if "x_job" in details else None
        self.invocations[request] = Invocation(self, request, call, bool(details.get("receive_progress")), job)
        handler(self.invocations[request])

    def _on_interrupt(self, request: int, options: dict[str, Any]) -> None:
        if invocation := self.invocations.get(request):
            invocation.has_timed_out = options.get("reason") == "wamp.error.timeout"
            invocation.interrupted.settle()
        elif interrupted := self.claimed_runs.pop(options.get("x_job_run", ""), None):
            interrupted.settle()


_HANDLERS: Final[dict[int, Callable[..., None]]] = {
    _WELCOME: Link._on_welcome,
    _ABORT: Link._on_abort,
    _CHALLENGE: Link._on_challenge,
    _GOODBYE: Link._on_goodbye,
    _ERROR: Link._on_error,
    **dict.fromkeys((_PUBLISHED, _SUBSCRIBED, _REGISTERED), Link._on_answer),
    _UNSUBSCRIBED: Link._on_unsubscribed,
    _UNREGISTERED: Link._on_unregistered,
    _EVENT: Link._on_event,
    _RESULT: Link._on_result,
    _INVOCATION: Link._on_invocation,
    _INTERRUPT: Link._on_interrupt,
}


def _unpack(args: list[Any] | None = None, kwargs: dict[str, Any] | None = None) -> tuple[list[Any], dict[str, Any]]:
    return args or [], kwargs or {}


def _decline(invocation: Invocation) -> None:
    invocation.finish("", "wamp.error.no_such_procedure")
