"""Check that followers of an ordered history got every event once and in order, or were told that they missed some.

The checker reads only the clients' records (`tests/chaos/followers.py`), and never asks the router. Each publisher
numbers its events and repeats them until they are acknowledged. So each feed must get all that match its topic.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final, NamedTuple

Record = list[Any]
Key = tuple[str, int]  # publisher and number


@dataclass
class Findings:
    """The violations and counts of one run."""

    violations: list[str] = field(default_factory=list)
    published: int = 0
    delivered: int = 0
    reconnects: int = 0
    missed: dict[str, int] = field(default_factory=dict)  # feed -> times that it reported missed events
    needless: int = 0  # such reports that explain no absent event


class _Sent(NamedTuple):
    topic: str
    at: float


def matches(pattern: str, match: str, topic: str) -> bool:
    return topic.startswith(pattern) if match == "prefix" else topic == pattern


def check(publishers: Mapping[str, list[Record]], feeds: Iterable[tuple[str, str, str, list[Record]]]) -> Findings:
    """Check the records of each publisher and each feed. A feed has a name, a topic, a match policy and records."""
    checker = _Checker()
    for name, records in publishers.items():
        checker.read_publisher(name, records)
    for feed in feeds:
        checker.read_feed(*feed)
    checker.compare_acknowledgements()
    return checker.findings


class _Checker:
    def __init__(self) -> None:
        self.findings: Final = Findings()
        self._sent: Final[dict[Key, _Sent]] = {}  # in each publisher's order
        self._acknowledged: Final[dict[Key, int]] = {}  # event -> publication id
        self._ids: Final[dict[Key, dict[Any, int]]] = defaultdict(dict)  # event -> epoch -> id that a feed saw

    def _violated(self, text: str) -> None:
        self.findings.violations.append(text)

    def read_publisher(self, name: str, records: list[Record]) -> None:
        for kind, *fields in records:
            if kind == "sent":
                self._sent[name, fields[0]] = _Sent(*fields[1:])
                self.findings.published += 1
            elif kind == "acknowledged":
                self._acknowledged[name, fields[0]] = fields[1]
            elif kind == "error":
                self._violated(f"error: {name} got {fields}")
        self.findings.reconnects += max(0, sum(record[0] == "joined" for record in records) - 1)

    def read_feed(self, name: str, pattern: str, match: str, records: list[Record]) -> None:
        stretches: list[list[Record]] = [[]]  # the events between two reports of missed events
        reports: list[float] = []
        for record in records:
            if record[0] == "missed":
                stretches.append([])
                reports.append(record[1])
            elif record[0] == "event":
                stretches[-1].append(record)
        expected = {key: sent for key, sent in self._sent.items() if matches(pattern, match, sent.topic)}
        places: dict[Key, list[int]] = defaultdict(list)  # event -> the stretches that have it
        for place, events in enumerate(stretches):
            for key in self._check_stretch(name, events, expected):
                places[key].append(place)
        self.findings.delivered += sum(map(len, stretches))
        self.findings.missed[name] = len(reports)
        self.findings.needless += len(reports) - len(self._check_losses(name, expected, places, reports))

    def _check_stretch(self, name: str, events: list[Record], expected: Mapping[Key, _Sent]) -> set[Key]:
        """Check for duplicates and order. If all feeds see the same rising ids, they also agree on one order."""
        seen: set[Key] = set()
        newest: dict[str, int] = {}  # publisher -> number
        for _, topic, publisher, number, publication, epoch in events:
            key = (publisher, number)
            if key not in expected or expected[key].topic != topic:
                self._violated(f"unexpected: {name} got {key} on {topic}")
            elif key in seen:
                self._violated(f"doubled: {name} got {key} twice")
            elif number < newest.get(publisher, -1):
                self._violated(f"reordered: {name} got {key} after {newest[publisher]}")
            elif self._ids[key].setdefault(epoch, publication) != publication:
                self._violated(f"stored twice: {name} got {key} as {publication}, and another feed as {self._ids[key]}")
            seen.add(key)
            newest[publisher] = number
        for one, two in pairwise(events):
            if one[4] > two[4]:  # also in a new epoch, because it continues the positions unless it reports a loss
                self._violated(f"reordered: {name} got {two} after {one}")
        return seen

    def _check_losses(
        self, name: str, expected: Mapping[Key, _Sent], places: Mapping[Key, list[int]], reports: list[float]
    ) -> set[int]:
        """Find events that are absent without a report. Return the reports that explain an absent event.

        Such a report lies between the publisher's previous and next events in the feed, and after the event was sent.
        """
        useful: set[int] = set()
        for publisher in dict.fromkeys(publisher for publisher, _ in expected):
            first, absent = 0, []
            for key in (*(key for key in expected if key[0] == publisher), None):
                if key is not None and key not in places:
                    absent.append(key)
                    continue
                if absent:
                    last = len(reports) if key is None else max(places[key])
                    fitting = [report for report in range(first, last) if reports[report] >= expected[absent[0]].at]
                    useful.update(fitting)
                    covered_until = max((reports[report] for report in fitting), default=-math.inf)
                    if lost := [each for each in absent if expected[each].at > covered_until]:
                        self._violated(f"lost: {name} lacks {len(lost)} events from {lost[0]} on")
                first, absent = (0 if key is None else min(places[key])), []
        return useful

    def compare_acknowledgements(self) -> None:
        """Check that each event was acknowledged, with an id that the feeds saw. A new epoch may store it again."""
        one_epoch = len({epoch for ids in self._ids.values() for epoch in ids}) <= 1
        for key in self._sent:
            if key not in self._acknowledged:
                self._violated(f"unanswered: {key}")
            elif one_epoch and (ids := self._ids.get(key)) and self._acknowledged[key] not in ids.values():
                self._violated(f"stored twice: {key} was acknowledged as {self._acknowledged[key]}, but seen as {ids}")
