"""One timer serves the timeouts of all calls."""

from __future__ import annotations

import random

from tests.support.core import FakeClock
from wampha.routing.rpc.call_timeouts import Timeouts


def test_each_timeout_expires_on_time_after_most_others_have_ended() -> None:
    clock = FakeClock()
    began = clock.now()
    expired = []
    timeouts = Timeouts(clock=clock, expired=lambda seconds: expired.append((seconds, clock.now() - began)))
    lengths = random.Random(0).sample(range(1, 501), 500)
    started = [timeouts.start(seconds, seconds) for seconds in lengths]
    for timeout in started[100:]:
        timeouts.end(timeout)
    clock.advance(501)
    assert expired == [(seconds, seconds) for seconds in sorted(lengths[:100])]
