"""The comparisons with HAProxy offer the load that they claim, and notice a missed goal."""

import math
from dataclasses import replace
from random import Random

import pytest

from bench.backends.compared import COMPARISONS, PEER, judge
from bench.rig.command import Report


@pytest.mark.parametrize("name", COMPARISONS)
def test_a_seed_fixes_the_calls_and_they_have_the_stated_load(name: str) -> None:
    case = replace(COMPARISONS[name], seconds=500)
    arrivals = list(case.arrivals(Random(1)))
    assert arrivals == list(case.arrivals(Random(1)))
    assert sum(each.work_s for each in arrivals) / (3 * case.seconds) == pytest.approx(case.load, rel=0.07)
    assert {each.node for each in arrivals} == {0, 1, 2}


@pytest.mark.parametrize(
    ("name", "ours", "theirs", "is_met"),
    [
        ("backend-frozen", [math.inf], [math.inf] * 4, True),
        ("backend-frozen", [math.inf], [math.inf] * 3, False),
        ("backend-frozen", [0.1], [0.1], False),  # the freeze had no effect
        ("backend-long", [1.1] * 99 + [9.0], [1.0] * 100, True),
        ("backend-long", [1.1] * 98 + [9.0] * 2, [1.0] * 100, False),
        ("backend-long", [1.1] * 99 + [math.inf], [1.0] * 100, False),
    ],
)
def test_the_verdict(name: str, ours: list[float], theirs: list[float], is_met: bool) -> None:
    variant = COMPARISONS[name].variants[0]
    assert judge(name, variant, [{variant.procedure: ours, PEER: theirs}], Report()) == is_met
