"""The histories from which an uplink resumes, besides those that cover its pattern (protocol rule 650)."""

from __future__ import annotations

from wampha.names.authids import uri_component
from wampha.names.patterns import overlap
from wampha.routing.sessions.session import Session
from wampha.routing.storage.unread_events import UnreadEvents
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.state.event_table import Archive
from wampha.state.tables import Route, Tables


def held_histories(unread: UnreadEvents, caller: Session, route: Route) -> dict[Pattern, int]:
    """Return the histories in which a relay's site holds a subscription's events, each with its lowest position."""
    if not caller.relays:
        return {}
    site = uri_component(caller.authid)
    held = {}
    for pattern, readers in unread.readers_of(route.realm).items():
        own = [each for each in readers.by_name.values() if each.owner == site]
        if positions := [each.position for each in own if overlap(each.match, each.uri, route.match, route.topic)]:
            held[pattern] = min(positions)
    return held


def passed_histories(tables: Tables, caller: Session, route: Route) -> list[Pattern]:
    """Return all histories from which a relay may ever have got a subscription's events.

    A restored backup may hold such events again, so the relay's last position must count them (rule 593).
    """
    if not caller.relays:
        return []
    archive = tables.kept.of(route.realm) or Archive()
    return [pattern for pattern in archive.event_histories() if overlap(*pattern, route.match, route.topic)]
