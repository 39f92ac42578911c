"""On a standalone node, the stored events of many publishers share a log entry (protocol rule 119)."""

from __future__ import annotations

from typing import Any

from tests.support.core import Peer
from tests.unit.routing.standalone import Alone
from wampha.messages.model import Event, Published
from wampha.messages.payload import Payload
from wampha.state.commands import Clear, HistorySpec


class Crowd:
    """A standalone node with a subscriber. Five publishers have just sent an event each, in one iteration."""

    def __init__(self) -> None:
        self.node = Alone(HistorySpec("exact", "stored", 1000, 10**6))
        self.subscriber = Peer(self.node)
        self.subscriber.subscribed("stored")
        self.subscriber.subscribed("plain")
        self.publishers = [Peer(self.node) for _ in range(5)]
        self.iterate()
        for number, publisher in enumerate(self.publishers):
            publisher.publish("stored", Payload.of([number]), acknowledge=True)
        assert self.delivered() == payloads(0, 1, 2)

    def iterate(self, seconds: float = 0.0001) -> None:
        self.node.clock.run_iteration(seconds)
        self.node.counters.turn_began = self.node.clock.now()

    def delivered(self) -> list[Payload]:
        return [event.payload for event in self.subscriber.take()]


def payloads(*values: Any) -> list[Payload]:
    return [Payload.of([each]) for each in values]


def test_events_share_an_entry_until_an_iteration_brings_none() -> None:
    crowd = Crowd()
    before = crowd.node.ledger.applied
    crowd.publishers[4].publish("plain", Payload.of(["plain"]))
    crowd.iterate()
    crowd.publishers[0].publish("stored", Payload.of([5]))
    crowd.iterate()
    assert crowd.delivered() == []
    assert crowd.publishers[4].take() == []
    crowd.iterate()
    assert crowd.delivered() == payloads(3, 4, 5, "plain")
    assert crowd.node.ledger.applied == before + 1
    assert [type(publisher.one()) for publisher in crowd.publishers] == [Published] * 5
    crowd.publishers[1].publish("stored", Payload.of([6]))
    assert crowd.delivered() == payloads(6)


def test_events_that_keep_arriving_are_stored_every_few_milliseconds() -> None:
    crowd = Crowd()
    batches = []
    for number in range(10):
        crowd.publishers[number % 5].publish("stored", Payload.of([number]))
        crowd.iterate(0.0011)
        if delivered := crowd.delivered():
            batches.append(len(delivered))
    assert batches == [7, 5]


def test_publishers_in_separate_iterations_never_wait() -> None:
    crowd = Crowd()
    crowd.node.clock.advance(0.0)
    crowd.delivered()
    for publisher in crowd.publishers * 2:
        crowd.iterate()
        publisher.publish("stored")
        assert len(crowd.delivered()) == 1


def test_a_publisher_still_gets_published_before_its_own_event() -> None:
    crowd = Crowd()
    echoing = [Peer(crowd.node) for _ in range(6)]
    for publisher in echoing:
        publisher.subscribed("stored")
    for publisher in echoing:
        publisher.publish("stored", Payload.of(["own"]), acknowledge=True, exclude_me=False)
        answer, event = publisher.take()[-2:]
        assert (type(answer), type(event), event.publication) == (Published, Event, answer.publication)
    assert crowd.delivered() == payloads(3, 4, *["own"] * 6)


def test_gathered_large_events_displace_only_as_many_older_ones_as_they_must() -> None:
    crowd = Crowd()
    sizes = (900_000, 70_000, 70_000, 70_000)
    for publisher, size in zip(crowd.publishers, sizes, strict=False):
        publisher.publish("stored", Payload.of(["x" * size]))
    for _ in range(3):
        crowd.iterate()
    history = crowd.node.ledger.tables.kept.in_realm("realm1").history("exact", "stored")
    assert [len(each.event.data) // 10_000 for each in history.events] == [0] * 5 + [7] * 3


def test_a_long_queue_of_the_node_s_own_requests_is_applied_in_steps() -> None:
    crowd = Crowd()
    for _ in range(3):
        crowd.iterate()
    ledger = crowd.node.ledger
    before = ledger.applied
    done: list[int] = []
    clears = [Clear("realm1", "exact", "x" * 100_000)] * 300  # each fills a batch
    crowd.node.router._store.writer.store_all(clears, lambda: done.append(ledger.applied - before))
    assert ledger.applied == before + 1
    crowd.node.clock.advance(0.1)
    assert done == [300]
