"""The listeners of the configuration, wired: what each has of its own, and what all of them share."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from twisted.internet import defer

from wampha.auth.listener_methods import ListenerAuth
from wampha.clock import ReactorClock
from wampha.config.authentication import Auth
from wampha.config.private_files import PrivateFiles
from wampha.config.schema import ListenerSettings
from wampha.limits import Limits
from wampha.logger import Logger
from wampha.messages.serializers import serializers
from wampha.metrics import Counters
from wampha.names.workers import node_of
from wampha.node.entries import Entries, Entry
from wampha.routing.ports import Audit, Ledger
from wampha.routing.router import Router
from wampha.threads import Threads, stop_all
from wampha.transport.backpressure import LeaseGate
from wampha.transport.browsers import BrowserCookies
from wampha.transport.connection_limits import ConnectionLimit, DescriptorReserve, descriptors
from wampha.transport.delivery import Delivery
from wampha.transport.frames import FrameGroups
from wampha.transport.listener import Listener, WebServer
from wampha.transport.listener_context import Service
from wampha.transport.listeners import Listeners
from wampha.transport.slow_clients import SlowClients
from wampha.twisted_internals import NewConnections

if TYPE_CHECKING:
    from wampha.transport.deflate import Compression
    from wampha.transport.trusted_proxies import TrustedProxies
    from wampha.web.child.programs import Programs
    from wampha.web.longpoll_sessions import LongPollSessions


class ClientListeners:
    """Of one node."""

    _log = Logger(namespace="wampha.node")

    def __init__(
        self,
        *,
        name: str,
        listeners: Sequence[ListenerSettings],
        entries: Entries,
        router: Router,
        ledger: Ledger,
        lease_gate: LeaseGate,
        delivery: Delivery,
        linked: Callable[[], bool],
        draw: Callable[[int], bytes],
        limits: Limits,
        counters: Counters,
        audit: Audit,
        reactor: Any,
        new_connections: NewConnections,
        opened: Callable[[], None] = lambda: None,
        private_files: Callable[[], PrivateFiles] = PrivateFiles,
        run_dir: str | None = None,
    ) -> None:
        """`name` is the node's, `linked` is asked before clients are let in (`Listeners`), `draw` gives random bytes.

        `opened` is called whenever clients can connect; `private_files` are never served.
        `run_dir` is the folder of the node's own files.
        Raises CertificateError for a listener whose certificate cannot be used.
        """
        self._name: Final = name
        self.linked: Final = linked
        self._opened: Final = opened
        self._listeners: Final = listeners
        self._slow: Final = SlowClients(limits=limits, counters=counters, reactor=reactor)
        self._descriptors: Final = DescriptorReserve(descriptors=descriptors(), limits=limits, counters=counters)
        self.connection_limit: Final = ConnectionLimit(limits=limits, counters=counters, audit=audit)
        self._serializers: Final = serializers(limits, counters)
        self._router: Final = router
        self._private_files: Final = private_files
        self._run_dir: Final = run_dir
        self._draw: Final = draw
        self._reactor: Final = reactor
        self._counters: Final = counters
        self._programs: Programs | None = None  # behind the paths of all listeners
        self._ledger: Final = ledger
        self._behind: Final = delivery.behind
        self._longpoll_sessions: LongPollSessions | None = None  # likewise
        self._threads: Final[list[Threads]] = []  # those of paths that have some
        self._compression: Compression | None = None  # of all listeners
        self._service: Final = partial(
            Service,
            router=router,
            lease_gate=lease_gate,
            write_batcher=delivery.write_batcher,
            backpressure=delivery.backpressure,
            slow=self._slow,
            audit=audit,
            counters=counters,
            reactor=reactor,
            new_connections=new_connections,
            groups=FrameGroups(),
        )
        ports = []
        for listener in listeners:
            proxies = self._trusted_proxies(listener)
            entries.proxies.append(proxies)
            services = self._services(listener, entries.add(listener, limits), proxies)
            own = services.pop(None)
            port = Listener(
                endpoint_string=listener.endpoint,
                protocols=listener.protocols if listener.lets_in else (),
                service=own,
                descriptors=self._descriptors,
                connection_limit=self.connection_limit,
                serializers=self._serializers,
                certificates=entries.certificates(listener),
                web=self._web(listener, own, services) if listener.paths else None,
            )
            ports.append(port)

        def private(endpoint: str, listener_auth: ListenerAuth) -> Listener:
            """A port of the node's own, which is not one of `listeners`; clients leave it its places."""
            return Listener(
                endpoint_string=endpoint,
                protocols=("websocket", "rawsocket"),
                service=self._service(listener_auth=listener_auth, limits=limits),
                descriptors=DescriptorReserve(descriptors=descriptors(), limits=limits, counters=counters),
                connection_limit=ConnectionLimit(limits=limits, counters=counters, audit=audit),
                serializers=self._serializers,
            )

        self.private: Final = private
        self.listeners: Final = Listeners(listeners=ports, owner=self, reactor=reactor)

    def status(self) -> dict[str, Any]:
        """How many clients are connected, what keeps further ones out, and how many read too slowly."""
        return {
            "connections": self._descriptors.connections,
            "descriptors_max": self._descriptors.descriptors,
            "full": "files" if self._descriptors.is_full else "connections" if self.connection_limit.is_full else None,
            "slow": self._slow.status(),
            "programs": {} if self._programs is None else self._programs.status(),
        }

    def _trusted_proxies(self, listener: ListenerSettings) -> TrustedProxies | None:
        if listener.trusted_proxies is None:
            return None
        from wampha.transport.trusted_proxies import TrustedProxies  # noqa: PLC0415 - few listeners have some

        return TrustedProxies(
            listener.trusted_proxies,
            connection_limit=self.connection_limit,
            counters=self._counters,
            clock=ReactorClock(self._reactor),
        )

    def _services(
        self, listener: ListenerSettings, entries: Mapping[str | None, Entry], proxies: TrustedProxies | None
    ) -> dict[str | None, Service]:
        """What the connections of each entry share."""
        services: dict[str | None, Service] = {}
        for path, entry in entries.items():
            service = self._service(
                listener_auth=entry.listener_auth,
                cookies=self._cookies(listener, entry.auth),
                origins=entry.origins,
                limits=entry.limits,
                proxies=proxies,
                compression=self._shared_compression() if entry.compression else None,
                get_status=entry.get_status,
                unnamed_subprotocol=listener.unnamed_subprotocol,
            )
            entry.changed = service.deadlines.adapt
            services[path] = service
        return services

    def _shared_compression(self) -> Compression:
        from wampha.transport.compressed_websocket import CompressedWebSocketConnection  # noqa: PLC0415
        from wampha.transport.deflate import Compression  # noqa: PLC0415 - few listeners compress

        if self._compression is None:
            self._compression = Compression(CompressedWebSocketConnection, self._reactor)
        return self._compression

    def _cookies(self, listener: ListenerSettings, auth: Auth) -> BrowserCookies | None:
        if auth.cookie is None:
            return None
        encrypted = listener.tls is not None or listener.endpoint.startswith("ssl:")
        knows = self._router.session_manager.knows_cookie
        return BrowserCookies(auth.cookie, encrypted=encrypted, knows=knows, draw=self._draw)

    def _web(self, listener: ListenerSettings, own: Service, services: Mapping[str | None, Service]) -> WebServer:
        from wampha.web.server import web_server  # noqa: PLC0415 - a node without paths need not load it

        return web_server(
            listener,
            service=own,
            entrances=services,
            serializers=self._serializers,
            node=node_of(self._name),
            descriptors=self._descriptors,
            connection_limit=self.connection_limit,
            shared=self,
        )

    def private_files(self) -> PrivateFiles:
        return self._private_files()

    def longpoll_sessions(self) -> LongPollSessions:
        from wampha.web.longpoll_sessions import LongPollSessions  # noqa: PLC0415 - few nodes have some

        if self._longpoll_sessions is None:
            self._longpoll_sessions = LongPollSessions(
                ledger=self._ledger,
                cluster_queries=self._router.cluster_queries,
                behind=self._behind,
                reactor=self._reactor,
            )
        return self._longpoll_sessions

    def programs(self) -> Programs:
        from wampha.web.child.programs import Programs  # noqa: PLC0415 - few nodes have some

        if self._programs is None:
            self._programs = Programs(self._reactor, self._counters, self._run_dir)
        return self._programs

    def new_thread_pool(self) -> Threads:
        self._threads.append(Threads(reactor=self._reactor, counters=self._counters))
        return self._threads[-1]

    def start_programs(self) -> None:
        """Start what answers requests in processes of its own, as soon as the reactor runs."""
        if self._programs is not None:
            self._reactor.callWhenRunning(self._programs.start)

    def stop_programs(self) -> defer.Deferred[Any]:
        """End it; fires when it is gone."""
        stop_all(self._threads)
        return defer.succeed(None) if self._programs is None else self._programs.stop()

    def on_listening(self) -> None:
        for listener in self._listeners:
            self._log.info(
                "{name} accepts {protocols} clients at {endpoint}",
                name=self._name,
                protocols=" and ".join(listener.protocols),
                endpoint=listener.endpoint,
            )
        self._opened()
