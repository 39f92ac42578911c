"""Retained events take one place in a client's queue, and are serialized in steps while it reads (rule 616)."""

from __future__ import annotations

from collections import deque
from types import SimpleNamespace

import pytest

from tests.support.transports import Bench
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.base.metrics import Counters
from wampha.messages.payload import Payload
from wampha.messages.values import Family, dump
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.routing.storage import retained_events
from wampha.routing.storage.retained_events import STEP_BYTES, RetainedSender, Target
from wampha.state.commands import KeptEvent
from wampha.state.stored_event import StoredEvent

LIVE = 999  # the publication id of a live event


def stored(count, size=STEP_BYTES, index=1, family=Family.MSGPACK):
    """Return events whose publication ids count from 0. By default, each takes one step."""
    data = dump(family, ["x" * size])
    events = (KeptEvent(n, f"t{n}", 0, 1, False, b"", b"", family, 1, data) for n in range(count))
    return [StoredEvent(index, place, each) for place, each in enumerate(events)]


class Scene:
    """JSON subscribers with small queues. The test runs each step of the node's scheduler."""

    def __init__(self, policy=SlowPolicy.DISCONNECT):
        self.bench = Bench(client_queue_bytes_max=64 * KIB)
        self.bench.router.slow_clients = policy
        self.steps = deque()
        self.ledger = SimpleNamespace(applied=1)
        self.work = SimpleNamespace(
            has_time=True, call=lambda _, step: self.steps.append(step), begin=lambda _, steps: list(steps)
        )
        ports = SimpleNamespace(work=self.work, ledger=self.ledger, counters=Counters(), outbox=self.bench.delivery)
        self.sender = RetainedSender(ports)
        self.line = self.bench.open_rawsocket()
        self.client = subscribers(self.bench)[0].client

    def send(self, found):
        for subscriber in subscribers(self.bench):
            self.sender.send(subscriber, Target(1, is_pattern=True, takes_binary=False), found)

    def publish(self):
        self.bench.delivery.deliver(subscribers(self.bench), event(publication=LIVE))

    def step(self):
        self.steps.popleft()()

    def finish(self):
        while self.steps:
            self.step()
        self.bench.delivery.flush()

    def received(self):
        return [message[-1] if len(message) < 3 else message[2] for message in messages(self.line)]


@pytest.fixture
def conversions(monkeypatch):
    converted = []
    data_in = Payload.data_in
    monkeypatch.setattr(Payload, "data_in", lambda *given: converted.append(1) or data_in(*given))
    return converted


@pytest.mark.parametrize("policy", SlowPolicy)
def test_more_than_the_queue_holds_arrives_between_the_earlier_and_the_later_messages(policy):
    scene = Scene(policy)
    scene.publish()
    scene.send(stored(20))
    scene.publish()
    scene.step()
    scene.client.send([35, 77])
    scene.send(stored(2))
    scene.finish()
    assert scene.received() == [LIVE, *range(20), LIVE, 77, 0, 1]
    assert not scene.client.slow


@pytest.mark.parametrize(("size", "count"), [(STEP_BYTES, 1), (STEP_BYTES // 4, 4), (0, 161)])
def test_a_step_converts_only_a_few_events(conversions, size, count):
    scene = Scene()
    scene.send(stored(1000, size))
    assert not conversions
    scene.step()
    assert len(conversions) == len(scene.received()) == count


def test_nothing_is_converted_or_copied_while_the_client_does_not_read(conversions):
    scene = Scene()
    scene.line.full()
    scene.send(stored(1000))
    assert not scene.steps and not conversions
    assert scene.client.used_bytes < 10 * KIB
    scene.line.write = lambda _: scene.line.full()
    scene.line.drained()
    scene.finish()
    assert len(conversions) == 1


@pytest.mark.parametrize("has_time", [True, False])
def test_a_few_small_events_leave_at_once_unless_the_node_is_busy(has_time):
    scene = Scene()
    scene.work.has_time = has_time
    scene.send(stored(3, 10, family=Family.JSON))
    assert bool(scene.steps) is not has_time
    scene.finish()
    assert scene.received() == [0, 1, 2]


@pytest.mark.limit("_CONVERTED_BYTES_MAX")  # the oldest payloads are converted again
@pytest.mark.parametrize(("bytes_max", "expected"), [(1024 * KIB, 20), (100, 40)])
def test_subscribers_share_the_conversions(conversions, monkeypatch, bytes_max, expected):
    monkeypatch.setattr(retained_events, "_CONVERTED_BYTES_MAX", bytes_max)
    scene = Scene()
    other = scene.bench.open_rawsocket()
    scene.send(stored(20))
    scene.finish()
    assert len(messages(other)) == len(scene.received()) == 20
    assert len(conversions) == expected


def test_a_closing_connection_first_gets_the_rest():
    scene = Scene()
    scene.send(stored(5))
    scene.step()
    scene.client.close()
    assert not scene.line.half_closed
    scene.finish()
    assert scene.received() == list(range(5))
    assert scene.line.half_closed


def test_a_lost_connection_ends_the_steps(conversions):
    scene = Scene()
    scene.send(stored(5))
    scene.step()
    scene.line.lose()
    scene.finish()
    assert len(conversions) == 1


def test_a_recall_between_two_steps_removes_forbidden_events():
    scene = Scene()
    scene.send(stored(5))
    scene.publish()
    scene.step()
    assert scene.client.recall(lambda header: header.uri in ("t0", "t1", "t4")) == 2
    scene.finish()
    assert scene.received() == [0, 2, 3, LIVE]


def test_an_event_that_is_too_large_for_the_client_is_skipped_and_counted():
    scene = Scene()
    small = scene.bench.open_rawsocket(0x01)  # it accepts 512 bytes
    scene.send([*stored(1), *stored(2, 10, index=0)])
    scene.finish()
    assert len(messages(small)) == 2
    assert scene.bench.counted["events_undeliverable"] == 1


def test_a_client_that_does_not_read_cannot_keep_many_versions_of_the_events():
    scene = Scene()
    scene.line.full()
    for index in (1, 2, 3):
        scene.ledger.applied = index
        scene.send(stored(20, index=index))
    scene.bench.clock.advance(0)
    assert scene.line.aborted
