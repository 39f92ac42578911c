"""Counts the paused clients once a second, for the notes of the status (`wampha/base/disruptions.py`).

Samples cost a message nothing, and they find one long pause as well as an endless series of short ones.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Mapping
from itertools import islice
from typing import Final, Protocol

from wampha.base.disruptions import Identity, Reason
from wampha.base.metrics import Counters
from wampha.routing.order.pipeline import Pipeline
from wampha.routing.pubsub.publisher_pacing import PublisherPacing
from wampha.routing.rules.rate_limit import RateLimiter
from wampha.routing.sessions.pending_decision import PendingDecision
from wampha.routing.sessions.session import Session
from wampha.state.commands import Incarnation

SAMPLED_CLIENTS_MAX: Final = 1000  # each takes some microseconds, on a node that may be overloaded
_INTERVAL_S: Final = 1.0
_BURST_S: Final = 10.0  # a rate limit is meant to spread a burst, so only a longer time at the limit is suspect
_THROTTLED: Final = Reason(
    "clients_throttled",
    "clients sent faster than `session_messages_per_s` allows, so all their messages were delayed",
    "let them send less, or raise that limit or `session_messages_burst` for their role; "
    "`wampha sessions --sort throttled` lists them",
    repeats=2,
    normal_if="they send short bursts",
    suspect_repeats=2,
)
_PAUSED: Final = Reason(
    "clients_paused",
    "the node stopped reading from clients for seconds, because a message of theirs had to wait",
    "make the awaited authorizer, backend, node or disk faster, or let the clients send less",
    per_user=True,
)
_AWAITED: Final[Mapping[type, str]] = {
    PendingDecision: "its authorizer or a payload check",
    Pipeline: "its earlier requests, which wait for the cluster or an authorizer",
    Session: "room for its calls or their results; see the note on slowed callers",
}


class PausedClient(Protocol):
    @property
    def user(self) -> Identity: ...

    @property
    def pending_message(self) -> object:
        """The message that has to wait."""


class PauseCounts:
    """The sampler of the paused clients."""

    def __init__(self, counters: Counters) -> None:
        self._counters: Final = counters
        self._sampled_at = -math.inf
        self._paused_before: set[int] = set()  # the `id` of each client in the last sample, which keeps none alive

    def is_due(self) -> bool:
        return self._counters.seconds() >= self._sampled_at + _INTERVAL_S

    def sample[Client: PausedClient](self, paused: Mapping[Client, Hashable]) -> None:
        """Count the clients that have waited longest. Short pauses are normal.

        `paused` maps each client to the object that it awaits, oldest first.
        """
        problems = self._counters.problems
        for client, awaited in islice(paused.items(), SAMPLED_CLIENTS_MAX):
            if isinstance(awaited, RateLimiter):
                self._count_throttled(client, awaited)
            elif id(client) in self._paused_before and not isinstance(awaited, PublisherPacing):  # it has its own note
                problems.count(_PAUSED, client.user, uri_of(client.pending_message), _cause_of(awaited))
        self._paused_before = set(map(id, paused))
        self._sampled_at = self._counters.seconds()

    def _count_throttled(self, client: PausedClient, limiter: RateLimiter) -> None:
        cause = f"its limit is {limiter.per_s:g} messages per second"
        is_lasting = limiter.throttled_s() >= _BURST_S
        uri = uri_of(client.pending_message)
        self._counters.problems.count(_THROTTLED, client.user, uri, cause, is_suspect=is_lasting)


def _cause_of(awaited: Hashable) -> str:
    if isinstance(awaited, Incarnation):
        return f"it waits for the node {awaited.name}, which cannot take or store messages this fast"
    for kind, subject in _AWAITED.items():
        if isinstance(awaited, kind):
            return f"it waits for {subject}"
    return "it waits for an earlier request, a failover or an MQTT decoder"


def uri_of(message: object) -> str:
    """Return the topic or procedure of a WAMP message or an MQTT packet, or "" if it has none."""
    uri = getattr(message, "topic", "") or getattr(message, "procedure", "")
    return uri.decode(errors="replace") if isinstance(uri, bytes) else str(uri)
