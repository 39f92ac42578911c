"""The tables of recent disruptions."""

from __future__ import annotations

import pytest

from wampha.base.disruptions import DISRUPTED_USERS_MAX, DISRUPTION_TEXT_MAX, Disruptions, Reason, Share, Tally, User

REASON = Reason("test_refused", "requests were refused", "raise the limit")
ANN = User("shop", "ann")


def test_tally_adds_up_five_minutes_and_keeps_the_latest_uri() -> None:
    now = 0.0
    disruptions = Disruptions(lambda: now)
    for minute in range(7):
        now = 60.0 * minute
        disruptions.add(REASON, ANN, f"com.t{minute}", "full")
    now += 10
    assert disruptions.fresh() == [Tally(REASON, 5, 10, [Share(ANN, 5, "com.t6", "full")], [])]
    now += 290
    assert disruptions.fresh() == []


@pytest.mark.limit("DISRUPTED_USERS_MAX", "DISRUPTION_TEXT_MAX")
def test_frequent_user_is_found_in_a_crowd_that_came_first() -> None:
    disruptions = Disruptions(lambda: 0.0)
    long = "x" * 1000
    for number in range(600):
        disruptions.add(REASON, User("shop", str(number % 60)), "", "")
    for number in range(3000):
        disruptions.add(REASON, User(long, f"{number}{long}"), long, long)
        if number % 10 == 0:
            disruptions.add(REASON, ANN, "", "")
    (tally,) = disruptions.fresh()
    assert tally.total == 3900
    assert tally.shares[0].user == ANN
    assert 250 < tally.shares[0].count <= 300
    assert len(tally.shares) <= DISRUPTED_USERS_MAX
    rare = tally.shares[-1]
    assert len(rare.user.realm) == len(rare.user.authid) == len(rare.uri) == len(rare.cause) / 2 == DISRUPTION_TEXT_MAX
