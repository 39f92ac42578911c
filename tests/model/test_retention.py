"""Subscribers get each retained event exactly once, under any interleaving of log and links (P3, P4)."""

from __future__ import annotations

from collections import deque
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from tests.support.core import Cluster, Peer
from wampha.messages.model import Event, Subscribed
from wampha.messages.payload import Payload
from wampha.routing.storage.retention import payload_of
from wampha.state.commands import EventToStore, StoreBatch, decode

NAMES = ("a", "b", "c")
TOPICS = ("com.a", "com.b")

step = st.one_of(
    st.tuples(st.just("publish"), st.sampled_from(NAMES), st.sampled_from(TOPICS), st.booleans()),
    st.tuples(st.just("subscribe"), st.sampled_from(NAMES), st.sampled_from((*TOPICS, "com."))),
    st.tuples(st.just("commit"), st.sampled_from(NAMES)),
    st.tuples(st.just("apply"), st.sampled_from(NAMES), st.integers(1, 3)),
    st.tuples(st.just("claim"), st.sampled_from(NAMES)),
    st.tuples(st.just("carry"), st.sampled_from(NAMES), st.sampled_from(NAMES), st.integers(1, 3)),
)


class World:
    """Three nodes with one publisher each, and subscribers that ask for retained events."""

    def __init__(self) -> None:
        self.cluster = Cluster(*NAMES)
        self.publishers = {name: self.cluster[name].join() for name in NAMES}
        self.subscribers: list[tuple[str, Peer]] = []
        self.count = 0

    def publish(self, name: str, topic: str, retain: bool) -> None:
        self.count += 1
        self.publishers[name].publish(topic, Payload.of([name, self.count, topic, retain]), retain=retain)

    def subscribe(self, name: str, pattern: str) -> None:
        peer = self.cluster[name].join()
        peer.subscribe(pattern, get_retained=True, match="exact" if pattern in TOPICS else "prefix")
        self.subscribers.append((pattern, peer))

    def commit(self, name: str) -> None:
        """Append this node's proposals to the log, and apply it here."""
        self.cluster[name].ledger.commit(min(1, len(self.cluster[name].ledger.queue)))

    def apply(self, name: str, count: int) -> None:
        ledger = self.cluster[name].ledger
        ledger.apply(min(len(self.cluster.log.entries), ledger.applied + count))

    def claim(self, name: str) -> None:
        """Advance this node's `safe` to the index that all nodes have applied (rule 20)."""
        self.cluster[name].ledger.claim(min(node.ledger.applied for node in self.cluster.nodes.values()))

    def carry(self, source: str, target: str, count: int) -> None:
        wire = self.cluster.wires.get((source, target), deque[Any]())
        self.cluster.carry(source, target, min(count, len(wire)))

    def retained(self, pattern: str) -> list[tuple[Any, ...]]:
        """The events that were retained, in the order of the log."""
        commands = [decode(data) for data in self.cluster.log.entries]
        return [
            tuple(payload_of(request.event).args())
            for command in commands
            if isinstance(command, StoreBatch)
            for request in command.requests
            if isinstance(request, EventToStore) and request.event.topic.startswith(pattern)
        ]


@given(st.lists(step, min_size=10, max_size=80))
def test_every_subscriber_gets_the_retained_event_and_all_later_ones_once(steps: list[tuple[Any, ...]]) -> None:
    world = World()
    for name, *arguments in steps:
        getattr(world, name)(*arguments)
    world.cluster.settle()
    for pattern, peer in world.subscribers:
        subscribed, *messages = peer.take()
        assert isinstance(subscribed, Subscribed)
        check(world.retained(pattern), messages)


def check(log: list[tuple[Any, ...]], messages: list[Event]) -> None:
    seen = [tuple(event.payload.args()) for event in messages]
    assert len(seen) == len(set(seen)), "none twice"
    first = [args for args, event in zip(seen, messages, strict=True) if event.details.get("retained")]
    assert seen[: len(first)] == first, "what is retained comes before what is live"
    for topic in TOPICS:
        of_topic = [args for args in log if args[2] == topic]
        begun = [args for args in first if args[2] == topic]
        assert len(begun) <= 1
        expected = of_topic[of_topic.index(begun[0]) :] if begun else of_topic
        assert {args for args in seen if args[2] == topic and args[3]} == set(expected), "none is missing"
    live = seen[len(first) :]
    for name in NAMES:
        numbers = [args[1] for args in live if args[0] == name]
        assert numbers == sorted(numbers), "events of one publisher in their order"
