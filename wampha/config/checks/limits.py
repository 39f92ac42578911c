"""Check the limits, and the times of `node.drain`, against each other."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, Final

from pydantic import BaseModel, ValidationError

from wampha.config.checks.selection import EACH, Problem, of_realms, select
from wampha.config.node import Drain
from wampha.config.yaml_document import Document
from wampha.limits import CLUSTER_EVENT_BYTES_MAX, KIB, Limits

DRAIN_END_S: Final = 5.0  # to leave the cluster, close connections and flush links
_BURST_S: Final = 2  # an inherited burst gets a warning if it holds more than this many seconds of messages
FRAME_HEADER_BYTES: Final = 64 * KIB  # room in a frame between nodes for URIs, details and options


def check_drain(data: Any) -> Iterator[Problem]:
    """Require `deadline_s` >= `spread_s` + `answer_s` + 5 in `node.drain`.

    With a shorter deadline, a stopping node would disconnect its last clients all at once.
    """
    drain = Drain(**{name: _valid(data, Drain, "node", "drain", name) for name in Drain.model_fields})
    needed = drain.spread_s + drain.answer_s + DRAIN_END_S
    if drain.deadline_s < needed:
        yield ("node", "drain", "deadline_s"), f"should be at least spread_s + answer_s + {DRAIN_END_S:g} ({needed:g})"


def check_limits(data: Any) -> Iterator[Problem]:
    """Check the size limits against each other. For example, a client's queue must hold the largest message."""
    message = _limit(data, "message_bytes_max")
    queue = _limit(data, "client_queue_bytes_max")
    for within in ((), ("paths", EACH)):
        for path, own in select(data, "listeners", EACH, *within, "limits", "message_bytes_max"):
            if type(own) is int and own > message:
                yield path, f"should be at most the node's limits.message_bytes_max ({message})"
    frame = _limit(data, "link_frame_bytes_max")
    link_queue = _limit(data, "link_queue_bytes_max")
    if queue < message:
        yield ("limits", "client_queue_bytes_max"), f"should be at least message_bytes_max ({message})"
    if _limit(data, "clients_queue_bytes_max") < queue:
        yield ("limits", "clients_queue_bytes_max"), f"should be at least client_queue_bytes_max ({queue})"
    if frame < (needed := message + FRAME_HEADER_BYTES):
        yield (
            ("limits", "link_frame_bytes_max"),
            f"should be at least message_bytes_max + {FRAME_HEADER_BYTES} ({needed})",
        )
    if link_queue < 2 * frame:  # senders pause at a quarter; one more frame and unpaused traffic must fit
        yield ("limits", "link_queue_bytes_max"), f"should be at least twice link_frame_bytes_max ({2 * frame})"
    stored_event = _valid(data, Limits, "limits", "kept_event_bytes_max")
    if stored_event is not None and stored_event > CLUSTER_EVENT_BYTES_MAX and _has_several_processes(data):
        yield (
            ("limits", "kept_event_bytes_max"),
            f"should be at most {CLUSTER_EVENT_BYTES_MAX} in a cluster, or with several router processes",
        )


def _has_several_processes(data: Any) -> bool:
    has_cluster = any(section is not None for _, section in select(data, "cluster"))
    return has_cluster or any(str(workers) != "1" for _, workers in select(data, "node", "workers"))


def warn_of_bursts(document: Document) -> Iterator[Problem]:
    """Warn if `session_messages_per_s` is set without its own burst size, and the inherited burst is large.

    A client may then send many seconds' worth of messages at once, so the rate limit seems to have no effect.
    """
    data = document.data
    burst = _limit(document.data, "session_messages_burst")
    for path, limits in (*select(data, "limits"), *of_realms(data, "roles", EACH, "limits")):
        if not isinstance(limits, dict) or limits.get("session_messages_burst") is not None:
            continue
        rate = limits.get("session_messages_per_s")
        if isinstance(rate, int | float) and 0 < rate * _BURST_S < burst and burst > 1:
            yield (
                (*path, "session_messages_per_s"),
                f"applies only after a burst of {burst} messages; to limit sooner, add "
                f"session_messages_burst: {math.ceil(rate)}",
            )


def _limit(data: Any, name: str) -> int:
    return int(_valid(data, Limits, "limits", name))


def _valid(data: Any, section: type[BaseModel], *path: str) -> Any:
    """Return a setting from the file, or its default if the value is missing or invalid."""
    name = path[-1]
    default = section.model_fields[name].default
    _, given = next(select(data, *path), ((), default))
    try:
        section.model_validate({name: given}, strict=True)
    except ValidationError:
        return default
    return given
