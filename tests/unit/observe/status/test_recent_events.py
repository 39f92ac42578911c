"""Recent events are kept with their wall-clock time."""

from __future__ import annotations

import pytest

from tests.support.core import FakeClock
from wampha.observe.status.recent_events import EVENTS_MAX, RecentEvents


@pytest.mark.limit("EVENTS_MAX")  # only the latest events are shown
def test_only_the_latest_events_are_kept() -> None:
    clock = FakeClock(epoch_ms=0)
    recent_events = RecentEvents(clock)
    for term in range(EVENTS_MAX + 3):
        recent_events.add("leader", name="a", term=term)
        clock.advance(0.001)
    events = recent_events.events()
    assert len(events) == EVENTS_MAX
    assert events[0] == {"at_ms": 1_000_003, "kind": "leader", "name": "a", "term": 3}
    assert events[-1]["term"] == EVENTS_MAX + 2
