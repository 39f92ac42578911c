"""The settings and services that the resource of a path is built from."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final

from wampha.config.listeners import ListenerSettings
from wampha.config.paths import PathSettings
from wampha.config.schema import Settings
from wampha.extensions.interface import Host
from wampha.extensions.web.child.programs import Programs
from wampha.names.workers import node_of
from wampha.system.threads import Threads
from wampha.transport.listener_context import Service

if TYPE_CHECKING:
    from wampha.extensions.web.longpoll_sessions import LongPollSessions


class SharedByPaths:
    """The parts of a node that the paths of all listeners share."""

    def __init__(self, host: Host, settings: Settings) -> None:
        self._host: Final = host
        self.node: Final = node_of(settings.node.name)
        self.private_files: Final = host.private_files  # returns the files that no path may serve
        self.descriptors: Final = host.listeners.descriptors  # one for each open file and backend connection
        self.connection_limit: Final = host.listeners.connection_limit
        self.serializers: Final = host.listeners.serializers
        self.programs: Final = Programs(host.reactor, host.counters, settings.node.run_dir)
        self.thread_pools: Final[list[Threads]] = []

    @cached_property
    def longpoll_sessions(self) -> LongPollSessions:
        from wampha.extensions.web.longpoll_sessions import LongPollSessions  # noqa: PLC0415 - few nodes have some

        host = self._host
        return LongPollSessions(ledger=host.ledger, router=host.router, outbox=host.outbox, reactor=host.reactor)

    def new_thread_pool(self) -> Threads:
        """Create a separate thread pool, for work that may take minutes."""
        self.thread_pools.append(Threads(reactor=self._host.reactor, counters=self._host.counters))
        return self.thread_pools[-1]


@dataclass(frozen=True, slots=True)
class WebContext[AnyPath: PathSettings]:
    """The settings and services from which the resource of one configured path is built."""

    settings: AnyPath
    listener: ListenerSettings
    service: Service  # the listener's, or the path's if the path admits WAMP clients itself
    shared: SharedByPaths
