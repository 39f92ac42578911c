"""Check that rate-limited sessions never publish faster than their limit (P10)."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from tests.checkers.history import OK, History, Operation, Violation

DRIFT = 1.01  # a node's clock may run this much faster than ours


@dataclass(frozen=True, slots=True)
class Pace:
    """A rate limit: messages per second, and the allowed burst."""

    per_s: float
    burst: int


PACES = {"hasty": Pace(40.0, 8)}  # role -> its rate limit


def check_pace(history: History) -> Iterator[Violation]:
    """Check that no PUBLISH takes effect earlier than the rate limit allows, counted from any earlier PUBLISH."""
    free = {
        reload.node: reload.begin for reload in reversed(history.reloads) if not reload.paced
    }  # node -> time at which its rate limit was first removed
    roles = {each.session: each.role for each in history.of("join") if each.role in PACES}
    sent: dict[int, list[Operation]] = defaultdict(list)
    for publish in history.of("publish"):
        if publish.session in roles:
            sent[publish.session].append(publish)
    effects: dict[tuple[int, int], float] = {}
    for event in history.events:
        key = event.publisher, event.number
        effects[key] = min(event.time, effects.get(key, math.inf))
    for session, publications in sent.items():
        pace, earliest = PACES[roles[session]], -math.inf
        for publish in sorted(publications, key=lambda each: each.number):
            due = publish.number / (pace.per_s * DRIFT)
            answered = publish.returned if publish.acknowledge and publish.outcome == OK else None
            effect = min(effects.get((session, publish.number), math.inf), math.inf if answered is None else answered)
            allowed = earliest + due - pace.burst / pace.per_s
            if effect < min(allowed, free.get(publish.node, math.inf)):
                sentence = (
                    f"number {publish.number} of {publish.client} had its effect {allowed - effect:.4f} s too early"
                )
                yield Violation(effect, "P10", sentence)
            earliest = max(earliest, publish.invoke - due)
