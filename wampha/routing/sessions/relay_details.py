"""The details of an event that only relays get, so that the other site treats it alike (protocol rule 632)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import filterfalse
from typing import Any, Final, Protocol

from msgspec.structs import replace

from wampha.messages.json_bytes import FROM_MQTT, JSON_BYTES, as_bytes, is_json_args
from wampha.messages.model import Event, Options
from wampha.messages.payload import Payload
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


def is_mqtt_json(publisher: Session, payload: Payload) -> bool:
    """Return True if a new event in a realm with a relay role needs the detail FROM_MQTT."""
    return publisher.features.is_protocol_client and is_json_args(payload)


def takes_json_bytes(session: Session) -> bool:
    """Return True if the session gets an MQTT publisher's JSON in the form of `json_bytes.py`."""
    return session.relays and session.features.subscriber_takes_json_bytes


def has_json_bytes(details: Options, payload: Payload) -> bool:
    """Return True if an event has such JSON. A payload check may have replaced the publisher's payload."""
    return FROM_MQTT in details and is_json_args(payload)


def with_json_bytes(event: Event) -> Event:
    """Return an event that `has_json_bytes` as a session that `takes_json_bytes` gets it."""
    return replace(event, details={**event.details, JSON_BYTES: True}, payload=as_bytes(event.payload))


def details_for(receiver: Receiver, details: Options, lists: Options | None = None) -> dict[str, Any]:
    """Return a copy of an event's details, as this receiver gets them. `lists` are the event's receiver lists."""
    shown = dict(details)
    shown.pop(FROM_MQTT, None)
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
    if HAS_RETAIN not in event.details and FROM_MQTT not in event.details:
        outbox.deliver(receivers, event)
        return
    relays, others = split_relays(receivers)
    if relays:
        _deliver_to_relays(outbox, relays, event)
    if others:
        outbox.deliver(others, replace(event, details=details_for(others[0], event.details)))


def _deliver_to_relays(outbox: Outbox, relays: Sequence[Session], event: Event) -> None:
    shown = replace(event, details=details_for(relays[0], event.details))
    if not has_json_bytes(event.details, event.payload):
        outbox.deliver(relays, shown)
        return
    if with_feature := tuple(filter(takes_json_bytes, relays)):
        outbox.deliver(with_feature, with_json_bytes(shown))
    if without_feature := tuple(filterfalse(takes_json_bytes, relays)):
        outbox.deliver(without_feature, shown)
