"""What the resource of a path is made from."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from wampha.config.private_files import PrivateFiles
from wampha.config.schema import ListenerSettings
from wampha.limits import Limits
from wampha.metrics import Counters
from wampha.routing.ports import Audit, Workers
from wampha.routing.router import Router
from wampha.transport.backpressure import LeaseGate, Reactor
from wampha.transport.connection_limits import ConnectionLimit
from wampha.transport.frames import Serializer
from wampha.transport.listener_context import Service

if TYPE_CHECKING:
    from wampha.web.child.programs import Programs
    from wampha.web.longpoll_sessions import LongPollSessions


class Descriptors(Protocol):
    """Those of the process that clients may use."""

    def take(self) -> bool:
        """One for a file or connection beside the client's own; False if there is no room."""

    def give_back(self) -> None:
        """It is closed."""

    def lend(self) -> None:
        """One more session is counted as a connection, and is none."""

    def take_back(self) -> None:
        """It has ended."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WebContext:
    """Given to each function of `resources.MAKERS`."""

    settings: Any  # the section of the path: a `config.paths.PathSettings`
    listener: ListenerSettings
    node: str  # its name
    limits: Limits  # of the listener's clients; read whenever they are needed, they may change
    router: Router  # publishes and calls
    lease_gate: LeaseGate  # whether this node may serve WAMP now
    descriptors: Descriptors
    private_files: Callable[[], PrivateFiles]  # never served; a reload may add some
    counters: Counters
    audit: Audit
    reactor: Reactor
    service: Service  # what all clients of the listener share, or of the path if it lets in its own
    connection_limit: ConnectionLimit  # of the node
    serializers: Sequence[Serializer]
    programs: Callable[[], Programs]  # of the node, behind its paths
    longpoll_sessions: Callable[[], LongPollSessions]  # of the cluster
    workers: Callable[[], Workers]  # threads of its own, for what may take minutes
