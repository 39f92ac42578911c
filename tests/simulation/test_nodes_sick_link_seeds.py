"""Random runs in which a minority has sick links, beside sessions that mix stored events with other messages (G1f)."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import patch

import pytest

from tests.simulation.marks import WITH_TIMER, slow
from tests.simulation.nodes.run import Setting, first_found, run
from wampha.routing.order.early_events import EarlyEventWaits
from wampha.state.commands import Incarnation

pytestmark = pytest.mark.usefixtures("encrypted_links")

SICK_LINKS = Setting(sick_links=True)
_has_turn = EarlyEventWaits._has_turn


@pytest.mark.parametrize("seed", [9, *map(slow, (1, 5, 14, 17, 19))])
def test_healthy_nodes_keep_their_limits_and_all_nodes_keep_the_order(seed: int) -> None:
    assert run(seed, SICK_LINKS).counts["events"]


def always_wait(turns: EarlyEventWaits, position: int, source: Incarnation) -> bool:
    with patch.object(turns, "overdue", ()):
        return _has_turn(turns, position, source)


def pass_plain_events(turns: EarlyEventWaits, position: int, source: Incarnation) -> bool:
    return source in turns.overdue or _has_turn(turns, position, source)


def pass_prompt_results(turns: EarlyEventWaits, position: int, source: Incarnation) -> bool:
    return position in turns._behind_calls or _has_turn(turns, position, source)


@pytest.mark.release
@WITH_TIMER
@pytest.mark.parametrize(
    ("has_turn", "seed", "message"),
    [(always_wait, 14, "waited"), (pass_plain_events, 17, "in the order"), (pass_prompt_results, 2, "overtook")],
)
def test_the_seeds_notice_a_wrong_wait_of_early_events(has_turn: Callable[..., bool], seed: int, message: str) -> None:
    with patch.object(EarlyEventWaits, "_has_turn", has_turn):
        found = first_found(SICK_LINKS, seed, range(40))
    assert message in str(found.world.violations[0])
