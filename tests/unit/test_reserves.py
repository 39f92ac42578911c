"""One user cannot take the last of a shared limit (protocol rules 620, 621)."""

from __future__ import annotations

from itertools import chain

import pytest
from twisted.internet.address import IPv4Address

from tests.support.jobs import World
from tests.support.presence import ROLE
from wampha.base.metrics import Counters
from wampha.limits import KIB, Limits
from wampha.messages.model import Error, Event, Published, Registered, Subscribed
from wampha.messages.payload import Payload
from wampha.routing.meta.history_search import Search
from wampha.routing.storage import lowered_limits
from wampha.state.commands import ExtendedHistorySpec
from wampha.transport.connection_limits import FULL, ConnectionLimit, DescriptorReserve

DELETE = "wampha.history.delete"
INVALID = "wamp.error.invalid_argument"


def realm_with(*history):
    role = {**ROLE, "permissions": [*ROLE["permissions"], {"uri": DELETE, "allow": {"call": True}}]}
    return {"name": "app", "roles": [role], "history": list(history)}


def world_with(*history, **limits):
    return World("a", "b", realm=realm_with(*history), node={"limits": Limits(**limits)})


def granted(world, peer, kind, count):
    world.run(0.1)
    answers = peer.take()
    assert len(answers) == count
    assert {type(each) for each in answers} <= {kind, Error}
    return sum(isinstance(each, kind) for each in answers)


# ---- topics and procedures


@pytest.mark.parametrize(
    ("limit", "request_name", "answer"),
    [("realm_topics_max", "subscribe", Subscribed), ("realm_procedures_max", "register", Registered)],
)
def test_small_users_get_rows_in_a_realm_that_one_user_has_filled(limit, request_name, answer):
    world = world_with(**{limit: 250})

    def ask(node, user, prefix, count):
        peer = world.client(node, user)
        for number in range(count):
            getattr(peer, request_name)(f"{prefix}.{number}")
        return granted(world, peer, answer, count)

    assert ask("a", "carl", "leak", 300) == 250
    assert ask("a", "carl", "tab", 1) == 0
    assert ask("b", "ann", "ann", 10) == 2
    assert sum(ask("a", f"user{number}", f"user{number}", 1) for number in range(30)) == 23


# ---- retained events


def retain(world, peer, prefix, count, text=""):
    for number in range(count):
        peer.publish(f"{prefix}.{number}", Payload.of([text]), retain=True, acknowledge=True)
        if text:
            world.cluster.settle()  # or else the node pauses this publisher
    return granted(world, peer, Published, count)


def test_small_users_retain_events_after_one_user_has_taken_all_topics():
    world = world_with(retained_topics_max=200)
    carl = world.client("a", "carl")
    assert retain(world, carl, "leak", 250) == 200
    assert retain(world, world.client("a", "carl"), "tab", 1) == 0
    assert retain(world, world.client("b", "ann"), "ann", 10) == 2
    assert retain(world, carl, "leak", 5, "new") == 5
    assert sum(retain(world, world.client("a", f"u{number}"), f"u{number}", 1) for number in range(25)) == 18
    assert {len(world[name].ledger.tables.kept.of("app").retained) for name in "ab"} == {220}


def test_small_users_retain_events_after_one_user_has_taken_all_bytes():
    world = world_with(retained_bytes_max=256 * KIB)
    carl = world.client("a", "carl")
    retain(world, carl, "leak", 30, "x" * 10_000)
    assert 0 < retain(world, carl, "rest", 100) < 100
    ann = world.client("b", "ann")
    assert retain(world, ann, "large", 1, "x" * 3000) == 0
    assert retain(world, ann, "ann", 10, "x" * 500) == 3


def test_a_used_reserve_is_no_sign_of_a_lowered_limit():
    world = world_with(retained_topics_max=100)
    retain(world, world.client("a", "carl"), "leak", 100)
    assert retain(world, world.client("a", "ann"), "ann", 1) == 1
    world.run(15, step_s=0.5)
    assert "store_over_limit" not in {each.kind for each in world["a"].counters.problems.current()}


# ---- histories


