"""How long a node may be without a lease (rule 4)."""

from __future__ import annotations

import pytest

from wampha.ledger.suspension import Suspension
from wampha.ledger.timing import Timing

TIMING = Timing.of()


def suspended() -> bool:
    return True


def seconds_until_too_long(suspension: Suspension) -> float:
    """Tick until the suspension times out, and return the time that has passed."""
    passed_s = TIMING.tick_s
    while not suspension.timed_out(TIMING.tick_s, suspended):
        assert passed_s < 60.0, "never"
        passed_s += TIMING.tick_s
    return passed_s


@pytest.mark.parametrize(("leading", "lease_s"), [(False, TIMING.granted_s), (True, TIMING.leader_lease_s)])
def test_rule_4_the_timeout_is_extended_by_the_unused_lease_time(leading: bool, lease_s: float) -> None:
    suspension = Suspension(TIMING)
    suspension.on_serving(leading=leading)
    most_s = TIMING.suspended_s + TIMING.lease_s - lease_s
    assert seconds_until_too_long(suspension) == pytest.approx(most_s, abs=2 * TIMING.tick_s)


@pytest.mark.parametrize("was_reset", [False, True])
def test_an_incarnation_that_never_served_does_not_time_out(was_reset: bool) -> None:
    suspension = Suspension(TIMING)
    if was_reset:
        suspension.on_serving(leading=False)
        suspension.reset()
    for _ in range(1000):
        assert not suspension.timed_out(TIMING.tick_s, suspended)
