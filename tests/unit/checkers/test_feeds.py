"""The checker for followers of an ordered history notices each kind of wrong record."""

from __future__ import annotations

import pytest

from tests.checkers.feeds import Findings, Record, check

IDS = {"a0": 10, "b0": 11, "a1": 12, "b1": 13, "a2": 14, "b2": 15}  # each event was sent at the time of its id
ALL = " ".join(IDS)


def published(name: str) -> list[Record]:
    own = [(int(event[1]), publication) for event, publication in IDS.items() if event[0] == name]
    return [["sent", number, "t.x", at] for number, at in own] + [["acknowledged", *each] for each in own]


def record(word: str) -> Record:
    """`a1` is an event, `a1=20` one with another id, `a1=20=new` one of another epoch, and `!13` a report at 13."""
    if word[0] == "!":
        return ["missed", float(word[1:])]
    event, *changes = word.split("=")
    publication = int(changes[0]) if changes else IDS.get(event, 99)
    return ["event", "t.x", event[0], int(event[1]), publication, changes[1] if changes[1:] else "old"]


def checked(*feeds: str, topic: str = "t.", a: list[Record] | None = None) -> Findings:
    records = [(f"feed{number}", topic, "prefix", list(map(record, feed.split()))) for number, feed in enumerate(feeds)]
    return check({"a": a or published("a"), "b": published("b")}, records)


def kinds(findings: Findings) -> set[str]:
    return {violation.partition(":")[0] for violation in findings.violations}


@pytest.mark.parametrize(
    ("feed", "expected"),
    [
        (ALL, set()),
        ("a0 b0 !13.5 a2 b2", set()),
        ("!13.5 a2 b2", set()),
        ("a0 !20", set()),
        ("a0 b0 a1 !13.5 a1=3=new b1=4=new a2=5=new b2=6=new", set()),  # a restored cluster stored a retry again
        ("b0 a1 b1 a2 b2", {"lost"}),
        ("a0 b0 b1 a2 b2", {"lost"}),
        ("a0 b0 a1 b1 a2", {"lost"}),
        ("", {"lost"}),
        ("a0 !20 b0 a1 a2 b2", {"lost"}),  # the report comes too early in the feed
        ("a0 b0 b1 a2 !20 b2", {"lost"}),  # or too late
        ("a0 b0 !12.5 a2 b2", {"lost"}),  # b1 was sent after the report
        ("a0 b0 a1 a1 b1 a2 b2", {"doubled"}),
        (f"{ALL} b2=16", {"doubled"}),
        ("a0 a1 b0 b1 a2 b2", {"reordered"}),
        ("a0 b0 a2=12 b1 a1=14 b2", {"reordered", "stored twice"}),
        ("a0 b0 a1 b1 a2 b2=16", {"stored twice"}),
        ("a0 b0 a1 b1 a2 b2=16=new", set()),
        (f"{ALL} c0", {"unexpected"}),
    ],
)
def test_one_feed(feed: str, expected: set[str]) -> None:
    assert kinds(checked(feed)) == expected


def test_two_feeds_must_agree_on_the_order() -> None:
    other_epoch = "!0 " + " ".join(f"{event}={at}=new" for event, at in IDS.items())  # acknowledgements prove nothing
    assert kinds(checked(ALL, other_epoch)) == set()
    assert kinds(checked(ALL, other_epoch, "b0=10 a0=11 a1 b1 a2 b2")) == {"stored twice"}


def test_a_feed_gets_only_its_topics() -> None:
    assert kinds(checked("", topic="u.")) == set()
    assert kinds(checked("a0", topic="u.")) == {"unexpected"}


def test_each_event_must_be_acknowledged_without_an_error() -> None:
    assert kinds(checked(ALL, a=published("a")[:-1])) == {"unanswered"}
    assert kinds(checked(ALL, a=[*published("a"), ["error", "wamp.error.unavailable", ""]])) == {"error"}


@pytest.mark.parametrize(
    ("feed", "missed", "needless"),
    [(ALL, 0, 0), ("a0 b0 !13.5 a2 b2", 1, 0), ("a0 b0 !12 a1 b1 a2 b2", 1, 1), ("a0 !11 b0 a1 !13 a2 b2 !20", 3, 2)],
)
def test_a_report_without_an_absent_event_is_needless(feed: str, missed: int, needless: int) -> None:
    findings = checked(feed)
    assert (findings.violations, findings.missed, findings.needless) == ([], {"feed0": missed}, needless)
