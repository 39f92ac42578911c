"""A history's `event_bytes_max` and `topic_limit` keep one busy topic from emptying the others."""

import pytest

from tests.support.jobs import QUEUE, World, realm_with
from tests.support.presence import ROLE
from wampha.messages.model import Error, Published
from wampha.messages.payload import Payload

ROOMS = {"uri": "room.*", "limit": 400, "bytes_max": 2**17, "topic_limit": 10, "event_bytes_max": 2000}
LARGE = "x" * 30_000


def realm(**changes):
    role = {**ROLE, "permissions": [*ROLE["permissions"], {"uri": "wamp.*", "allow": {"call": True}}]}
    return realm_with(history=[ROOMS | changes], roles=[role])


def say(world, client, topic, text):
    client.publish(topic, Payload.of([text]), acknowledge=True)
    world.run(0.05)
    return client.take()[-1]


def notes(world):
    return {each.kind: each.message for each in world["a"].counters.problems.current()}


def rooms(world, node):
    history = world[node].ledger.tables.kept.of("app").histories["prefix", "room."]
    return {topic: history.count_of(topic) for topic in history.topics}


@pytest.mark.parametrize(("limit", "left"), [(2000, {"room.1": 1, "room.2": 10}), (None, {"room.2": 10})])
def test_a_busy_room_empties_the_others_only_without_the_limit(limit, left):
    world = World("a", "b", realm=realm(ordered=True, event_bytes_max=limit))
    client = world.client("a")
    say(world, client, "room.1", "hello")
    for text in [LARGE] * 6 + ["x" * 1500] * 12:
        say(world, client, "room.2", text)
    assert rooms(world, "a") == rooms(world, "b") == left


def test_an_ordered_history_refuses_a_larger_event_and_testament():
    world = World("a", realm=realm(ordered=True))
    client = world.client("a")
    refusal = say(world, client, "room.1", "x" * 1800)
    assert refusal.error == "wamp.error.payload_size_exceeded"
    assert "the limit is 2000" in refusal.payload.args()[0]
    client.ask("wamp.session.add_testament", "room.1", ["x" * 1800], {})
    world.run(0.05)
    assert "limits a testament to 1700 bytes" in client.take()[-1].payload.args()[0]


def test_a_plain_history_delivers_a_larger_event_without_keeping_it():
    world = World("a", "b", realm=realm(topic_limit=None))
    client = world.client("a")
    reader = world.client("b")
    reader.subscribe("room.1")
    world.run(0.05)
    reader.take()
    for text in ("first", "second", LARGE):
        assert isinstance(say(world, client, "room.1", text), Published)
    assert [event.payload.args()[0] for event in reader.take()] == ["first", "second", LARGE]
    assert rooms(world, "b") == {"room.1": 2}
    assert "event_bytes_max" in notes(world)["event_too_large"]


@pytest.mark.parametrize("former", [None, 40_000])
def test_a_lower_limit_applies_once_all_nodes_have_it(former):
    world = World("a", "b", realm=realm(ordered=True, event_bytes_max=former))
    client = world.client("a")
    world.reload("a", realm(ordered=True))
    world.run(0.3)
    assert isinstance(say(world, client, "room.1", LARGE), Published)
    assert "node b has other values for realms[app].history[room.]" in notes(world)["setting_waits"]
    world.reload("b", realm(ordered=True))
    world.run(0.3)
    assert isinstance(say(world, client, "room.1", LARGE), Error)
    assert rooms(world, "a") == {"room.1": 1}


def test_a_job_enters_its_queue_although_a_plain_history_omits_it():
    world = World("a", realm=realm_with(QUEUE | {"uri": "room.*"}, history=[ROOMS]))
    client = world.client("a")
    for text in ("small", LARGE):
        assert isinstance(say(world, client, "room.1", text), Published)
    assert world.counts() == {"mail": (2, 0)}
    assert rooms(world, "a") == {"room.1": 1}
