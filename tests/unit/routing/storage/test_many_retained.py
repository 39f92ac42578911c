"""Requests on many retained topics run in slices. Here a part has 8 topics, and each step takes a whole slice."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.core import ALL, Cluster, Peer
from tests.support.default_rules import rules_with
from tests.unit.routing.steps import kinds
from wampha.limits import Limits
from wampha.messages.model import Event, Published, Result, Subscribed
from wampha.messages.payload import Payload
from wampha.messages.values import Family
from wampha.names.patterns import matcher
from wampha.routing.rules.permissions import Permission, Permissions
from wampha.routing.storage import retained_clears, retained_search
from wampha.state import retained_table
from wampha.state.event_table import Archive

MEANT = Permission("wampha.", "prefix", frozenset({"call"}))
COUNT = 100


@pytest.fixture(autouse=True)
def _small(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (retained_table, retained_clears):
        monkeypatch.setattr(module, "PART_TOPICS_MAX", 8)
    monkeypatch.setattr(retained_clears, "_AT_ONCE_TOPICS_MAX", 30)
    monkeypatch.setattr(retained_clears, "_BATCH_TOPICS", 8)
    monkeypatch.setattr(retained_search, "_STEP_EVENTS", 5)
    monkeypatch.setattr(retained_search, "_CHANGES_PER_STEP", 1)


class Place:
    """A publisher on node b, and a client on node a, whose slices run only when the test says so."""

    def __init__(self, **limits: Any) -> None:
        self.cluster = Cluster("a", "b", permissions=(ALL, MEANT), limits=Limits(**limits))
        self.node = self.cluster["a"]
        self.publisher, self.client = self.cluster["b"].join(), self.node.join()
        self.values: dict[str, int] = {}  # topic -> its retained value, oldest first
        self._slices: list[Any] = []
        self._count = 0
        call_later = self.node.clock.call_later

        def hold_slices(delay_s: float, call: Any, *args: Any) -> Any:
            is_slice = getattr(call, "__name__", "") == "_start_slice"
            return self._slices.append(call) if is_slice else call_later(delay_s, call, *args)

        self.node.clock.call_later = hold_slices  # type: ignore[method-assign]
        for number in range(COUNT):
            self.publish(f"com.{number}.state")
        for node in self.cluster.nodes.values():
            node.use_up_slices()

    def publish(self, topic: str) -> None:
        self._count += 1
        self.values.pop(topic, None)
        self.values[topic] = self._count
        self.publisher.publish(topic, Payload.of([self._count]), retain=True)
        self.cluster.settle()

    def clear(self, topic: str) -> None:
        self.values.pop(topic, None)
        self.publisher.ask("wampha.retained.clear", topic)
        self.cluster.settle()

    def step(self) -> bool:
        """Run one slice on node a. Return False if there was none."""
        self.cluster.settle()
        if not self._slices:
            return False
        self._slices.pop()()
        self.cluster.settle()
        return True

    def finish(self) -> int:
        """Run all slices, and return their number."""
        return sum(1 for _ in iter(self.step, False))

    def stored(self) -> list[str]:
        (topics,) = {tuple(each.ledger.tables.kept.in_realm("realm1").retained) for each in self.cluster.nodes.values()}
        return list(topics)


@pytest.mark.parametrize(
    ("match", "pattern"), [("prefix", "com."), ("wildcard", "com..state"), ("wildcard", "com..new")]
)
@pytest.mark.parametrize("seed", range(3))
def test_a_search_gives_the_state_at_subscribed_and_then_live_events(match: str, pattern: str, seed: int) -> None:
    place, rng = Place(), random.Random(seed)
    place.client.subscribe(pattern, match=match, get_retained=True)
    steps = 0
    while place.step() and not (messages := place.client.take()):
        steps += 1
        change = rng.choice((place.publish, place.publish, place.clear))
        change(f"com.{rng.randrange(COUNT)}.{rng.choice(('state', 'new'))}")
    assert steps > 10 and type(messages[0]) is Subscribed
    matches = matcher(match, pattern)
    expected = [(topic, [value], True) for topic, value in place.values.items() if matches(topic)]
    assert [(each.details["topic"], each.payload.args(), each.details["retained"]) for each in messages[1:]] == expected
    place.publish("com.1.state")
    place.publish("com.1.new")
    assert kinds(place.client) == [Event] * (matches("com.1.state") + matches("com.1.new"))


def test_events_that_are_published_during_a_search_displace_the_oldest() -> None:
    place = Place(retained_events_sent_max=3)
    place.client.subscribe("com.", match="prefix", get_retained=True)
    for number in range(4):
        place.step()
        place.publish(f"com.{number}.state")
    place.finish()
    assert [each.details["topic"] for each in place.client.take()[1:]] == ["com.1.state", "com.2.state", "com.3.state"]


@pytest.mark.parametrize("request_kind", ["subscribe", "list", "clear"])
def test_later_messages_wait_for_a_sliced_request_however_long_it_takes(request_kind: str) -> None:
    place = Place()
    if request_kind == "subscribe":
        place.client.subscribe("com..none", match="wildcard", get_retained=True)
    else:
        place.client.ask(f"wampha.retained.{request_kind}", "com..state", {"match": "wildcard"})
    place.client.publish("com.1.state", retain=True, acknowledge=True)
    place.step()
    place.node.run(2 * place.node.limits.decide_timeout_s)
    place.cluster.settle()
    assert place.client.take() == []
    place.finish()
    assert kinds(place.client) == [Subscribed if request_kind == "subscribe" else Result, Published]
    assert "com.1.state" in place.stored()


def test_a_wave_of_subscribers_is_answered_one_by_one_and_delays_no_small_request() -> None:
    place = Place()
    wave = [place.node.join() for _ in range(5)]
    for peer in wave:
        peer.subscribe("com.", match="prefix", get_retained=True)
    place.client.subscribe("com.77.", match="prefix", get_retained=True)
    answered: list[Peer] = []
    while place.step():
        now = [peer for peer in (*wave, place.client) if peer.take()]
        assert len(now) <= 1
        answered += now
    assert answered == [place.client, *wave]


def test_a_search_ends_with_its_session_and_leaves_no_route() -> None:
    place = Place()
    place.client.subscribe("com.", match="prefix", get_retained=True)
    place.step()
    assert place.node.ledger.tables.routes
    place.client.client_leaves()
    place.finish()
    assert place.client.take() == [] and not place.node.ledger.tables.routes


def test_no_answer_is_sent_without_a_lease() -> None:
    place = Place()
    place.client.subscribe("com.", match="prefix", get_retained=True)
    place.step()
    place.node.ledger.serve(False)
    place.finish()
    assert place.client.take() == []
    place.node.ledger.serve(True)
    place.finish()
    assert kinds(place.client) == [Subscribed, *[Event] * COUNT]


@pytest.mark.parametrize("family", Family)
def test_a_list_shows_the_topics_of_one_moment(family: Family) -> None:
    place = Place()
    topics = place.stored()
    for pattern in ("", "none"):
        data = Payload.of([pattern, {"match": "prefix"}]).data_in(family)
        place.client.call("wampha.retained.list", Payload(family, 1, data))
    place.step()
    place.clear("com.99.state")
    place.publish("com.99.new")
    assert place.finish() > 10
    assert sorted(each.payload.args() for each in place.client.take()) == [[[]], [topics]]


@pytest.mark.limit("_AT_ONCE_TOPICS_MAX")
@pytest.mark.parametrize(("match", "pattern"), [("wildcard", "com..state"), ("prefix", "com.")])
def test_no_log_entry_of_a_clear_handles_many_topics(match: str, pattern: str, monkeypatch: pytest.MonkeyPatch) -> None:
    place = Place()
    place.publish("org.other")
    work: dict[int, int] = {}
    clear = Archive.clear

    def counted(archive: Archive, match: str, pattern: str) -> int:
        tested = clear(archive, match, pattern)
        if archive is place.node.ledger.tables.kept.of("realm1"):
            work[place.node.ledger.applied] = work.get(place.node.ledger.applied, 0) + tested
        return tested

    monkeypatch.setattr(Archive, "clear", counted)
    for number in range(10):
        place.client.ask("wampha.retained.clear", f"com.{number}.", {"match": "prefix"})
    place.client.ask("wampha.retained.clear", pattern, {"match": match})
    place.finish()
    assert kinds(place.client) == [Result] * 11
    assert place.stored() == ["org.other"]
    assert max(work.values()) <= 30


def test_a_sliced_clear_keeps_what_is_published_meanwhile() -> None:
    place = Place()
    place.client.ask("wampha.retained.clear", "com..state", {"match": "wildcard"})
    while len(place.stored()) == COUNT:
        place.step()
    for topic in ("com.0.state", "com.99.state", "com.99x.state"):
        place.publish(topic)
    assert place.client.take() == []
    place.finish()
    assert kinds(place.client) == [Result]
    assert place.stored() == ["com.0.state", "com.99.state", "com.99x.state"]


@pytest.mark.limit("_CLEARS_WAITING_MAX")  # ERROR unavailable
def test_the_waiting_clears_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_clears, "_CLEARS_WAITING_MAX", 2)
    place = Place()
    for _ in range(4):
        place.client.ask("wampha.retained.clear", "com..state", {"match": "wildcard"})
    assert place.client.one().error == "wamp.error.unavailable"
    place.finish()
    assert kinds(place.client) == [Result] * 3


def test_a_search_omits_a_topic_that_was_forbidden_meanwhile() -> None:
    place = Place()
    place.client.subscribe("com.", match="prefix", get_retained=True)
    for _ in range(3):
        place.step()
    assert place.client.take() == []
    forbidden = [Permission(f"com.{number}.state", "exact", frozenset()) for number in range(100)]
    role = Permissions((ALL, *forbidden), filtered=True)
    place.node.router.reconfigure([rules_with("realm1", {"user": role}), rules_with("realm2", {})])
    place.finish()
    assert type(place.client.one()) is Subscribed
