"""The unanswered calls and publications."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from wampha_client._host import Host
from wampha_client._link import Link, Undo
from wampha_client._scope import Outcome, later
from wampha_client._values import CANCELED, UNAVAILABLE, WampError, failure
from wampha_client._wamp import decode, encode

_REQUESTS_MAX: Final = 10_000
_BYTES_MAX: Final = 64 << 20
_REPEAT_PAUSE_S: Final = 0.5
# With these errors, the router or the callee declines a call.
_DECLINED: Final = (
    "wamp.error.no_such_procedure",
    "wamp.error.not_authorized",
    "wamp.error.authorization_failed",
    "wamp.error.invalid_uri",
    "wamp.error.no_available_callee",
    "crossbar.error.max_concurrency_reached",
)


@dataclass(eq=False)
class Request:
    """A call or a publication."""

    uri: str
    payload: bytes  # serialized, so that a repeat has the original values
    publish_options: dict[str, Any] | None = None  # a call has none
    repeatable: bool = False
    outcome: Outcome[Any] = field(default_factory=Outcome)
    sent_on: Link | None = None  # set while it awaits an answer
    cancel: Undo | None = None
    may_have_run: bool = False  # in an earlier attempt
    publisher: object = None  # the identity of that attempt

    @classmethod
    def call(cls, procedure: str, args: Any, kwargs: Mapping[str, Any] | None, *, repeatable: bool) -> Request:
        return cls(procedure, encode(args, kwargs or {}), repeatable=repeatable)

    @classmethod
    def publication(
        cls, topic: str, args: Any, kwargs: Mapping[str, Any] | None, *, retain: bool, key: str | None
    ) -> Request:
        if not isinstance(key, str | None):
            raise TypeError("`key` must be a string.")
        options = {"transaction_hash": key or secrets.token_hex(16), "retain": bool(retain) or None}
        return cls(topic, encode(args, kwargs or {}), options)

    def fail(self, error: WampError, *, may_have_run: bool) -> None:
        may_have_run = may_have_run or self.may_have_run
        self.outcome.settle(error=WampError(error.uri, *error.args, kwargs=error.kwargs, may_have_run=may_have_run))

    def abandon(self, error: WampError) -> None:
        """Fail it, and cancel it at the router if it is a running call."""
        was_sent = self.sent_on is not None and not self.outcome.is_done
        self.fail(error, may_have_run=was_sent)
        if was_sent and self.cancel is not None:
            self.cancel()

    def give_up(self) -> None:
        doubt = "The event may have been published" if self.publish_options else "The call may have run"
        error = WampError(CANCELED, f"The connection was lost. {doubt}.", kwargs={"outcome": "unknown"})
        self.fail(error, may_have_run=True)


class Requests:
    """A queue whose requests are sent in order, also after a reconnect."""

    def __init__(self, host: Host) -> None:
        self._pending: Final[dict[Request, None]] = {}  # oldest first
        self._host: Final = host
        self._bytes = 0
        self._link: Link | None = None
        self._closed: WampError | None = None

    def add(self, request: Request, timeout_s: float | None) -> Any:
        """Return a Future or Deferred for the answer."""
        if not isinstance(request.uri, str):
            raise TypeError("The URI must be a string.")
        if timeout_s is not None and not timeout_s > 0:
            raise ValueError("`timeout_s` must be a positive number.")
        if self._closed:
            request.abandon(self._closed)
        elif len(self._pending) >= _REQUESTS_MAX or self._bytes + len(request.payload) > _BYTES_MAX:
            message = "Too many requests, or too large ones, are unanswered. Wait for answers."
            request.abandon(failure("wampha.error.queue_full", message))
        else:
            self._queue(request, timeout_s or self._host.timeout_s)
        return request.outcome.as_future(lambda: request.abandon(failure(CANCELED, "The request was canceled.")))

    def _queue(self, request: Request, timeout_s: float) -> None:
        stop_timer = later(timeout_s, lambda: request.abandon(self._host.timed_out(f"The request for {request.uri}")))

        def remove() -> None:
            stop_timer()
            del self._pending[request]
            self._bytes -= len(request.payload)

        self._pending[request] = None
        self._bytes += len(request.payload)
        request.outcome.when_done(remove)
        if self._link is not None:
            self._send(request, self._link)

    def joined(self, link: Link) -> None:
        """Send the queue on a new connection. Repeat a publication only if the router will recognize its key."""
        doubtful = [request for request in self._pending if request.publish_options and request.may_have_run]
        answers = {topic: link.position(topic) for topic in {request.uri for request in doubtful}}
        unanswered = len(answers) + 1

        def proceed() -> None:
            nonlocal unanswered
            unanswered -= 1
            if unanswered or link.error:
                return
            for request in doubtful:
                if not (answers[request.uri].value or {}).get("ordered") or request.publisher != link.identity:
                    request.give_up()
            self._link = link
            for request in list(self._pending):
                self._send(request, link)

        for answer in answers.values():
            answer.when_done(proceed)
        proceed()

    def lost(self, link: Link) -> None:
        """Fail the requests that were sent on this connection and cannot be repeated."""
        self._link = None
        sent = [request for request in self._pending if request.sent_on is link]
        if link.was_too_large and sent:  # a repeat would end the next connection too
            largest = max(sent, key=lambda request: len(request.payload))
            message = (
                f"The node closed the connection because a message was too large, probably that for {largest.uri}."
            )
            largest.fail(WampError("wamp.error.payload_size_exceeded", message), may_have_run=True)
        for request in sent:
            request.sent_on, request.may_have_run, request.publisher = None, True, link.identity
            if not (link.identity if request.publish_options else request.repeatable):
                request.give_up()

    def close(self, error: WampError) -> None:
        """Refuse new requests."""
        self._closed = error

    def fail_all(self) -> None:
        assert self._closed is not None
        for request in list(self._pending):
            request.fail(self._closed, may_have_run=request.sent_on is not None)

    def _send(self, request: Request, link: Link) -> None:
        if link.error or self._closed or request.outcome.is_done:
            return
        request.sent_on, link.has_sent = link, True
        if request.publish_options:
            answer: Outcome[Any] = link.publish(request.uri, decode(request.payload), request.publish_options)
        else:
            answer, request.cancel = link.start_call(request.uri, decode(request.payload))

        def answered() -> None:
            if answer.error is None:
                request.outcome.settle(answer.value)
            elif isinstance(answer.error, WampError):
                self._refused(request, link, answer.error)

        answer.when_done(answered)

    def _refused(self, request: Request, link: Link, error: WampError) -> None:
        is_unavailable = error.uri == UNAVAILABLE
        # The router's own procedures, and its store, are also unavailable when they cannot learn the outcome.
        if request.publish_options:
            declined = not is_unavailable
        else:
            declined = error.uri in _DECLINED or (is_unavailable and not request.uri.startswith(("wamp.", "wampha.")))
        request.sent_on = None
        request.may_have_run |= error.may_have_run and not declined
        is_unknown = error.uri == CANCELED and error.kwargs.get("outcome") == "unknown"
        if request.repeatable and (is_unavailable or is_unknown):
            link.sleep(_REPEAT_PAUSE_S).when_done(lambda: self._send(request, link))
        else:
            request.fail(error, may_have_run=False)
