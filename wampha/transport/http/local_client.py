"""A WAMP client inside the node, which acts for HTTP requests. It has a realm and an identity, but no connection.

It joins like any client, so permissions, authorizers, limits, reloads and shutdown apply to it as usual.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, ClassVar, Final, NamedTuple

from autobahn.wamp.message import Hello
from autobahn.wamp.role import RoleCallerFeatures, RolePublisherFeatures

from wampha.auth.listener_methods import ListenerAuth
from wampha.base.clock import Clock
from wampha.errors import RetryLater
from wampha.messages.model import Abort, Cancel, Error, Goodbye, InvalidPayload, Published, Result, Subscribed
from wampha.names.peer import ClientAddress
from wampha.routing.sessions.end_reasons import Ending, EndReason
from wampha.routing.sessions.unconnected import Unconnected
from wampha.transport.listener_context import ClientHandler, Router

_RETRY_S: Final = 1.0


class NoReply(NamedTuple):
    """The error for a request that the router did not answer: no session, a session that ended, or a timeout."""

    message: str
    status: HTTPStatus = HTTPStatus.SERVICE_UNAVAILABLE  # a retry may succeed


Reply = Published | Subscribed | Result | Error | NoReply
OnReply = Callable[[Reply], None]


class LocalClient(Unconnected):
    """Sends requests and matches their replies. The first request opens a session, as does the next after its end."""

    # Progressive results and similar features are not announced: they need several replies, and HTTP has one.
    ROLES: ClassVar[Mapping[str, Any]] = {"caller": RoleCallerFeatures(), "publisher": RolePublisherFeatures()}
    SUSPENDED = NoReply("This node is not serving clients right now. Try again later.")
    CLOSED = NoReply("The session has ended.")
    ABORT_STATUS = HTTPStatus.INTERNAL_SERVER_ERROR
    GOODBYE_STATUS = HTTPStatus.SERVICE_UNAVAILABLE

    def __init__(self, *, router: Router, clock: Clock, realm: str, login: ListenerAuth, peer: ClientAddress) -> None:
        self._pending: Final[dict[int, OnReply]] = {}  # by request id
        self._router: Final = router
        self._clock: Final = clock
        self._realm: Final = realm
        self._login: Final = login
        self._handler: ClientHandler | None = None
        self.peer = peer
        self.ended: NoReply | None = None  # why the last session has ended, until the next one opens
        self.on_ended: Callable[[], None] = lambda: None

    def join(self) -> bool:
        """Open a session if there is none, and return True if it is open. The node must have a lease."""
        if self._handler is None:
            self.ended = None
            self._handler = self._router.connected(self, self._login)
            self._handler.receive(Hello(self._realm, self.ROLES))
        return self._handler is not None and self._handler.session is not None

    def request(self, message: Any, on_reply: OnReply) -> None:
        """Pass a WAMP request to the router. `on_reply` is called once, now or later.

        The caller must first check that the node has a lease. Raises RetryLater, without any effect, if the message
        must wait.
        """
        if not self.join() or self._handler is None:
            # Without a reason, the lease expired after the caller checked it. The session opens when the lease returns.
            on_reply(self.ended or self.SUSPENDED)
            return
        request = message.message.request if isinstance(message, InvalidPayload) else message.request
        self._pending[request] = on_reply
        try:
            self._handler.receive(message)
        except BaseException:
            del self._pending[request]
            raise

    def cancel(self, request: int) -> None:
        """Drop the reply to a pending request, and send CANCEL (`killnowait`) for it."""
        if self._pending.pop(request, None) is not None:
            self._cancel(request)

    def _cancel(self, request: int) -> None:
        if self._handler is not None:
            try:
                self._handler.receive(Cancel(request, {"mode": "killnowait"}))
            except RetryLater:
                self._clock.call_later(_RETRY_S, self._cancel, request)

    def close(self, reason: NoReply) -> None:
        """End the session, or the attempt to open one. All pending requests get `reason` as their reply."""
        if self.ended is not None:
            return
        self.ended, handler, self._handler = reason, self._handler, None
        if handler is not None:  # deferred, because the router may be calling this method right now
            self._clock.call_later(0, handler.lost, Ending(EndReason.LEFT))
        callbacks = list(self._pending.values())
        self._pending.clear()
        for on_reply in callbacks:
            on_reply(reason)
        self.on_ended()

    # ---- called by the router

    def send(self, message: Any) -> None:
        """Pass the router's reply to the callback of its request. On ABORT or GOODBYE, end the session."""
        if isinstance(message, Published | Subscribed | Result | Error):
            if on_reply := self._pending.pop(message.request, None):
                on_reply(message)
        elif isinstance(message, Abort | Goodbye):
            text = str(message.details.get("message") or f"The session has ended: {message.reason}")
            self.close(NoReply(text, self.ABORT_STATUS if isinstance(message, Abort) else self.GOODBYE_STATUS))

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """End the session. Pending requests get 503, so that their clients retry."""
        self.close(NoReply(message) if message else self.SUSPENDED)

    def finish(self) -> None:
        self.close(self.CLOSED)
