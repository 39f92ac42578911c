"""The checks of stored messages notice each kind of violation, and accept what G7 allows."""

from __future__ import annotations

import pytest

from tests.checkers.receipts import EVENT, JOB, Receipts, check_same_order


def sent(kind: str = EVENT) -> Receipts:
    """`first` is acknowledged before `second` is sent. `slow` overlaps both, and `unanswered` has no answer."""
    receipts = Receipts(kind)
    for value, sent_at, acknowledged_at in (("first", 1, 2), ("second", 3, 4), ("slow", 0, 5)):
        receipts.on_sent(value, sent_at)
        receipts.on_acknowledged(value, acknowledged_at)
    receipts.on_sent("unanswered", 0)
    return receipts


def test_only_an_acknowledged_message_counts_as_lost() -> None:
    assert sent().check_complete(["first", "second", "slow"]) == []
    assert sent().check_complete(["first", "slow", "unanswered"]) == ["lost: 1 of the kind event, such as ['second']"]


@pytest.mark.parametrize(
    ("values", "violations"),
    [
        (["slow", "first", "second", "unanswered"], []),
        (["unanswered", "second", "slow"], []),
        (["first", "other"], ["invented"]),
        (["first", "first"], ["doubled"]),
        (["second", "slow", "first"], ["misordered"]),
    ],
)
def test_a_reading_has_sent_messages_once_and_in_order(values: list[str], violations: list[str]) -> None:
    assert [text.partition(":")[0] for text in sent().check_reading(values)] == violations


def test_jobs_may_have_any_order() -> None:
    assert sent(JOB).check_reading(["second", "first"]) == []


def test_a_repeated_message_may_have_the_place_of_its_first_attempt() -> None:
    receipts = sent()
    receipts.on_sent("unanswered", 6)
    assert receipts.check_reading(["unanswered", "first"]) == []


def test_a_subscriber_has_the_order_of_the_history() -> None:
    assert check_same_order(["a", "b", "c"], ["a", "vanished", "c"]) == []
    assert check_same_order(["a", "b", "c"], ["c", "a"])
