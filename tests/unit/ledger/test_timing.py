"""The protocol's durations derive from one setting and satisfy the inequalities of section 2."""

from __future__ import annotations

import dataclasses

import pytest

from wampha.config.cluster import ClusterSettings
from wampha.extensions.components.extension import singleton_grace_s
from wampha.ledger.timing import RHO, ROUND_TRIP_S, Timing


def test_the_defaults_match_the_protocol() -> None:
    timing = Timing.of()
    assert (timing.election_min_s, timing.election_max_s, timing.lease_s) == (0.5, 1.0, 1.5)
    assert (timing.leader_lease_s, timing.ping_s, timing.tick_s) == (0.5, 0.1, 0.05)
    assert timing.granted_s == pytest.approx(0.7)
    assert (timing.suspended_s, timing.silence_s, timing.grace_s) == (3.5, 5.0, 5.0)


def test_slower_elections_lengthen_the_lease() -> None:
    timing = Timing.of(1.0)
    assert (timing.election_max_s, timing.lease_s) == (2.0, 2.5)
    assert timing.silence_s >= timing.lease_s + timing.suspended_s


@pytest.mark.parametrize(
    ("field", "value", "named"),
    [
        ("leader_lease_s", 0.2, "LS >= 3 P"),
        ("leader_lease_s", 2.0, "LS <= F"),
        ("ping_s", 0.16, "P <= F / 10"),
        ("tick_s", 0.06, "tick <= P / 2"),
        ("election_min_s", 0.3, "raftMin > 3"),
        ("election_min_s", 1.0, "raftMax > raftMin"),
        ("silence_s", 4.9, "D >= F + S"),
        ("dead_after_s", 1.5, "d > k F"),
        ("grace_s", 1.0, "G >= k F"),
    ],
)
def test_inconsistent_durations_are_refused_with_the_violated_inequality(field: str, value: float, named: str) -> None:
    with pytest.raises(ValueError, match=named.replace("+", r"\+")):
        dataclasses.replace(Timing.of(), **{field: value})


def test_elections_faster_than_the_heartbeat_allows_are_refused() -> None:
    with pytest.raises(ValueError, match="raftMin > 3 append periods"):
        Timing.of(0.3)


@pytest.mark.parametrize("bound", ["ge", "le"])
def test_the_limits_of_the_election_timeout_setting_give_valid_durations(bound: str) -> None:
    [limit] = [
        getattr(each, bound)
        for each in ClusterSettings.model_fields["election_timeout_s"].metadata
        if hasattr(each, bound)
    ]
    timing = Timing.of(limit)
    assert timing.election_min_s == limit
    assert timing.append_s <= timing.quiet_s < timing.election_min_s / 3
    assert timing.leader_lease_s >= 3 * timing.quiet_s + ROUND_TRIP_S


def test_the_default_setting_gives_the_default_durations() -> None:
    assert Timing.of(ClusterSettings.model_fields["election_timeout_s"].default) == Timing.of()


def cluster_with(election_timeout_s: float, dead_after_s: float) -> ClusterSettings:
    given = {"name": "c", "listen": "tcp:1", "advertise": "a:1", "voters": ({"name": "a", "address": "a:1"},)}
    return ClusterSettings(**given, election_timeout_s=election_timeout_s, dead_after_s=dead_after_s)


@pytest.mark.parametrize(
    ("timeout_s", "dead_after_s"), [(0.35, 2), (0.35, 4.7), (0.5, 2), (0.5, 5), (2, 5), (2, 6.5), (2, 8)]
)
def test_rule_472_the_guard_outlasts_an_election_but_acts_before_a_death(timeout_s: float, dead_after_s: float) -> None:
    grace_s = singleton_grace_s(cluster_with(timeout_s, dead_after_s))
    timing = Timing.of(timeout_s, dead_after_s)
    assert dead_after_s <= timing.silence_s
    assert (timing.horizon_s + grace_s) / (1 - RHO) < dead_after_s / (1 + RHO)
    assert timing.granted_s + grace_s > timing.election_max_s + 0.5


@pytest.mark.parametrize(("dead_after_s", "message"), [(2.9, "at least 3 with"), (6.1, "at most 6, its default")])
def test_a_silence_that_does_not_fit_the_election_timeout_is_refused(dead_after_s: float, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        cluster_with(1, dead_after_s)


@pytest.mark.parametrize(
    ("timeout_s", "dead_after_s", "message"), [(0.5, 10, "at most 5,"), (1, 1, "at least 3 "), (0.35, 1, "at least 2 ")]
)
def test_the_first_error_names_a_silence_that_is_valid(timeout_s: float, dead_after_s: float, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        cluster_with(timeout_s, dead_after_s)
