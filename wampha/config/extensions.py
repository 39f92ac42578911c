"""The table of extensions. No other module names one, so a node imports only those that its settings use."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Final, NamedTuple

from wampha.config.schema import Settings

if TYPE_CHECKING:
    from wampha.extensions.interface import Extension


class Entry(NamedTuple):
    """An extension's class, as `module:name`, and a function that returns a true value if settings use it."""

    path: str
    is_used: Callable[[Settings], object]
    has_check: bool = True  # False saves `wampha check` the import of a class without `check`

    def load(self) -> type[Extension]:
        found: type[Extension] = resolve_name(self.path)
        return found


EXTENSIONS: Final[Mapping[str, Entry]] = {
    "components": Entry(
        "wampha.extensions.components.extension:ComponentsExtension", lambda settings: settings.components
    ),
    "uplinks": Entry("wampha.extensions.uplinks.extension:UplinksExtension", lambda settings: settings.uplinks),
    "web": Entry(
        "wampha.extensions.web.extension:WebExtension", lambda settings: any(each.paths for each in settings.listeners)
    ),
    "plugins": Entry("wampha.extensions.plugins.extension:PluginsExtension", lambda settings: settings.plugins),
    "tokens": Entry("wampha.extensions.tokens.extension:TokensExtension", lambda settings: settings.tokens),
    "dashboard": Entry(
        "wampha.extensions.dashboard.extension:DashboardExtension",
        lambda settings: settings.monitoring and settings.monitoring.auth,
        has_check=False,
    ),
    "mqtt": Entry(
        "wampha.extensions.mqtt.extension:MqttExtension",
        lambda settings: any("mqtt" in each.protocols for each in settings.listeners),
    ),
    "presence": Entry(
        "wampha.extensions.presence.extension:PresenceExtension",
        lambda settings: any(realm.presence for realm in (*settings.realms, *settings.realm_templates)),
        has_check=False,
    ),
    "jobs": Entry(
        "wampha.extensions.jobs.extension:JobsExtension",
        lambda settings: any(realm.queues for realm in (*settings.realms, *settings.realm_templates)),
    ),
}


def used_by(settings: Settings) -> Iterator[tuple[str, type[Extension]]]:
    """Import the extensions that `settings` use, and yield their names and classes."""
    return ((name, entry.load()) for name, entry in EXTENSIONS.items() if entry.is_used(settings))
