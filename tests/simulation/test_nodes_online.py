"""The retained states of devices end up true (protocol rules 583-589)."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation.marks import slow
from tests.simulation.nodes.run import Setting, first_found, run
from wampha.routing.meta.replaced_states import ReplacedStates
from wampha.routing.meta.testaments import TestamentApi as Api
from wampha.state import apply_events

ONLINE = Setting(online=True)


@pytest.mark.parametrize("seed", [2, *map(slow, (1, 3, 9, 24, 65, 92))])
def test_the_states_end_up_true(seed: int) -> None:
    assert run(seed, ONLINE).counts["states"]


@pytest.mark.release
@pytest.mark.parametrize(
    ("owner", "name", "seed", "symptom"),
    [
        (ReplacedStates, "applied", 0, "is online, but"),
        (apply_events, "report_ordered", 0, "state.ordered."),
        (ReplacedStates, "recover", 2, "is online, but"),
        (Api, "_may_have_inboxes", 0, "is offline, but the MQTT subscriber"),
    ],
    ids=["583", "583 ordered", "585", "586"],
)
def test_the_seeds_notice_a_broken_rule(owner: Any, name: str, seed: int, symptom: str) -> None:
    with patch.object(owner, name, lambda *_: None):
        assert symptom in str(first_found(ONLINE, seed, range(100)))
