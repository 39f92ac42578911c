"""Waiters that share one request."""

from __future__ import annotations

import pytest

from wampha.routing.runtime.serial_requests import SerialRequests

Begun = list[list[str]]


@pytest.fixture
def begun() -> Begun:
    return []


@pytest.fixture
def rounds(begun: Begun) -> SerialRequests[str]:
    return SerialRequests(begun.append)


def test_later_waiters_share_the_next_round(rounds: SerialRequests[str], begun: Begun) -> None:
    notified: list[str] = []
    for waiter in "abc":
        rounds.join(waiter)
    assert begun == [["a"]]
    rounds.end(begun[0], notified.append)
    assert (begun, notified) == ([["a"], ["b", "c"]], ["a"])
    rounds.end(begun[1], notified.append)
    assert (len(begun), notified, rounds.current) == (2, ["a", "b", "c"], None)


def test_a_round_that_needs_no_wait_ends_before_join_returns_even_inside_a_waiter() -> None:
    steps: list[str] = []

    def notify(waiter: str) -> None:
        if waiter == "outer":
            rounds.join("inner")
        steps.append(waiter)

    rounds: SerialRequests[str] = SerialRequests(lambda waiters: rounds.end(waiters, notify))
    rounds.join("outer")
    assert steps == ["inner", "outer"]


def test_the_late_end_of_a_dropped_round_does_not_end_a_newer_one(rounds: SerialRequests[str], begun: Begun) -> None:
    rounds.join("a")
    rounds.join("dropped")
    rounds.clear()
    rounds.join("a")
    rounds.end(begun[0], pytest.fail)
    assert begun == [["a"], ["a"]]
    assert rounds.current is begun[1]


def test_the_next_round_begins_even_if_a_waiter_fails(rounds: SerialRequests[str], begun: Begun) -> None:
    rounds.join("a")
    rounds.join("b")
    with pytest.raises(ValueError, match="invalid literal"):
        rounds.end(begun[0], int)
    assert begun == [["a"], ["b"]]
