"""Simulated runs in which every job takes several event-loop iterations, with time between."""

from __future__ import annotations

import pytest

from tests.simulation.nodes.run import Setting, run
from tests.simulation.nodes.world import World
from tests.simulation.programs.run import first_failure, shrink
from wampha.routing.access import policy_reload
from wampha.routing.clients import drain
from wampha.routing.meta import wiring
from wampha.routing.runtime.work import SLICE_S, in_steps
from wampha.routing.sessions import kill
from wampha.state import retained_table

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _sliced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(World, "step_s", SLICE_S)
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 2)
    monkeypatch.setattr(in_steps, "__defaults__", (1,))
    monkeypatch.setattr(wiring, "_STEP_CHANGES", 1)
    for module in (drain, kill, policy_reload):
        monkeypatch.setattr(module, "_STEP_SESSIONS", 1)


def test_with_faults_retained_and_live_events_have_no_gap_or_duplicate() -> None:
    world = run(0, Setting(keeps=True))
    assert sum(event.retained for event in world.history.events) > 20


def test_programs_see_the_same_as_with_a_pause_after_each_message() -> None:
    failed = first_failure(range(10))
    assert failed is None, shrink(failed).report()
