"""A process reports a disk's lasting delays, and no single one."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from twisted.internet.task import Clock

from wampha.base.metrics import Counters
from wampha.observe.status.delays import Delays
from wampha.system.clock import ReactorClock


@pytest.mark.parametrize(("slow_samples", "expected"), [(1, (None, False)), (2, (0.5, True))])
def test_a_slow_disk_needs_two_samples_and_is_forgotten(slow_samples: int, expected: tuple[float | None, bool]) -> None:
    reactor, counters, storage = Clock(), Counters(), {"lags": True}
    delays = Delays(counters=counters, clock=ReactorClock(reactor))
    delays.watch(SimpleNamespace(status=lambda: {"leader": "a", "storage": storage}))
    for _ in range(slow_samples):
        counters.distributions["journal_sync_seconds"].add(0.5)
        reactor.advance(1.5)
    assert (delays.status()["sync_s"], delays.status()["rewrite_lags"]) == expected
    storage["lags"] = False
    reactor.pump([1.5] * 20)
    assert (delays.status()["sync_s"], delays.status()["rewrite_lags"]) == (None, False)
