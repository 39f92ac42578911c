"""Measure how the size of an ordered history affects events, resumes and the longest blocking step.

    python -m bench.histories

One router runs without sockets. All times are CPU times.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from tests.support.core import Node
from wampha.messages.payload import Payload
from wampha.state.commands import ExtendedRing

_SIZES: Final = ((1000, 1), (100_000, 1), (100_000, 6))  # (topics, events per topic)
_AGE_S: Final = 3600
_PAYLOAD: Final = Payload.of(["x" * 50])


def _ms(work: Callable[[], Any], times: int = 1) -> float:
    began = time.process_time()
    for _ in range(times):
        work()
    return (time.process_time() - began) * 1000 / times


def measure(topics: int, each: int) -> dict[str, float]:
    """Return milliseconds by operation, for a full history with `each` events on each topic."""
    node = Node(histories=[ExtendedRing("prefix", "user.", topics * each, 256 << 20, True, each, _AGE_S * 1000)])
    node.tick()
    peer = node.join()

    def publish(first: int, count: int) -> None:
        node.ledger.hold = True
        for number in range(first, first + count):
            peer.publish(f"user.{number % topics}.news", _PAYLOAD)
        node.ledger.hold = False
        node.ledger.commit()
        node.clock.advance(0)
        node.ledger.proposed.clear()

    def ask(*args: Any, **kwargs: Any) -> Any:
        peer.ask(*args, **kwargs)
        while not (answers := peer.take()):
            node.clock.advance(0.01)
        return answers[-1].payload.args()

    for first in range(0, topics * each, 100):
        publish(first, 100)
    start = ask("wampha.history.position")[0].values()
    found = {"event": sum(_ms(partial(publish, first, 100)) for first in range(0, 1000, 100)) / 1000}
    exact, prefix = peer.subscribed("user.7.news"), peer.subscribed("user.7.", match="prefix")
    everything, wildcard = peer.subscribed("user.", match="prefix"), peer.subscribed("user..none", match="wildcard")
    assert len(ask("wampha.history.resume", prefix, *start)[0]["events"]) == 1
    for name, subscription in (
        ("topic", exact),
        ("prefix", prefix),
        ("wildcard", wildcard),
        ("1000 events", everything),
    ):
        found[f"resume, {name}"] = _ms(partial(ask, "wampha.history.resume", subscription, *start), 20)
    found["get_events, topic"] = _ms(partial(ask, "wamp.subscription.get_events", exact), 20)
    found["get_events, newest 10"] = _ms(partial(ask, "wamp.subscription.get_events", everything, 10, reverse=True), 20)
    found["start of a snapshot"] = _ms(lambda: node.ledger.machine.begin_snapshot().stop())
    found["full garbage collection"] = _ms(gc.collect)
    node.ledger.hold = True
    node.clock.advance(_AGE_S + 1)
    node.router.ticked()
    steps = []
    while node.ledger.queue:
        steps.append(_ms(lambda: (node.ledger.commit(), node.clock.advance(0))))
    assert not node.ledger.tables.kept.archives["realm1"].has_events()
    found["longest step of expiry"] = max(steps)
    found["snapshot of the losses"] = _ms(lambda: node.ledger.machine.begin_snapshot().stop())
    return found


def main() -> None:
    gc.collect()
    gc.freeze()
    gc.set_threshold(20_000, 10, 10)  # as in a node
    columns = [measure(*size) for size in _SIZES]
    print(f"{'ms; topics x events':26}" + "".join(f"{f'{topics} x {each}':>14}" for topics, each in _SIZES))
    for name in columns[0]:
        print(f"{name:26}" + "".join(f"{column[name]:14.3f}" for column in columns))


if __name__ == "__main__":
    main()
