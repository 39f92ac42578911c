"""Several queues in memory become one sequence of copies (protocol rule 560)."""

from __future__ import annotations

import pytest

from wampha.extensions.mqtt.inbox_copies import MergedQueues, SharedEvent


@pytest.mark.parametrize(
    ("queues", "copies"),
    [
        (["c", "bc", "abc", ""], 3),
        (["axb", "yab", "abz"], 5),
        (["abc", "bac"], 4),  # they disagree about the order
        (["aab", "ab"], 3),  # one has a message twice
    ],
)
def test_each_queue_keeps_its_order_with_few_copies(queues: list[str], copies: int) -> None:
    events = {letter: SharedEvent(letter, None) for letter in "".join(queues)}
    merged = MergedQueues[int]()
    for owner, queue in enumerate(queues):
        merged.add(owner, [events[letter] for letter in queue])
    taken = list(merged.take())
    assert len(taken) == copies
    for owner, queue in enumerate(queues):
        assert "".join(letter for letter, owners in taken if owner in owners) == queue
