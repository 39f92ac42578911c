"""An idle cluster member runs the router's periodic work less often, but never that of its links."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import Mock

import pytest
from twisted.internet.task import Clock

from wampha.node.cluster import LedgerEventDispatcher
from wampha.transport.output.write_batching import WriteBatcher


@pytest.mark.parametrize(
    ("wake", "awake_ticks"),
    [
        (lambda _, write_batcher: write_batcher.begin(), 10),
        (lambda events, _: events.applied([]), 100),
        (lambda events, _: events.on_safe_advanced(), 100),
        (lambda events, _: events.serving_changed(False), 100),
    ],
)
def test_the_router_ticks_less_often_until_input_or_the_ledger_wakes_it(
    wake: Callable[[LedgerEventDispatcher, WriteBatcher], None], awake_ticks: int
) -> None:
    parts, links = Mock(), Mock()
    parts.delivery.write_batcher = write_batcher = WriteBatcher(Clock())
    events = LedgerEventDispatcher("a", parts, links)

    def router_ticks(count: int) -> int:
        parts.router.ticked.reset_mock()
        for _ in range(count):
            events.ticked()
        return int(parts.router.ticked.call_count)

    assert router_ticks(100) == 100
    assert not events.is_quiet()
    assert router_ticks(60) == 10
    assert events.is_quiet()
    wake(events, write_batcher)
    assert not events.is_quiet()
    assert router_ticks(awake_ticks + 5) == awake_ticks
    assert events.is_quiet()
    assert links.on_ledger_tick.call_count == 165 + awake_ticks
