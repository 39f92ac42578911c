"""The samples of paused clients."""

from __future__ import annotations

from typing import NamedTuple

import pytest

from tests.support.disruptions import disruption_counts
from wampha.base.disruptions import User
from wampha.base.metrics import Counters
from wampha.transport.pause_counts import SAMPLED_CLIENTS_MAX, PauseCounts


class Client(NamedTuple):
    user: User
    pending_message: object = None


@pytest.mark.limit("SAMPLED_CLIENTS_MAX")
def test_a_long_queue_counts_from_its_second_sample_and_only_in_part() -> None:
    counters = Counters()
    counts = PauseCounts(counters)
    queue = [Client(User("shop", str(number))) for number in range(3 * SAMPLED_CLIENTS_MAX)]
    counts.sample(dict.fromkeys(queue, "a decision"))
    assert disruption_counts(counters) == {}
    counts.sample(dict.fromkeys(queue[SAMPLED_CLIENTS_MAX:], "a decision"))
    assert disruption_counts(counters) == {"clients_paused": SAMPLED_CLIENTS_MAX}
