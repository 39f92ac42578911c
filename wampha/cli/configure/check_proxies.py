"""The note of `wampha check` on a `busy_timeout_s` that has no effect behind a trusted proxy."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from wampha.config.listeners import ListenerSettings
from wampha.config.mqtt import MQTT
from wampha.config.paths import WebSocketPath
from wampha.config.schema import Settings
from wampha.limits import Limits, overridden

_PING_TIMEOUT_MAX_S: Final = 3600  # the highest valid `ping_timeout_s`


def busy_client_notes(settings: Settings, *, is_crossbar: bool) -> Iterator[str]:
    """Yield a note for each listener or path whose proxied clients get less time than the file's `busy_timeout_s`.

    `is_crossbar` is True for a file in Crossbar.io's format, which cannot take the advised line.
    """
    action = "convert the file and set" if is_crossbar else "set"
    for listener in settings.listeners:
        if listener.trusted_proxies is None:
            continue
        for place, limits in _places_to_change(listener, settings.limits):
            yield (
                f"note: trusted_proxies cancels busy_timeout_s: {limits.busy_timeout_s:g} on {place}, so a client "
                f"that answers no ping is disconnected after {limits.ping_interval_s + limits.ping_timeout_s:g} s. "
                f"To keep busy clients, {action} `limits: {{ping_timeout_s: {_needed_timeout_s(limits):g}}}` there, "
                'and let the proxy find lost clients. See docs/operate/load-balancers.md, "Busy clients"'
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