def counts_after(history, *bursts):
    world = world_with(history)
    peer = world.client("a")
    for topic, count in bursts:
        for number in range(count):
            peer.publish(topic, Payload.of([number]), acknowledge=True)
        assert granted(world, peer, Published, count) == count
    world.run(3, step_s=0.5)
    assert not [kind for name in "ab" for kind, _ in world[name].audit if kind == "deleted_by_setting"]
    (kept,) = world["b"].ledger.tables.kept.of("app").histories.values()
    return {topic: kept.count_of(topic) for topic in kept.topics}


@pytest.mark.parametrize("more", [{}, {"ordered": True}, {"topic_limit": 100}, {"topic_limit": 5000}])
def test_a_busy_topic_leaves_the_others_a_tenth(more):
    history = {"uri": "room.*", "limit": 100, **more}
    bursts = [("room.old", 30), ("room.quiet", 4), ("room.busy", 300), ("room.new", 2), ("room.busy", 300)]
    assert counts_after(history, *bursts) == {"room.old": 4, "room.quiet": 4, "room.new": 2, "room.busy": 100}


@pytest.mark.parametrize("uri", ["room.*", "room.busy"])
def test_a_sole_topic_keeps_exactly_the_limit(uri):
    assert counts_after({"uri": uri, "limit": 100}, ("room.busy", 300)) == {"room.busy": 100}


def test_the_history_of_one_topic_has_no_reserve():
    (spec,) = world_with({"uri": "room.a", "limit": 100})["a"].router.stores.of("app").histories
    assert (spec.events_max, ExtendedHistorySpec.of(spec).topic_events_max) == (100, 0)


def test_a_lower_topic_limit_needs_no_reserve():
    history = {"uri": "room.*", "limit": 100, "topic_limit": 99}
    assert counts_after(history, ("room.a", 99), ("room.b", 300)) == {"room.a": 1, "room.b": 99}


def test_a_stated_topic_limit_is_no_reserve():
    """These limits equal those of `limit: 20` with its reserve."""
    world = world_with({"uri": "room.*", "limit": 22, "topic_limit": 20})
    peer = world.client("a")
    for topic in ["room.quiet", *["room.busy"] * 25]:
        peer.publish(topic, Payload.of([topic]))
    peer.subscribe("room.", match="prefix")
    world.run(0.1)
    peer.ask("wamp.subscription.get_events", peer.take()[-1].subscription)
    world.run(0.1)
    assert [each["args"][0] for each in peer.one().payload.elements()[0]] == ["room.quiet", *["room.busy"] * 20]


class Rooms:
    """A client of a realm with a history for all rooms."""

    def __init__(self, **history):
        self.world = world_with({"uri": "room.*", "limit": 20, **history})
        self._peer = self.world.client("a")

    def _answer(self, request):
        self.world.run(0.1)
        (found,) = [each for each in self._peer.take() if not isinstance(each, Event) and each.request == request]
        return found

    def publish(self, topic, *values):
        """Return the last publication id."""
        for value in values:
            published = self._answer(self._peer.publish(topic, Payload.of([value]), acknowledge=True))
        return published.publication

    def events(self, pattern="room.", **filters):
        subscription = self._answer(self._peer.subscribe(pattern, match="prefix")).subscription
        found = self._answer(self._peer.ask("wamp.subscription.get_events", subscription, **filters))
        return found.error if isinstance(found, Error) else [each["args"][0] for each in found.payload.elements()[0]]

    def resume(self, pattern, **options):
        subscription = self._answer(self._peer.subscribe(pattern, match="prefix")).subscription
        ((page,), *_) = self._answer(
            self._peer.ask("wampha.history.resume", subscription, **options)
        ).payload.elements()
        return {**page, "events": [each["args"][0] for each in page["events"]]}

    def delete(self, topic, **options):
        assert not isinstance(self._answer(self._peer.ask(DELETE, topic, options)), Error)

    def reload(self, **history):
        for name in "ab":
            self.world.reload(name, realm_with({"uri": "room.*", **history}))
        self.world.run(1)


def test_get_events_hides_no_gap_behind_the_reserve():
    rooms = Rooms()
    seen = rooms.publish("room.quiet", "old")
    rooms.publish("room.busy", *range(20))
    assert rooms.events(after_publication=seen) == list(range(20))
    rooms.publish("room.busy", *range(20, 30))
    assert rooms.events() == list(range(10, 30))
    rooms.publish("room.quiet", "new")
    assert rooms.events(after_publication=seen) == INVALID
    assert rooms.events() == [*range(10, 30), "new"]
    assert rooms.events(topic="room.busy", after_publication=seen) == INVALID
    assert rooms.events(topic="room.quiet") == rooms.events("room.q") == ["old", "new"]


