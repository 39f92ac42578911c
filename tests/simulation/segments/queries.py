"""Compare `get_events`, `resume` and `rewind` with a plain list, while limits, deletions and restarts change it.

An ordered history has the topics below `h.a.`, and a plain one all below `h.`. Each round changes them, and then reads
everything before and after some random queries. Those two readings must follow from the publications and the limits.
Each query's result must lie between them, so it is exact unless an event has left meanwhile.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from tests.simulation.segments.cluster import GET_EVENTS, RESUME, ROOMY, RefusedError, SegmentCluster, Session
from wampha.ledger.disk import rewrite_schedule
from wampha.ledger.disk.segment_files import SegmentFiles
from wampha.names.patterns import matcher
from wampha.names.timestamps import iso, read_instant
from wampha.routing.meta import history_resume, history_search
from wampha.routing.runtime.work import SLICE_S
from wampha.state.stored_event import POSITION_MIN

_ORDERED: Final = "h.a."
_PLAIN: Final = "h."
_TOPICS: Final = {"h.a.x.1": 8, "h.a.x.2": 4, "h.a.y.1": 1, "h.b.x.1": 5, "h.b.y.2": 1}  # -> its share of the events
_ORDERED_PATTERNS: Final = (("prefix", _ORDERED), ("prefix", "h.a.x."), ("exact", "h.a.y.1"), ("wildcard", "h.a..1"))
_PATTERNS: Final = (*_ORDERED_PATTERNS, ("prefix", _PLAIN), ("prefix", _PLAIN), ("wildcard", "h..x."))
_LARGE_BYTES: Final = 140_000
_EVENT_BYTES: Final = range(20, 100)  # on the disk, besides the filler
_EXPIRY_S: Final = 3.0  # an event may outlast its age by this time
_OLDEST_PART: Final = 7
_ROUNDS: Final = 8
_QUERIES: Final = 12  # in a round


@dataclass(eq=False)
class Event:
    number: int  # its place in the list
    topic: str
    filler_bytes: int
    publication: int = 0
    time_ms: int = 0  # exact once a reading has had the event
    is_deleted: bool = False

    def __repr__(self) -> str:
        return f"{self.number}"


class Reading(NamedTuple):
    """The events that clients got at one moment."""

    merged: list[Event]  # from both histories
    ordered: list[Event]


Check = Callable[[Reading, Reading], None]  # gets the readings before and after its query


def run_queries(seed: int) -> SegmentCluster:
    """Run a seed, and return its closed cluster with the violations. Even seeds have a standalone node."""
    draw = random.Random(f"queries {seed}")
    histories = [_draw_history(draw, _ORDERED) | {"ordered": True}, _draw_history(draw, _PLAIN)]
    voters = 3 if seed % 2 else 1
    cluster = SegmentCluster(histories, seed=seed, voters=voters, segment_events=draw.choice((1, 3, 5, 70)))
    with cluster, ExitStack() as patches:
        cluster.note(f"{histories}, segments of {cluster.segment_events}")
        patches.enter_context(patch.object(history_resume, "_OLDEST_PART", _OLDEST_PART))
        if draw.random() < 0.7:
            patches.enter_context(patch.multiple(history_search, _FIRST_PART=2, _FULL_PART=9, _SEGMENTS_MAX=3))
        if draw.random() < 0.3:
            patches.enter_context(patch.object(rewrite_schedule, "REWRITE_BYTES", 0))
        cluster.step_s = draw.choice((0, SLICE_S))  # from the next start on
        comparison = Comparison(cluster, draw)
        patches.enter_context(comparison.slow_answers())
        try:
            comparison.run()
        except AssertionError as error:
            if not cluster.violations:
                cluster.violated("queries", f"{type(error).__name__}: {error}")
    return cluster


def _draw_history(draw: random.Random, prefix: str) -> dict[str, Any]:
    return {
        "uri": f"{prefix}*",
        "limit": draw.choice((1, 6, 20)),
        "disk_bytes_max": draw.choice((ROOMY, ROOMY, 1500, 5000, 500_000)),
        "age_s": draw.choice((None, None, 12)),
    }


class Comparison:
    def __init__(self, cluster: SegmentCluster, draw: random.Random) -> None:
        self._cluster: Final = cluster
        self._draw: Final = draw
        self._events: Final[list[Event]] = []
        self._large_share: Final = draw.choice((0, 0, 0.03))
        self._answer_s = 0.0  # a disk's answer reaches the search so much later
        self._unbroken_from = 0  # the number of the first event after the last deletion or restart
        self._last = Reading([], [])
        self._read_count = 0  # the events that were published before `_last`
        self._connect()

    def slow_answers(self) -> Any:
        """Return a patch that lets the tables change between a disk's read and the search's next step."""
        search = SegmentFiles.search

        def search_slowly(files: SegmentFiles, query: Any, unwritten: Any, done: Any) -> None:
            search(files, query, unwritten, partial(self._cluster.timeline.after, self._answer_s, done))

        return patch.object(SegmentFiles, "search", search_slowly)

    def run(self) -> None:
        draw = self._draw
        for _ in range(_ROUNDS):
            self._publish(draw.randint(5, 20 + self._cluster.segment_events))
            self._change()
            if draw.random() < 0.3:
                self._restart()
            self._cluster.run(draw.choice((0, 0.3, 4)))
            before = self._read()
            checks = [self._query(lambda: None) for _ in range(_QUERIES)]
            middle = self._read()
            for check in checks:
                check(before, middle)
            self._answer_s = draw.choice((0.05, 0.4))
            check = self._query(self._change_during_search)
            check(middle, self._read())
            self._cluster.counts["segments"] += len(self._cluster.rows(self._cluster.voters[0]))
        self._check_disks()

    # ---- changes

    def _connect(self) -> None:
        nodes = [*self._cluster.voters, *self._cluster.observers]
        self._writer = Session(self._cluster, self._draw.choice(nodes))
        self._readers = [Session(self._cluster, node) for node in nodes]

    def _publish(self, count: int) -> None:
        draw = self._draw
        while count > 0:
            requests = {}
            for topic in draw.choices(list(_TOPICS), list(_TOPICS.values()), k=min(count, draw.choice((1, 4, 30)))):
                event = Event(len(self._events), topic, _LARGE_BYTES * (draw.random() < self._large_share))
                self._events.append(event)
                requests[event] = self._writer.start_publishing(topic, event.number, "x" * event.filler_bytes)
            for event, request in requests.items():
                event.publication = self._writer.wait(request)[2]
                event.time_ms = int(self._cluster.time * 1000)
            count -= len(requests)

    def _change(self) -> None:
        """Delete one event, a topic, or the topics with a prefix. Or else publish."""
        draw = self._draw
        event = draw.choice(self._events)
        options: dict[str, Any] = {"erase": draw.random() < 0.3}
        (kind,) = draw.choices(("event", "topic", "prefix", "none"), (5, 1, 1, 3))
        if kind == "none":
            self._publish(3)
            return
        if kind == "event":
            self._writer.call("wampha.history.delete", event.topic, options | {"publication": event.publication})
            deleted = [event]
        elif kind == "topic":
            self._writer.call("wampha.history.clear", event.topic, options)
            deleted = [each for each in self._events if each.topic == event.topic]
        else:
            self._writer.call("wampha.history.delete", event.topic[:-1], options | {"match": "prefix"})
            deleted = [each for each in self._events if each.topic.startswith(event.topic[:-1])]
        self._cluster.note(f"deleted {deleted}")
        for each in deleted:
            each.is_deleted = True
        self._unbroken_from = len(self._events)

    def _change_during_search(self) -> None:
        self._cluster.run(self._draw.uniform(0.002, 0.1))
        self._publish(self._draw.choice((1, 10, 40)))
        self._change()
        self._answer_s = 0  # a search may need a hundred further reads

    def _restart(self) -> None:
        cluster = self._cluster
        cluster.run(2)  # a deletion is acknowledged before the disks have it
        is_clean = self._draw.random() < 0.3
        for name in cluster.observers:
            cluster.crash(name)
        for name in cluster.voters:
            if is_clean:
                cluster.shut_down(name)
            else:
                cluster.crash(name, power=True)
        cluster.serve(*cluster.voters, *cluster.observers)
        cluster.until_ready(cluster.voters)
        cluster.counts["restarts"] += 1
        self._unbroken_from = len(self._events)
        self._connect()

    # ---- the two readings

    def _read(self) -> Reading:
        reader = self._draw.choice(self._readers)
        self._epoch = reader.call("wampha.history.position")[0][0]["epoch"]
        began_s = self._cluster.time
        merged = self._events_in(self._pages(reader))
        ordered = []
        page = {"position": POSITION_MIN, "more": True}
        while page["more"]:
            subscription = reader.subscription("prefix", _ORDERED)
            ((page,), _) = reader.call(RESUME, subscription, page["position"], self._epoch, remaining=True)
            ordered += self._events_in(page["events"])
        reading = Reading(merged, ordered)
        self._check_reading(reading, began_s)
        self._last = reading
        self._read_count = len(self._events)
        return reading

    def _pages(self, reader: Session) -> list[dict[str, Any]]:
        """Read all events. Start again if the history has dropped the event at which a page begins."""
        while True:
            try:
                return reader.events(_PLAIN)
            except RefusedError as error:
                if "any more" not in str(error):
                    raise

    def _events_in(self, described: Iterable[dict[str, Any]]) -> list[Event]:
        events = []
        for each in described:
            number, filler = each["args"]
            event = self._events[number]
            assert (each["topic"], each["publication"]) == (event.topic, event.publication), f"{event} has changed"
            assert len(filler) == event.filler_bytes, f"{event} has another payload"
            event.time_ms = int(read_instant(each["timestamp"]))
            events.append(event)
        return events

    def _check_reading(self, reading: Reading, began_s: float) -> None:
        ordered, plain = self._cluster.histories
        for found, former in zip(reading, self._last, strict=True):
            assert found == sorted(set(found), key=_number), f"the events are doubled or out of order: {found}"
            returned = [each for each in found if each.number < self._read_count and each not in former]
            assert not returned, f"{returned} had left, and have returned"
            assert not any(each.is_deleted for each in found), f"a deleted event is among {found}"
        self._check_limits(reading.ordered, _ORDERED, [ordered], began_s)
        self._check_limits(reading.merged, _ORDERED, [ordered, plain], began_s)
        self._check_limits(reading.merged, "h.b.", [plain], began_s)

    def _check_limits(self, found: list[Event], prefix: str, histories: list[dict[str, Any]], began_s: float) -> None:
        """Check that exactly the events are absent that the settings of each of their histories drop."""
        present = set(found)
        for event in self._events:
            if event.is_deleted or not event.topic.startswith(prefix):
                continue
            if event in present:
                ages_s = [each["age_s"] or began_s for each in histories]
                assert began_s - event.time_ms / 1000 < max(ages_s) + _EXPIRY_S, f"{event} has not expired"
            else:
                assert all(self._may_have_left(event, each) for each in histories), f"{event} is lost: {found}"

    def _may_have_left(self, event: Event, history: dict[str, Any]) -> bool:
        if history["age_s"] and self._cluster.time - event.time_ms / 1000 > history["age_s"] - 0.1:
            return True
        own = [each for each in self._events if each.topic.startswith(history["uri"][:-1])]
        earlier = [each for each in own if each.number < event.number]
        from_its_segment = own[max(0, len(earlier) - self._cluster.segment_events + 1) :]
        return sum(each.filler_bytes + _EVENT_BYTES.stop for each in from_its_segment) > history["disk_bytes_max"]

    def _check_disks(self) -> None:
        cluster = self._cluster
        cluster.run(4)
        for name in cluster.voters:
            assert cluster.has_exact_files(name), f"the files of {name} differ from its segments"
            assert not cluster.problems(name).keys() & {"segments_lost", "segments_missing"}, cluster.problems(name)
        kept = cluster.hosts[cluster.voters[0]].node.ledger.tables.kept
        for settings in cluster.histories:
            history = kept.history_named(("realm1", "prefix", settings["uri"][:-1]))
            if history is not None:
                assert history.disk_bytes <= settings["disk_bytes_max"], f"{settings} has {history.segments}"
                assert len(history.events) < settings["limit"] + cluster.segment_events, f"{settings} fills the memory"

    # ---- queries

    def _query(self, meanwhile: Callable[[], None]) -> Check:
        ask = self._draw.choice((self._get_events, self._get_events, self._resume, self._rewind))
        self._cluster.counts["queries"] += 1
        return ask(self._draw.choice(self._readers), meanwhile)

    def _get_events(self, reader: Session, meanwhile: Callable[[], None]) -> Check:
        draw = self._draw
        pattern = draw.choice(_PATTERNS)
        matches = matcher(*pattern)
        known = [each for each in self._last.merged if matches(each.topic)]
        tests: list[Callable[[Event], object]] = [lambda each: matches(each.topic)]
        kwargs: dict[str, Any] = {"reverse": draw.random() < 0.5, "limit": draw.choice((None, None, 1, 5, 33))}
        named = []
        if draw.random() < 0.2:
            kwargs["topic"] = draw.choice(list(_TOPICS))
            tests.append(lambda each: each.topic == kwargs["topic"])
        for name in draw.sample(sorted(_BOUNDS), draw.choice((0, 0, 1, 1, 2)) if known else 0):
            event = draw.choice(known)
            if name.endswith("_time"):
                kwargs[name] = iso(event.time_ms)
            else:
                event = draw.choice((event, event, event, draw.choice(self._events)))
                kwargs[name] = event.publication
                named.append(event)
            tests.append(partial(_BOUNDS[name], event))
        query = f"get_events {pattern} {kwargs}"
        published = len(self._events)
        try:
            described, extras = reader.call(GET_EVENTS, reader.subscription(*pattern), meanwhile=meanwhile, **kwargs)
        except RefusedError as error:
            assert "any more" in str(error), f"{query}: {error}"
            return lambda _, after: _check_absent(query, named, [each for each in after.merged if matches(each.topic)])
        found = self._events_in(described)

        def check(before: Reading, after: Reading) -> None:
            assert all(each in before.merged and matches(each.topic) for each in named), f"{query} knows {named}"
            possible = [each for each in before.merged + self._events[published:] if all(test(each) for test in tests)]
            certain = [each for each in possible if each.number < published and each in after.merged]
            if kwargs["reverse"]:
                possible.reverse()
            _check_page(query, found, possible, certain, kwargs["limit"], has_more=extras.get("more", False))

        return check

    def _resume(self, reader: Session, meanwhile: Callable[[], None]) -> Check:
        draw = self._draw
        pattern = draw.choice(_ORDERED_PATTERNS)
        matches = matcher(*pattern)
        start = self._draw_position()
        position = POSITION_MIN if start is None else start.publication
        first = 0 if start is None else start.number + 1
        limit = draw.choice((None, None, 1, 5, 33))
        remaining = draw.random() < 0.5
        query = f"resume {pattern} after {start}, limit {limit}, remaining {remaining}"
        published = len(self._events)
        unbroken_from = self._unbroken_from
        subscription = reader.subscription(*pattern)
        ((page,), _) = reader.call(
            RESUME, subscription, position, self._epoch, limit, remaining=remaining, meanwhile=meanwhile
        )
        found = self._events_in(page["events"])
        is_unbroken = first > unbroken_from == self._unbroken_from

        def check(before: Reading, after: Reading) -> None:
            owed = [each for each in self._events[first:] if matches(each.topic)]
            if page["missed"]:
                older = [each for each in after.ordered if each.number < first]
                is_far_from_loss = len(older) > self._cluster.segment_events
                assert not (is_unbroken and is_far_from_loss), f"{query} says missed without a loss"
            else:
                passed = [each for each in owed if each.publication <= page["position"]]
                assert found == passed, f"{query} gives {found} instead of {passed}, without missed"
                self._cluster.counts["complete resumes"] += 1
            if page["missed"] and not remaining:
                assert not found, f"{query} gives events with missed"
                return
            possible = [each for each in owed if each in before.ordered or each.number >= published]
            certain = [each for each in possible if each.number < published and each in after.ordered]
            _check_page(query, found, possible, certain, limit, has_more=page["more"])
            later = [each for each in certain if each.publication > page["position"]]
            assert later == [each for each in certain if each not in found], f"{query} ends at another position"
            assert page["more"] or not later, f"{query} does not say that {later} follow"

        return check

    def _rewind(self, reader: Session, meanwhile: Callable[[], None]) -> Check:
        draw = self._draw
        pattern = draw.choice(_ORDERED_PATTERNS)
        matches = matcher(*pattern)
        end = self._draw_position()
        limit = draw.choice((None, None, 1, 5, 33))
        wanted = draw.choice((None, 1, 1_000_000))
        query = f"rewind {pattern} from {end}, limit {limit}, wanted {wanted}"
        published = len(self._events)
        place = (None, None) if end is None else (end.publication, self._epoch)
        subscription = reader.subscription(*pattern)
        ((page,), _) = reader.call(RESUME, subscription, *place, limit, True, wanted=wanted, meanwhile=meanwhile)
        found = self._events_in(page["events"])[::-1]

        def check(before: Reading, after: Reading) -> None:
            assert not page["missed"], f"{query} says missed"
            asked = [each for each in before.ordered + self._events[published:] if matches(each.topic)]
            asked = [each for each in asked if end is None or each.number <= end.number]
            possible = [each for each in asked if each.publication <= page["position"]]
            certain = [each for each in possible if each.number < published and each in after.ordered]
            if any(each.number < published for each in asked[len(possible) :]):
                is_oldest_part = wanted and wanted >= len(after.ordered) and len(possible) >= 1
                assert is_oldest_part, f"{query} skips the newest events"
                self._cluster.counts["rewinds to the oldest"] += 1
            elif wanted == 1_000_000:
                assert len(certain) <= _OLDEST_PART, f"{query} does not begin with the oldest events"
            _check_page(query, found, possible[::-1], certain, limit, has_more=page["more"])

        return check

    def _draw_position(self) -> Event | None:
        ordered = [each for each in self._events if each.topic.startswith(_ORDERED)]
        return self._draw.choice((None, *self._draw.choice((ordered, ordered[-8:]))))


_BOUNDS: Final[dict[str, Callable[[Event, Event], bool]]] = {  # argument -> a test of its event and another one
    "from_time": lambda named, each: each.time_ms >= named.time_ms,
    "after_time": lambda named, each: each.time_ms > named.time_ms,
    "before_time": lambda named, each: each.time_ms < named.time_ms,
    "until_time": lambda named, each: each.time_ms <= named.time_ms,
    "from_publication": lambda named, each: each.number >= named.number,
    "after_publication": lambda named, each: each.number > named.number,
    "before_publication": lambda named, each: each.number < named.number,
    "until_publication": lambda named, each: each.number <= named.number,
}


def _number(event: Event) -> int:
    return event.number


def _check_absent(query: str, named: Sequence[Event], present: Sequence[Event]) -> None:
    assert any(each not in present for each in named), f"{query} does not find one of {named}"


def _check_page(
    query: str, found: list[Event], possible: list[Event], certain: list[Event], limit: int | None, *, has_more: bool
) -> None:
    """Check that a result is a beginning of `possible`, which omits no event of `certain`."""
    assert found == [each for each in possible if each in found], f"{query} gives {found} instead of {possible}"
    assert limit is None or len(found) <= limit, f"{query} gives {found}"
    passed = possible
    if len(found) == limit or has_more:
        passed = possible[: possible.index(found[-1]) + 1] if found else []
    skipped = [each for each in passed if each in certain and each not in found]
    assert not skipped, f"{query} gives {found} without {skipped}"
