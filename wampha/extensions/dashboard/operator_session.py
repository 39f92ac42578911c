"""The WAMP session in which an operator watches events, publishes or calls, with the operator's name and role."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, ClassVar, Final

from autobahn.wamp.role import RoleSubscriberFeatures

from wampha.admin.http.lifetime import Lifetime
from wampha.admin.http.server import HttpRequest
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant
from wampha.errors import RetryLater
from wampha.extensions.interface import Host
from wampha.messages.model import SubscriptionRevoked
from wampha.names.peer import ClientAddress
from wampha.transport.http.local_client import LocalClient, NoReply, OnReply, Reply

TIMEOUT_S: Final = 8.0  # for a reply; the dashboard waits for 10 s
_RETRY_S: Final = 0.05  # while a message waits for the lease, an authorizer or a slow node
_TIMED_OUT: Final = NoReply(
    f"No reply within {TIMEOUT_S:g} s. The request may still have taken effect.", HTTPStatus.GATEWAY_TIMEOUT
)
_LOGGED_OUT: Final = NoReply("The login that started this session has ended.", HTTPStatus.GONE)
_SUBSCRIBER: Final = RoleSubscriberFeatures(pattern_based_subscription=True, subscription_revocation=True)


class OperatorSession(LocalClient):
    """An operator's WAMP client inside the node. It joins only once, and ends with the operator's login."""

    ROLES: ClassVar[Mapping[str, Any]] = {**LocalClient.ROLES, "subscriber": _SUBSCRIBER}
    SUSPENDED = NoReply("This node cannot serve clients at the moment. Use another node's dashboard.")
    CLOSED = LocalClient.CLOSED._replace(status=HTTPStatus.GONE)
    ABORT_STATUS = GOODBYE_STATUS = HTTPStatus.FORBIDDEN

    def __init__(self, host: Host, request: HttpRequest) -> None:
        """Prepare a session for the operator who sent `request`, in the realm that its parameter `realm` names."""
        operator = request.operator
        realm = request.query["realm"]
        assert operator is not None and operator.role is not None, "the route has checked this"
        login = FixedLogin(realm, Grant(operator.name, operator.role, "ticket", "dashboard", verified=True))
        peer = ClientAddress(request.peer.endpoint, request.peer.host, "dashboard", "json")
        super().__init__(router=host.router, clock=host.clock, realm=realm, login=login, peer=peer)
        self.operator: Final = operator
        self._host: Final = host
        lifetime = request.login or Lifetime()
        on_logout = partial(self.close, _LOGGED_OUT)
        self.on_ended = partial(lifetime.forget, on_logout)
        lifetime.observe(on_logout)

    def ask(self, message: Any, on_reply: OnReply) -> None:
        """Send the WAMP request `message` to the router, and call `on_reply` once, in a later event-loop iteration.

        The session ends if this node has no lease, or after `TIMEOUT_S` without a reply.
        """
        timer = self._clock.call_later(TIMEOUT_S, self.close, _TIMED_OUT)

        def reply_later(reply: Reply) -> None:
            timer.cancel()
            self._clock.call_later(0, on_reply, reply)

        if not self._host.ledger.serving():
            self.close(self.SUSPENDED)
        self._try(message, reply_later)

    def _try(self, message: Any, on_reply: OnReply) -> None:
        # Without a lease, the tables may be outdated, so the request must wait (rule 1).
        if self.ended is None and self._host.ledger.serving() and self.join():
            with contextlib.suppress(RetryLater):
                self.request(message, on_reply)
                return
        if self.ended is None:
            self._clock.call_later(_RETRY_S, self._try, message, on_reply)
        else:
            on_reply(self.ended)

    def send(self, message: Any) -> None:
        if isinstance(message, SubscriptionRevoked):
            self.close(NoReply("Your role may no longer subscribe to this topic.", HTTPStatus.FORBIDDEN))
        else:
            super().send(message)
