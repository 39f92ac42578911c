"""Clients that check that each acknowledged event arrives at every node, or that `wampha.link.on_gap` reports its loss.

Unlike the checkers, they rely on no log and on no list of faults: they know only what an application can see.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from tests.chaos.nodes import HostNode
from tests.support.wampclient import EVENT, GOODBYE, PUBLISH, SUBSCRIBE, ConnectionEndedError, Session

TOPIC: Final = "witness"
GAP: Final = "wampha.link.on_gap"
_INTERVAL_S: Final = 0.1
_LARGE_SHARE: Final = 0.02
_LARGE_BYTES: Final = 8000
_SUBSCRIBED: Final = 33
_PUBLISHED: Final = 17
_DEATH_S: Final = 35.0  # the longest time from an event until a fault that lost it ends a session


@dataclass
class Record:
    """The observations of one session, with times from `time.monotonic()`."""

    node: str
    id: int
    subscribed_at: float = float("inf")
    lost_at: float = float("inf")  # when the router ended the session
    sent: dict[int, float] = field(default_factory=dict)  # number -> time
    acknowledged: list[int] = field(default_factory=list)
    events: dict[tuple[int, int], float] = field(default_factory=dict)  # (publisher, number) -> time
    gaps: list[tuple[float, str, str]] = field(default_factory=list)  # (time, from, to)


class Witness(threading.Thread):
    """A client that publishes small and large events, subscribes to all of them, and rejoins its node if necessary."""

    def __init__(self, node: HostNode) -> None:
        super().__init__(daemon=True)
        self.records: Final[list[Record]] = []
        self.publishes = True
        self.ending: Final = threading.Event()
        self._node: Final = node
        self._chance: Final = random.Random(node.name)

    def run(self) -> None:
        while not self.ending.wait(_INTERVAL_S):
            with contextlib.suppress(OSError, ConnectionEndedError), self._node.session() as session:
                self.records.append(record := Record(self._node.name, session.id))
                try:
                    self._work(session, record)
                finally:
                    if not self.ending.is_set():
                        record.lost_at = time.monotonic()

    def _work(self, session: Session, record: Record) -> None:
        subscribing = {session.start(SUBSCRIBE, {}, topic) for topic in (GAP, TOPIC)}
        numbers, due = itertools.count(), 0.0
        requests: dict[int, int] = {}
        while not self.ending.is_set():
            if self.publishes and time.monotonic() >= due:
                number, due = next(numbers), time.monotonic() + _INTERVAL_S
                padding = "x" * _LARGE_BYTES if self._chance.random() < _LARGE_SHARE else ""
                record.sent[number] = time.monotonic()
                requests[session.start(PUBLISH, {"acknowledge": True}, TOPIC, [session.id, number, padding])] = number
            try:
                message = session.connection.receive(_INTERVAL_S / 2)
            except TimeoutError:
                continue
            if message[0] == GOODBYE:
                return
            if message[0] == _PUBLISHED:
                record.acknowledged.append(requests.pop(message[1]))
            elif message[0] == _SUBSCRIBED:
                subscribing.remove(message[1])
                if not subscribing:
                    record.subscribed_at = time.monotonic()
            elif message[0] == EVENT:
                _note(record, message[4])


def _note(record: Record, arguments: list[Any]) -> None:
    if isinstance(arguments[0], str):
        record.gaps.append((time.monotonic(), *arguments))
    else:
        record.events[arguments[0], arguments[1]] = time.monotonic()


@dataclass
class Verdict:
    delivered: int = 0
    reported: int = 0  # lost, and covered by a gap
    longest_delay_s: float = 0.0  # of a delivered event
    violations: list[str] = field(default_factory=list)


class Witnesses:
    """One witness on each node. The context manager runs them, and `verdict` then compares what they saw."""

    def __init__(self, nodes: Iterable[HostNode]) -> None:
        self._witnesses: Final = [Witness(node) for node in nodes]

    def __enter__(self) -> Witnesses:
        for witness in self._witnesses:
            witness.start()
        return self

    def __exit__(self, *_: object) -> None:
        time.sleep(1)  # the last events must travel over healthy links
        for witness in self._witnesses:
            witness.publishes = False
        time.sleep(2)
        for witness in self._witnesses:
            witness.ending.set()
            witness.join()

    def verdict(self) -> Verdict:
        verdict = Verdict()
        records = [record for witness in self._witnesses for record in witness.records]
        for publisher, subscriber in itertools.permutations(records, 2):
            verdict.violations += _compare(publisher, subscriber, verdict)
        return verdict


def _compare(publisher: Record, subscriber: Record, verdict: Verdict) -> Iterator[str]:
    """Count one publisher's events at one subscriber into `verdict`, and yield a message for each silent loss."""
    link = (publisher.node, subscriber.node)
    announced = [at for at, *between in subscriber.gaps if tuple(between) == link]
    ended_at = min(publisher.lost_at, subscriber.lost_at)
    next_arrival = float("inf")
    for number in reversed(publisher.acknowledged):
        sent_at, arrived_at = publisher.sent[number], subscriber.events.get((publisher.id, number))
        if sent_at < subscriber.subscribed_at:
            return
        if arrived_at is not None:
            next_arrival = arrived_at
            verdict.delivered += 1
            verdict.longest_delay_s = max(verdict.longest_delay_s, arrived_at - sent_at)
        elif any(sent_at <= at <= next_arrival for at in announced):
            verdict.reported += 1
        elif next_arrival == float("inf") and ended_at < sent_at + _DEATH_S:
            continue  # the death of a node is not a gap
        else:
            yield f"event {number} from {publisher.node} to {subscriber.node}, sent at {sent_at:.1f}, was lost silently"
