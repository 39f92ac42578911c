"""Simulated runs in which every search for retained events takes several event-loop iterations, with time between."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.simulation.nodes.run import Setting, run
from tests.simulation.programs.run import first_failure, shrink
from wampha.routing.slices import Slices
from wampha.state import retained_table


@pytest.fixture(autouse=True)
def _sliced(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    advance, steps = Slices._advance, []

    def one_slow_step(slices: Slices, _: float) -> bool:
        steps.append(slices)
        slices._spent_s = 0.01
        return advance(slices, 0.0)

    monkeypatch.setattr(Slices, "_advance", one_slow_step)
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 2)
    yield
    assert steps


def test_with_faults_retained_and_live_events_have_no_gap_or_duplicate() -> None:
    world = run(0, Setting(keeps=True))
    assert sum(event.retained for event in world.history.events) > 20


def test_programs_see_the_same_as_with_a_pause_after_each_message() -> None:
    failed = first_failure(range(10))
    assert failed is None, shrink(failed).report()
