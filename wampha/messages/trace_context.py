"""Convert a trace context between WAMP's options and the named fields of HTTP and MQTT.

The formats are those of W3C Trace Context and W3C Baggage. The router only passes a context on. It omits what is
malformed or too long, so a result has only printable ASCII, and no input is an error.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from wampha.limits import CLUSTER_EVENT_BYTES, KIB, STANDALONE_EVENT_BYTES, Limits

FIELDS: Final = ("traceparent", "tracestate", "baggage")
OPTIONS: Final = frozenset(f"_{name}" for name in FIELDS)

_INPUT_MAX: Final = 64 * KIB  # a longer value is not examined
_PARENT_MAX: Final = 512  # later versions may add fields
_STATE_MAX: Final = 512  # this and the next three are the sizes that the standards ask a platform to pass on
_STATE_MEMBERS_MAX: Final = 32
_BAGGAGE_MAX: Final = 8192
_BAGGAGE_MEMBERS_MAX: Final = 180
_LONG_MEMBER: Final = 128  # a shortened `tracestate` loses the longer members first
_MARGIN_BYTES: Final = 2 * KIB  # for a message's topic, and the details that the router adds
_SPACE: Final = " \t"

_PARENT: Final = re.compile(
    r"(?!ff)(?P<version>[0-9a-f]{2})-(?!0{32})(?P<trace>[0-9a-f]{32})-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}"
    r"(?P<more>-[!-+\--~]*)?"
)
_STATE_MEMBER: Final = re.compile(r"[a-z0-9][a-z0-9_*/@-]{0,255}=[ -+\--<>-~]{1,256}")
_KEY: Final = r" *+[\w!#$%&'*+.^`|~-]++ *+"
_VALUE: Final = r" *+[!#-+\--:<-\[\]-~]*+ *+"
_BAGGAGE_MEMBER: Final = re.compile(rf"{_KEY}={_VALUE}(?:;{_KEY}(?:={_VALUE})?)*+", re.ASCII)


def http_fields(*, baggage: bool) -> tuple[str, ...]:
    """Return the fields that may pass to or from HTTP. Instrumented programs put personal data into baggage."""
    return FIELDS if baggage else ("traceparent", "tracestate")


def options_of(fields: Iterable[tuple[str, str]], room: int) -> dict[str, str]:
    """Return the WAMP options for a message's headers or user properties. They take at most `room` bytes.

    Names may have any case. Repeated lists are combined, and a repeated `traceparent` is invalid.
    """
    values: dict[str, list[str]] = {}
    for name, value in fields:
        if name.lower() in FIELDS:
            values.setdefault(name.lower(), []).append(value)
    if not values:
        return {}
    options = {}
    for name, value in _valid(*(",".join(values.get(name, ())) for name in FIELDS)).items():
        room -= len(name) + len(value) + len('"_":"",') + value.count('"') + value.count("\\")  # as in JSON
        if room >= 0:
            options[f"_{name}"] = value
    return options


def fields_of(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the headers or user properties for a WAMP message's options or details."""
    if OPTIONS.isdisjoint(options):
        return {}
    return _valid(*(_text(options.get(f"_{name}")) for name in FIELDS))


def trace_id_of(options: Mapping[str, Any]) -> str:
    """Return the trace id in a WAMP message's options or details, or "" if they have no valid one."""
    parent = _parent(_text(options.get("_traceparent")))
    return parent["trace"] if parent else ""


def room_beside(size: int, limits: Limits) -> int:
    """Return the bytes that a context may add to a message of `size` bytes, so that it exceeds no further limit."""
    stated = limits.kept_event_bytes_max
    sizes_max = (stated or CLUSTER_EVENT_BYTES, stated or STANDALONE_EVENT_BYTES, limits.message_bytes_max)
    return min((size_max - size - _MARGIN_BYTES for size_max in sizes_max if size_max >= size), default=0)


def _text(value: Any) -> str:
    return value if type(value) is str else ""


def _valid(traceparent: str, tracestate: str, baggage: str) -> dict[str, str]:
    """Return the usable fields, the most important one first. A `tracestate` needs a valid `traceparent`."""
    fields = {}
    if parent := _parent(traceparent):
        fields["traceparent"] = parent[0]
        fields["tracestate"] = _state(tracestate)
    fields["baggage"] = _baggage(baggage)
    return {name: value for name, value in fields.items() if value}


def _parent(text: str) -> re.Match[str] | None:
    parent = _PARENT.fullmatch(text.strip(_SPACE)) if len(text) <= _PARENT_MAX else None
    is_too_long = parent is not None and parent["version"] == "00" and parent["more"] is not None
    return None if is_too_long else parent


def _state(text: str) -> str:
    members = _members(text, _STATE_MEMBERS_MAX)
    if not all(map(_STATE_MEMBER.fullmatch, members)):
        return ""
    while len(",".join(members)) > _STATE_MAX:
        long_places = [place for place, member in enumerate(members) if len(member) > _LONG_MEMBER]
        del members[long_places[-1] if long_places else -1]
    return ",".join(members)


def _baggage(text: str) -> str:
    kept = []
    size = -1
    for given in _members(text, _BAGGAGE_MEMBERS_MAX):
        member = given.replace("\t", " ")  # MQTT's strings allow no tabs
        if size + 1 + len(member) <= _BAGGAGE_MAX and _BAGGAGE_MEMBER.fullmatch(member):
            kept.append(member)
            size += 1 + len(member)
    return ",".join(kept)


def _members(text: str, count_max: int) -> list[str]:
    """Return the first members of a list. Empty ones are allowed, and a limited number of them does not count."""
    if len(text) > _INPUT_MAX:
        return []
    parts = text.split(",", 2 * count_max)[: 2 * count_max]
    return [member for part in parts if (member := part.strip(_SPACE))][:count_max]
