"""The session by which the HTTP requests of one path publish and call: it has a role and a realm, and no connection.

It joins like any client, so whatever holds for sessions holds for these requests: permissions, authorizers, limits,
a changed configuration, and the end of the node. It opens with the first request; when it has ended, the next one opens
another.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from autobahn.wamp import message as autobahn
from autobahn.wamp.role import RoleCallerFeatures, RolePublisherFeatures

from wampha.auth.anonymous import METHOD, Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.errors import Later
from wampha.messages.model import Abort, Call, Cancel, Error, Goodbye, Publish, Published, Result, Uncarried
from wampha.routing.access.unconnected import Unconnected
from wampha.routing.ports import Clock
from wampha.routing.sessions.ends import LOST

if TYPE_CHECKING:
    from wampha.transport.listener_context import ClientHandler, Router


class Unanswered(NamedTuple):
    """The router has said nothing: there is no session that could ask, or it has ended before the answer came."""

    sentence: str
    status: HTTPStatus = HTTPStatus.SERVICE_UNAVAILABLE  # to try again may help


Reply = Published | Result | Error | Unanswered
Told = Callable[[Reply], None]

_AGAIN_S: Final = 1.0
SUSPENDED: Final = Unanswered("This node does not serve at the moment.")
# What a caller may announce, such as progressive results, needs more than one answer; HTTP has one.
_ROLES: Final = {"caller": RoleCallerFeatures(), "publisher": RolePublisherFeatures()}


class BridgeSession(Unconnected):
    """`routing.ports.Client` of its own session."""

    def __init__(self, *, router: Router, realm: str, role: str, place: str, clock: Clock) -> None:
        """`place` is what stands where clients have their address."""
        self._router: Final = router
        self._realm: Final = realm
        self._place: Final = place
        self._clock: Final = clock
        self._listener_auth: Final = ListenerAuth({METHOD: Anonymous(role)})
        self._requests: Final = itertools.count(1)
        self._waiting: Final[dict[int, Told]] = {}  # request id -> whom to tell
        self._client_handler: ClientHandler | None = None
        self._refusal: Unanswered | None = None  # why there is none
        self.ended: Callable[[], None] = lambda: None  # called when a session is over

    def request(self) -> int:
        """The id of the next request."""
        return next(self._requests)

    def receive(self, message: Publish | Call | Uncarried, told: Told) -> None:
        """Hand in a message with such an id; `told` is called once, in a later turn or this one.

        Raises Later, with nothing done, if the message has to wait. Ask whether the node may serve before.
        """
        request = message.message.request if isinstance(message, Uncarried) else message.request
        client_handler = self._client_handler
        if client_handler is None or client_handler.session is None:
            client_handler = self._join()
        if client_handler is None:
            assert self._refusal is not None, "who did not get in was told why"
            told(self._refusal)
            return
        self._waiting[request] = told
        try:
            client_handler.receive(message)
        except BaseException:
            del self._waiting[request]
            raise

    def cancel(self, request: int) -> None:
        """Nobody waits for this call any more."""
        if self._waiting.pop(request, None) is not None:
            self._cancel(request)

    def _cancel(self, request: int) -> None:
        if self._client_handler is not None:
            try:
                self._client_handler.receive(Cancel(request, {"mode": "killnowait"}))
            except Later:
                self._clock.call_later(_AGAIN_S, self._cancel, request)

    def _join(self) -> ClientHandler | None:
        """Open a session; None if there can be none at present."""
        self._refusal = None
        client_handler = self._client_handler
        if client_handler is None:
            client_handler = self._client_handler = self._router.connected(self, self._listener_auth)
            client_handler.receive(autobahn.Hello(self._realm, _ROLES))
        if self._refusal is None and client_handler.session is None:
            # The lease has ended between two looks: the session opens when it is back.
            self._refusal = SUSPENDED
        return None if self._refusal else client_handler

    def _over(self, why: Unanswered) -> None:
        """The session has ended, or there will be none: nobody else answers what was asked."""
        client_handler, self._client_handler = self._client_handler, None
        if client_handler is not None:
            # In a later turn: the core is in the middle of saying this.
            self._clock.call_later(0, client_handler.lost, LOST)
        self._refusal = why
        waiting = list(self._waiting.values())
        self._waiting.clear()
        for told in waiting:
            told(why)
        self.ended()

    # ---- the client of the session

    def send(self, message: Any) -> None:
        """The router says something: an answer, or the end."""
        if isinstance(message, Published | Result | Error):
            told = self._waiting.pop(message.request, None)
            if told is not None:
                told(message)
        elif isinstance(message, Abort | Goodbye):
            sentence = str(message.details.get("message") or f"The session has ended: {message.reason}")
            refused = isinstance(message, Abort)
            self._over(Unanswered(sentence, HTTPStatus.INTERNAL_SERVER_ERROR) if refused else Unanswered(sentence))

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """It may come back later."""
        self._over(Unanswered(message) if message else SUSPENDED)

    def finish(self) -> None:
        """The session, or the attempt to get one, is over."""
        if self._client_handler is not None:
            self._over(Unanswered("The session has ended."))

    @property
    def kind(self) -> tuple[str, str]:
        """What stands in the session's details."""
        return ("http", "json")

    def describe(self) -> str:
        """What stands where clients have their address."""
        return self._place
