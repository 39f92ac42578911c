"""The details of an event that only relays get, so that the other site treats it alike (protocol rule 632)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

from msgspec.structs import replace

from wampha.messages.model import Event, Options
from wampha.routing.ports import Outbox
from wampha.routing.sessions.session import Session

# Between nodes and in stored events, this detail says that the event has `retain`. No client can set it.
HAS_RETAIN: Final = "x_retain"
_BLACK_LISTS: Final = ("exclude_authid", "exclude_authrole")  # session ids mean nothing at another site


class Receiver(Protocol):
    @property
    def relays(self) -> bool: ...


def black_lists(lists: Options | None) -> Options:
    """Return those receiver lists of an event that must also hold at another site."""
    return {name: lists[name] for name in _BLACK_LISTS if lists and name in lists}


def with_retain_mark(details: Options, *, retain: bool) -> Options:
    """Return a new event's details in a realm with a relay role. Drop a `_retain` that its publisher has made up."""
    if retain:
        return {**details, HAS_RETAIN: True}
    if "_retain" in details:  # an uplink would retain the event, although no authorizer has seen that option
        return {name: value for name, value in details.items() if name != "_retain"}
    return details


def details_for(receiver: Receiver, details: Options, lists: Options | None = None) -> dict[str, Any]:
    """Return a copy of an event's details, as this receiver gets them. `lists` are the event's receiver lists."""
    shown = dict(details)
    has_retain = shown.pop(HAS_RETAIN, False)
    if receiver.relays:
        shown |= black_lists(lists)
        if has_retain:
            shown["_retain"] = True
    return shown


def split_relays(receivers: Iterable[Session]) -> tuple[tuple[Session, ...], tuple[Session, ...]]:
    """Return the relays among the receivers, and the others."""
    relays: list[Session] = []
    others: list[Session] = []
    for session in receivers:
        (relays if session.relays else others).append(session)
    return tuple(relays), tuple(others)


def deliver_by_kind(outbox: Outbox, receivers: Sequence[Session], event: Event) -> None:
    """Deliver a live event in a realm with a relay role."""
    if HAS_RETAIN not in event.details:
        outbox.deliver(receivers, event)
        return
    for alike in split_relays(receivers):
        if alike:
            outbox.deliver(alike, replace(event, details=details_for(alike[0], event.details)))
