"""Work out the URL and the accepted host names of a node's dashboard."""

from __future__ import annotations

import re
import socket
from typing import Final
from urllib.parse import urlsplit

from wampha.config.endpoints import bind_address, host_of, is_loopback
from wampha.config.schema import Settings
from wampha.transport.hosts import ANY_HOST

_CHART_POD: Final = re.compile(r"[^.]+\.([^.]+)-peers\.([^.]+)\.svc\.(.+)")  # release, namespace, cluster domain
_CHART_NAMES: Final = ("*.{0}-peers", "*.{0}-peers.{1}", "{0}-peers.{1}", "{0}-monitoring.{1}", "*.svc.{2}")


def page_hosts(settings: Settings) -> tuple[str, ...]:
    """Return patterns of the public host names that the monitoring port accepts in the Host header.

    It accepts any name if it is open to the network and has none of `hosts`, `show_clients` and `auth`.
    """
    monitoring = settings.monitoring
    cluster = settings.cluster
    if monitoring is None:
        return ()
    address = bind_address(monitoring.endpoint)
    shows_clients = monitoring.show_clients or monitoring.auth is not None
    if not (monitoring.hosts or shows_clients or (address is not None and is_loopback(address.interface))):
        return ANY_HOST  # the port is open to the network and names no client
    addresses = (cluster.advertise, *(voter.address for voter in cluster.voters)) if cluster else ()
    hosts = [socket.gethostname(), urlsplit(monitoring.url or "").hostname or "", *map(host_of, addresses)]
    pods = filter(None, map(_CHART_POD.fullmatch, hosts))
    services = [name.format(*pod.groups()) for pod in pods for name in _CHART_NAMES]
    return tuple(dict.fromkeys(filter(None, (*monitoring.hosts, *hosts, *services))))


def page_address(settings: Settings) -> str | None:
    """Return the URL of this node's dashboard, or None if it is unknown or hidden, or monitoring is off.

    Use `monitoring.url` if set, or else the monitoring port's address if that is on loopback. Otherwise use the host in
    `cluster.advertise`, but only with `monitoring.show_clients` or `monitoring.auth`.
    """
    monitoring = settings.monitoring
    if monitoring is None:
        return None
    if monitoring.url is not None:
        return f"{monitoring.url}/"
    address = bind_address(monitoring.endpoint)
    if address is None or not address.port:
        return None
    host = address.interface
    if not is_loopback(host):
        if not (monitoring.show_clients or monitoring.auth) or settings.cluster is None:
            return None
        host = host_of(settings.cluster.advertise)
    scheme = "https" if monitoring.endpoint.startswith("ssl:") else "http"
    return f"{scheme}://{f'[{host}]' if ':' in host else host}:{address.port}/"
