"""The commands that measure event-loop iterations work. Checking the durations needs a quiet machine."""

from __future__ import annotations

import pytest

from tests.integration.large_messages import MEGABYTE, PAYLOADS, started, waits
from tests.integration.turns import fan_out, forwarded, mass_leave, measure


@pytest.mark.parametrize("case", [fan_out, forwarded, mass_leave])
def test_event_loop_iterations_of_a_real_node_are_measured(case: object) -> None:
    line = measure(case, 80)  # type: ignore[arg-type]
    assert "longest turn" in line
    assert "longest turn 0 ms" not in line


def test_the_delay_that_a_large_message_causes_others_is_measured() -> None:
    with started(1) as nodes:
        busy, idle = waits(nodes, ["deflate/json", "rawsocket/cbor"], PAYLOADS["records"](2 * MEGABYTE), 1)
    assert min(busy) > 0
    assert min(idle) > 0