def test_an_event_that_follows_the_gap_is_returned():
    rooms = Rooms()
    rooms.publish("room.quiet", "before")
    rooms.publish("room.busy", 0)
    seen = rooms.publish("room.quiet", "after")
    rooms.publish("room.busy", *range(1, 21))
    assert rooms.events() == ["after", *range(1, 21)]
    assert rooms.events(after_publication=seen) == list(range(1, 21))


@pytest.mark.parametrize("history", [{"limit": 1000}, {"limit": 5}, {"uri": "room*", "limit": 1000}])
def test_a_gap_outlasts_a_change_of_the_history(history):
    rooms = Rooms()
    seen = rooms.publish("room.quiet", "old")
    rooms.publish("room.busy", *range(30))
    rooms.reload(**history)
    assert rooms.events(after_publication=seen) == INVALID
    assert rooms.events() == list(range(10, 30))


def test_the_newest_gap_of_the_caller_s_topics_counts():
    rooms = Rooms()
    rooms.publish("room.a.quiet", "old")
    rooms.publish("room.b", "dropped")
    rooms.publish("room.a.busy", *range(21))
    rooms.reload(limit=300)
    rooms.publish("room.b", *["b"] * 300)
    assert rooms.events("room.a") == list(range(1, 21))
    assert rooms.events() == [*range(1, 21), *["b"] * 300]
    rooms.publish("room.b", "b")
    assert rooms.events("room.a") == list(range(1, 21))
    assert rooms.events() == ["b"] * 300


def test_a_gap_outlasts_a_deletion_unless_that_takes_the_whole_topic():
    rooms = Rooms()
    seen = rooms.publish("room.quiet", "old")
    last = rooms.publish("room.busy", *range(30))
    rooms.delete("room.busy", publication=last)
    assert rooms.events(after_publication=seen) == INVALID
    assert rooms.events() == list(range(10, 29))
    rooms.delete("room.b", match="prefix")
    assert rooms.events() == ["old"]
    assert b"room.busy" not in b"".join(rooms.world["b"].ledger.machine.snapshot())


def test_a_history_that_shrinks_in_steps_leaves_no_gap(monkeypatch):
    monkeypatch.setattr(lowered_limits, "_EXCESS_MAX", 20)
    rooms = Rooms(limit=1000)
    rooms.publish("room.filler", *range(30))
    seen = rooms.publish("room.quiet", "old")
    rooms.publish("room.busy", *range(30))
    rooms.reload(limit=10)
    rooms.publish("room.busy", 30)
    assert rooms.events(after_publication=seen) == list(range(31))
    rooms.publish("room.busy", *range(31, 35))
    assert rooms.events(after_publication=seen) == INVALID
    assert rooms.events() == list(range(25, 35))


@pytest.mark.parametrize("history", [{"limit": 100}, {"limit": 110, "topic_limit": 100}])
def test_a_history_that_shrinks_in_steps_keeps_its_quiet_topics(history, monkeypatch):
    monkeypatch.setattr(lowered_limits, "_EXCESS_MAX", 20)
    rooms = Rooms(limit=1000)
    rooms.publish("room.quiet", "old")
    rooms.publish("room.busy", *range(160))
    rooms.reload(**history)
    rooms.publish("room.busy", *range(160, 165))
    assert rooms.events("room.q") == ["old"]
    assert rooms.events("room.b") == list(range(65, 165))


def test_a_rewind_stops_at_a_gap_and_a_catch_up_reports_it():
    rooms = Rooms(ordered=True)
    start = rooms.resume("room.")
    rooms.publish("room.quiet", "old")
    rooms.publish("room.busy", *range(30))
    assert rooms.resume("room.", rewind=True)["events"] == list(range(10, 30))
    assert rooms.resume("room.q", rewind=True)["events"] == ["old"]
    page = rooms.resume("room.", after=start["position"], epoch=start["epoch"], remaining=True)
    assert page["missed"]
    assert page["events"] == ["old", *range(10, 30)]


