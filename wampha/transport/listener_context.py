"""What all connections of one listener share, and what they ask the core for."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Protocol

from wampha.auth.listener_methods import ListenerAuth
from wampha.clock import ReactorClock
from wampha.errors import ProtocolViolation
from wampha.limits import Limits
from wampha.logger import LogRateLimit
from wampha.metrics import Counters
from wampha.newcomers import Newcomers
from wampha.routing.ports import NO_AUDIT, Audit
from wampha.routing.sessions.ends import Ending
from wampha.routing.sessions.slow_policy import SlowPolicy
from wampha.transport.backpressure import Backpressure, LeaseGate, Reactor
from wampha.transport.browsers import BrowserCookies, Origins
from wampha.transport.frames import FrameGroups
from wampha.transport.slow_clients import SlowClients
from wampha.transport.timeouts import Deadlines
from wampha.transport.tls import FailedHandshakes
from wampha.transport.write_batching import WriteBatcher

if TYPE_CHECKING:
    from wampha.routing.sessions.session import Session
    from wampha.transport.deflate import Compression
    from wampha.transport.trusted_proxies import TrustedProxies


class ClientHandler(Protocol):
    """The core's side of a connection (`routing`)."""

    @property
    def session(self) -> Session | None: ...

    @property
    def established(self) -> bool:
        """Return True while a session is open."""

    def receive(self, message: Any) -> None:
        """Raises Later, and nothing else, if the message is to be handed in again when `Backpressure` says so."""

    def violated(self, violation: ProtocolViolation) -> None: ...

    def undelivered(self, error: Any) -> None: ...

    def lost(self, ending: Ending) -> None: ...

    def slow_policy(self) -> SlowPolicy: ...

    def slow_teller(self) -> Callable[[str, Mapping[str, Any]], None] | None: ...


class Ended(Protocol):
    """A connection that is gone."""

    transport: Any
    refusal: str | None


class Router(Protocol):
    """What connections ask the core for."""

    @property
    def needs_connection_details(self) -> bool:
        """Whether somebody is told of sessions' connections: an authorizer, or who asks in a realm like Crossbar's."""

    def connected(self, client: Any, listener_auth: ListenerAuth) -> ClientHandler: ...


class Service:
    """What all connections of one listener share."""

    def __init__(
        self,
        *,
        router: Router,
        listener_auth: ListenerAuth,
        lease_gate: LeaseGate,
        write_batcher: WriteBatcher,
        backpressure: Backpressure,
        slow: SlowClients,
        limits: Limits,
        counters: Counters,
        reactor: Reactor,
        newcomers: Newcomers | None = None,
        cookies: BrowserCookies | None = None,
        origins: Origins | None = None,
        audit: Audit = NO_AUDIT,
        groups: FrameGroups | None = None,
        proxies: TrustedProxies | None = None,
        compression: Compression | None = None,
        get_status: int = HTTPStatus.UPGRADE_REQUIRED,
        unnamed_subprotocol: str | None = None,
    ) -> None:
        """`cookies`: what browsers are given, if they are given any. `groups`: those of others, to share them.

        `origins`: which web pages may connect; without it those of the same host. `proxies`: who may say for whom it
        speaks. `compression`: what WebSocket messages are compressed with, if clients want that. `get_status`: what a
        GET is answered that asks for no WebSocket. `unnamed_subprotocol`: what a client speaks that names none; without
        it, it is refused.
        """
        self.unnamed_subprotocols: Final = () if unnamed_subprotocol is None else (unnamed_subprotocol,)
        self.get_status: Final = get_status
        self.compression: Final = compression
        self.origins: Final = origins or Origins()
        self.proxies: Final = proxies
        self.audit: Final = audit.record
        self.router: Final = router
        self.listener_auth: Final = listener_auth
        self.lease_gate: Final = lease_gate
        self.write_batcher: Final = write_batcher
        self.backpressure: Final = backpressure
        self.slow: Final = slow
        self.limits: Final = limits
        self.counters: Final = counters
        self.reactor: Final = reactor
        self.newcomers: Final = newcomers or Newcomers()
        self.cookies: Final = cookies
        self.groups: Final = groups or FrameGroups()
        self.deadlines: Final = Deadlines(reactor=reactor, limits=limits, lease_gate=lease_gate)
        self.clock: Final = ReactorClock(reactor)
        self.failed_handshakes: Final = FailedHandshakes(counters=counters, clock=self.clock)
        self.unexpected_proxies: Final = LogRateLimit(self.clock)
        self.unexpected_tls: Final = LogRateLimit(self.clock)
        self.gone: Callable[[Ended], None] = lambda _: None  # called after each connection that ended

    @property
    def exposes_requests(self) -> bool:
        """Whether somebody may be told of the HTTP requests by which clients have come."""
        return self.listener_auth.asks or self.router.needs_connection_details
