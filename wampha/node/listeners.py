"""Build a node's client listeners from its configuration."""

from __future__ import annotations

import random
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Final

import attrs

from wampha.auth.listener_methods import ListenerAuth
from wampha.base.status import NodeStatus
from wampha.config.authentication import Auth
from wampha.config.listeners import ListenerSettings
from wampha.config.proxies import TrustedProxies as ProxySettings
from wampha.config.schema import Settings
from wampha.messages.serializers import serializers
from wampha.node.access_points import AccessPoint, AccessPoints
from wampha.routing.router import Router
from wampha.system.cgroups import memory_limits
from wampha.system.logger import Logger
from wampha.transport.browsers import BrowserCookies
from wampha.transport.connection_limits import ConnectionLimit, DescriptorReserve, MemoryReserve, descriptors
from wampha.transport.listener import Listener
from wampha.transport.listener_context import Service
from wampha.transport.output.frames import Serializer
from wampha.transport.output.slow_clients import SlowClients

if TYPE_CHECKING:
    from wampha.transport.proxies.trusted_proxies import TrustedProxies
    from wampha.transport.websocket.deflate import Compression

_log = Logger(namespace="wampha.node")


class ClientListeners:
    """A node's listeners for clients, with the limits and serializers that they share."""

    def __init__(
        self, settings: Settings, *, points: AccessPoints, common: Service, router: Router, rng: random.Random
    ) -> None:
        """`common` has the values for the connections of all listeners. Raises CertificateError."""
        self._common: Final = common
        self._knows_cookie: Final = router.session_manager.knows_cookie
        self._rng: Final = rng
        self.descriptors, self.connection_limit = self._new_limits()
        self.serializers: Sequence[Serializer] = serializers(common.limits, common.counters)
        self.configured: Sequence[Listener] = [self._make_listener(each, points) for each in settings.listeners]

    def private(self, endpoint: str, listener_auth: ListenerAuth, queue_bytes: int = 0) -> Listener:
        """Create a listener through which one of this node's components connects to it.

        It has its own count of connections, so the component can connect even when clients have reached the node's
        limit. With `queue_bytes`, it also has its own outgoing queue of at least that size.
        """
        common = self._common
        slow = common.slow
        if queue_bytes:
            slow = SlowClients(
                limits=common.limits, counters=common.counters, reactor=common.reactor, room_bytes=queue_bytes
            )
        reserve, connection_limit = self._new_limits()
        return Listener(
            endpoint_string=endpoint,
            protocols=("websocket", "rawsocket"),
            service=attrs.evolve(common, listener_auth=listener_auth, slow=slow),
            descriptors=reserve,
            connection_limit=connection_limit,
            serializers=self.serializers,
        )

    def reserve_memory(self) -> None:
        """Refuse new clients near the memory limit of this process's cgroup."""
        common = self._common
        self.connection_limit.memory = MemoryReserve(memory_limits, limits=common.limits, counters=common.counters)

    def status(self) -> NodeStatus:
        """Return the status of connections, connection limits, slow clients and arriving messages."""
        return {
            "connections": self.descriptors.connections,
            "descriptors_max": self.descriptors.descriptors,
            "full": self._exhausted_resource(),
            "has_listeners": bool(self.configured),
            "has_remote_clients": self.connection_limit.has_remote_clients,
            "has_seen_local_client": self.connection_limit.has_seen_local_client,
            "slow": self._common.slow.status(),
            "arrivals": self._common.arrivals.status(),
        }

    def room(self, workers: int) -> int:
        """Return this process's share of the clients that the node can take until it is nearly full."""
        return min(self.descriptors.room(), self.connection_limit.room() // workers)

    def _exhausted_resource(self) -> str | None:
        if self.descriptors.is_full_for_large:
            return "files"
        if self.connection_limit.is_full:
            return "connections"
        return None

    def _new_limits(self) -> tuple[DescriptorReserve, ConnectionLimit]:
        limits = self._common.limits
        counters = self._common.counters
        reserve = DescriptorReserve(descriptors=descriptors(), limits=limits, counters=counters)
        connection_limit = ConnectionLimit(limits=limits, counters=counters, audit=self._common.audit)
        connection_limit.descriptors = reserve
        return reserve, connection_limit

    def _make_listener(self, listener: ListenerSettings, points: AccessPoints) -> Listener:
        access = points.add(listener, self._common.limits, self.trusted_proxies(listener.trusted_proxies))
        services = {path: self._service(listener, point, access.proxies) for path, point in access.points.items()}
        return Listener(
            endpoint_string=listener.endpoint,
            protocols=tuple(filter(listener.admits, listener.protocols)),
            service=services.pop(None),
            path_services=services,
            descriptors=self.descriptors,
            connection_limit=self.connection_limit,
            serializers=self.serializers,
            certificates=access.certificates,
            is_optional=listener.optional,
        )

    def _service(self, listener: ListenerSettings, point: AccessPoint, proxies: TrustedProxies | None) -> Service:
        """Create the shared authentication and limits of a listener, or of one of its WAMP paths."""
        service = attrs.evolve(
            self._common,
            listener_auth=point.listener_auth,
            cookies=self._cookies(listener, point.auth),
            origins=point.origins,
            limits=point.limits,
            proxies=proxies,
            compression=self._compression if point.compression else None,
            uplink_compression=lambda: self._compression,
            sent_frame_bytes_max=point.sent_frame_bytes_max,
            get_status=point.get_status,
            unnamed_subprotocol=listener.unnamed_subprotocol,
        )
        point.changed = service.deadlines.adapt
        return service

    def trusted_proxies(self, section: ProxySettings | None) -> TrustedProxies | None:
        if section is None:
            return None
        from wampha.transport.proxies.trusted_proxies import TrustedProxies  # noqa: PLC0415 - few listeners have some

        limit = self.connection_limit
        common = self._common
        return TrustedProxies(section, connection_limit=limit, counters=common.counters, clock=common.clock)

    @cached_property
    def _compression(self) -> Compression:
        from wampha.transport.websocket.compressed import CompressedWebSocketConnection  # noqa: PLC0415
        from wampha.transport.websocket.deflate import Compression  # noqa: PLC0415 - few listeners compress

        return Compression(CompressedWebSocketConnection, self._common.reactor)

    def _cookies(self, listener: ListenerSettings, auth: Auth) -> BrowserCookies | None:
        if auth.cookie is None:
            return None
        encrypted = listener.tls is not None or listener.endpoint.startswith("ssl:")
        return BrowserCookies(auth.cookie, encrypted=encrypted, knows=self._knows_cookie, draw=self._rng.randbytes)


def log_endpoints(settings: Settings, ports: Sequence[Listener]) -> None:
    for listener in (each for each, port in zip(settings.listeners, ports, strict=True) if port.is_bound):
        _log.info(
            "{name} accepts {protocols} clients at {endpoint}",
            name=settings.node.name,
            protocols=" and ".join(filter(None, (", ".join(listener.protocols[:-1]), listener.protocols[-1]))),
            endpoint=listener.endpoint,
        )