def publish_during_the_search(rooms, monkeypatch, count):
    """Let another client publish on the busy topic after the next search has taken its first part."""
    publisher = rooms.world.client("b")
    choose = Search.choose

    def interrupted(search, events, *rest):
        first = next(events)
        for _ in range(count):
            publisher.publish("room.busy", Payload.of(["late"]))
        (history,) = rooms.world["a"].ledger.tables.kept.of("app").histories.values()
        while b"late" not in history.events[-1].event.data:
            yield
        return (yield from choose(search, chain([first], events), *rest))

    monkeypatch.setattr(Search, "choose", interrupted)


def test_a_search_stops_at_a_gap_that_has_appeared_meanwhile(monkeypatch):
    rooms = Rooms(limit=50)
    rooms.publish("room.quiet", "old")
    rooms.publish("room.busy", *range(50))
    publish_during_the_search(rooms, monkeypatch, 1)
    assert rooms.events(reverse=True) == list(range(49, 0, -1))


@pytest.mark.parametrize("uri", ["room.*", "room.busy"])
@pytest.mark.parametrize(
    ("argument", "count", "expected"),
    [
        ("after_publication", 1, list(range(2, 50))),
        ("after_publication", 45, INVALID),
        ("from_publication", 45, INVALID),
        ("until_publication", 45, [0, 1]),
    ],
)
def test_a_search_fails_if_the_history_overtakes_it(uri, argument, count, expected, monkeypatch):
    rooms = Rooms(uri=uri, limit=50)
    seen = rooms.publish("room.busy", 0, 1)
    rooms.publish("room.busy", *range(2, 50))
    publish_during_the_search(rooms, monkeypatch, count)
    assert rooms.events(**{argument: seen}) == expected


def test_a_busy_topic_hides_nothing_from_a_caller_that_may_not_receive_it():
    denied = {"uri": "room.busy", "allow": {"publish": True}}
    role = {**ROLE, "permissions": [*ROLE["permissions"], denied]}
    history = {"uri": "room.*", "limit": 20}
    realm = {"name": "app", "roles": [role], "history": [history], "pattern_subscriptions": "filtered"}
    world = World("a", realm=realm)
    peer = world.client("a")
    for topic in ["room.quiet", *["room.busy"] * 25]:
        peer.publish(topic, Payload.of([topic]))
    peer.subscribe("room.", match="prefix")
    world.run(0.1)
    peer.ask("wamp.subscription.get_events", peer.take()[-1].subscription)
    world.run(0.1)
    assert [each["args"][0] for each in peer.one().payload.elements()[0]] == ["room.quiet"]


# ---- connections


def address(number):
    return IPv4Address("TCP", f"10.0.0.{number}", 1000)


def connect(limit, number, count, connections=None):
    accepted = 0
    for _ in range(count):
        if limit.enter(address(number)) is None:
            accepted += 1
            if connections is not None:
                connections.append(number)
        else:
            limit.leave(address(number), refused=True)
    return accepted


def test_other_addresses_connect_after_one_has_taken_all_connections():
    limit = ConnectionLimit(limits=Limits(connections_max=200), counters=Counters())
    assert connect(limit, 1, 250) == 200
    assert limit.is_full
    assert connect(limit, 2, 10) == 2
    assert sum(connect(limit, number, 1) for number in range(3, 50)) == 18


def test_a_trusted_proxy_s_clients_count_under_their_own_addresses():
    limit = ConnectionLimit(limits=Limits(connections_max=200), counters=Counters())

    def through_proxy(number):
        assert limit.enter(address(99), proxy=True) is None
        refusal = limit.hand_over(address(99), address(number))
        if refusal:
            limit.leave(address(99), refused=False)
        return refusal

    assert [through_proxy(1) for _ in range(201)] == [None] * 200 + [FULL]
    assert through_proxy(2) is None


@pytest.mark.parametrize(("descriptors", "large", "small"), [(348, 200, 20), (198, 99, 0)])
def test_one_address_leaves_some_file_descriptors_to_the_others(descriptors, large, small):
    counters, connections = Counters(), []
    limit = ConnectionLimit(limits=Limits(), counters=counters)
    limit.descriptors = reserve = DescriptorReserve(descriptors=descriptors, limits=Limits(), counters=counters)
    reserve.share(connections)
    assert connect(limit, 1, 250, connections) == large
    assert reserve.is_full_for_large and counters["connections_refused_full"] == 250 - large
    assert sum(connect(limit, number, 1, connections) for number in range(2, 50) if reserve.has_place()) == small
