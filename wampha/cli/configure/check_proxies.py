"""The notes of `wampha check` on trusted proxies: ports that they cannot reach, and timeouts that they cancel."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from typing import Final

from wampha.config.endpoints import bind_address
from wampha.config.listeners import ListenerSettings
from wampha.config.mqtt import MQTT
from wampha.config.paths import WebSocketPath
from wampha.config.proxies import UNIX
from wampha.config.schema import Settings
from wampha.limits import Limits, overridden

_PING_TIMEOUT_MAX_S: Final = 3600  # the highest valid `ping_timeout_s`


def unreachable_port_notes(settings: Settings) -> Iterator[str]:
    """Yield a note for each port that a load balancer needs, but cannot reach from another machine."""
    proxied = [each for each in settings.listeners if _has_only_remote_proxies(each)]
    for listener in proxied:
        if _is_local(listener.endpoint):
            yield (
                f"note: listener {listener.endpoint} accepts only connections from this machine, but its "
                "trusted_proxies are elsewhere; remove `interface` from the endpoint"
            )
    if proxied and (settings.monitoring is None or _is_local(settings.monitoring.endpoint)):
        yield (
            "note: a load balancer on another machine cannot reach the monitoring port. If it checks /readyz, it "
            "marks this node as down; set monitoring.endpoint to tcp:9180:interface=ADDRESS, with the node's private "
            "address"
        )


def _has_only_remote_proxies(listener: ListenerSettings) -> bool:
    proxies = listener.trusted_proxies
    if proxies is None or UNIX in proxies.addresses:
        return False
    return not any(ipaddress.ip_network(each).is_loopback for each in proxies.addresses)


def _is_local(endpoint: str) -> bool:
    address = bind_address(endpoint)
    return address is not None and address.is_local


def busy_client_notes(settings: Settings) -> Iterator[str]:
    """Yield a note for each listener or path whose proxied clients get less time than the file's `busy_timeout_s`."""
    for listener in settings.listeners:
        if listener.trusted_proxies is None:
            continue
        for place, limits in _places_to_change(listener, settings.limits):
            yield (
                f"note: trusted_proxies cancels busy_timeout_s: {limits.busy_timeout_s:g} on {place}, so a client "
                f"that answers no ping is disconnected after {limits.ping_interval_s + limits.ping_timeout_s:g} s. "
                f"To keep busy clients, set `limits: {{ping_timeout_s: {_needed_timeout_s(limits):g}}}` there, "
                'and let the proxy find lost clients. See docs/reference/proxies.md, "Busy clients"'
            )


def _places_to_change(listener: ListenerSettings, node_limits: Limits) -> Iterator[tuple[str, Limits]]:
    """Yield the name and the limits of the listener, and of each path with other timeouts, if they are too short."""
    name = f"listener {listener.endpoint}"
    shared = overridden(node_limits, listener.limits)
    has_wamp = any(protocol != MQTT for protocol in listener.protocols)  # the node never pings an MQTT client
    is_noted = has_wamp and _is_too_short(shared)
    if is_noted:
        yield name, shared
    for path in listener.paths:
        if not isinstance(path, WebSocketPath):
            continue
        has_timeouts = path.limits is not None and (path.limits.busy_timeout_s or path.limits.ping_timeout_s)
        if is_noted and not has_timeouts:
            continue
        limits = overridden(shared, path.limits)
        if _is_too_short(limits):
            yield f"path {path.path} of {name}", limits


def _is_too_short(limits: Limits) -> bool:
    is_stated = "busy_timeout_s" in limits.model_fields_set
    return is_stated and limits.ping_timeout_s < _needed_timeout_s(limits)


def _needed_timeout_s(limits: Limits) -> float:
    return min(limits.busy_timeout_s, _PING_TIMEOUT_MAX_S)
