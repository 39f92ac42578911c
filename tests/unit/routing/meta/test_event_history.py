"""`wamp.subscription.get_events` (advanced profile, "Event History")."""

from __future__ import annotations

import random
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import cbor2
import pytest

from tests.support.core import Cluster, Peer
from tests.support.default_rules import rules_with
from tests.support.tiny_blocks import use_tiny_blocks
from wampha.limits import Limits
from wampha.messages.model import Error, Result
from wampha.messages.payload import Payload
from wampha.messages.values import Family
from wampha.routing.meta.history_search import Search
from wampha.routing.rules.permissions import ACTIONS, Permission, Permissions
from wampha.routing.sessions.session import Session
from wampha.state.commands import Down, HistorySpec
from wampha.state.stored_event import StoredEvent

GET_EVENTS = "wamp.subscription.get_events"
LOG = HistorySpec("prefix", "com.log", 100, 10**6)
ALL = Permission("", "prefix", frozenset(ACTIONS))


class Place:
    """A publisher on node a, and a caller on a or b."""

    def __init__(self, asked_on: str, *specs: HistorySpec, **options: Any) -> None:
        self.cluster = Cluster("a", "b", histories=specs or (LOG,), **options)
        self.publisher = self.cluster["a"].join()
        self.home = self.cluster[asked_on]
        self.asker = self.home.join()

    def publish(self, *numbers: Any, topic: str = "com.log.auth", **options: Any) -> list[int]:
        """Publish the events and return their publication ids."""
        for number in numbers:
            self.cluster["a"].clock.epoch_ms += 1000
            self.publisher.publish(topic, Payload.of([number]), acknowledge=True, **options)
            self.cluster.settle()
        return [message.publication for message in self.publisher.take()]

    def subscribed(self, topic: str = "com.log.auth", **options: Any) -> int:
        self.asker.subscribe(topic, **options)
        self.cluster.settle()
        subscription: int = self.asker.one().subscription
        return subscription

    def ask(self, subscription: Any, *args: Any, asker: Peer | None = None, **kwargs: Any) -> Any:
        asker = asker or self.asker
        asker.call(GET_EVENTS, Payload.of([subscription, *args], kwargs))
        self.cluster.hear(self.home.incarnation.name)  # a node asks the others about an unknown publication
        (answer,) = (message for message in asker.take() if isinstance(message, Result | Error))
        return answer

    def events(self, subscription: int, *args: Any, **kwargs: Any) -> list[Any]:
        """Return the payloads in the history's answer."""
        answer = self.ask(subscription, *args, **kwargs)
        assert isinstance(answer, Result), answer.payload.args()
        return [event["args"][0] for event in answer.payload.args()]


@pytest.fixture(params=["a", "b"], ids=["one-node", "across-nodes"])
def place(request: pytest.FixtureRequest) -> Place:
    return Place(request.param)


def at(second: int) -> str:
    return f"2001-09-09T01:46:{40 + second:02}.000Z"


# ---- contents


@pytest.mark.feature("event_history")
def test_an_event_has_the_format_of_the_specification(place: Place) -> None:
    (publication,) = place.publish("hello", disclose_me=True)
    subscription = place.subscribed()
    answer = place.ask(subscription)
    assert answer.payload.args() == [
        {
            "timestamp": at(1),
            "subscription": subscription,
            "publication": publication,
            "topic": "com.log.auth",
            "details": {
                "publisher": place.publisher.session,
                "publisher_authid": place.publisher.client_handler.session.authid,  # type: ignore[union-attr]
                "publisher_authrole": "user",
            },
            "args": ["hello"],
        }
    ]
    assert answer.payload.kwargs() == {}


@pytest.mark.feature("event_history")
def test_each_subscription_has_the_history_of_what_it_matches(place: Place) -> None:
    place.publish(1)
    place.publish(2, 3, 4, topic="com.log.basket")
    place.publish(5, topic="com.log.checkout")
    place.publish(6, topic="com.other")
    assert place.events(place.subscribed("com.log.auth")) == [1]
    assert place.events(place.subscribed("com.log.basket")) == [2, 3, 4]
    by_prefix = place.subscribed("com.log", match="prefix")
    assert place.events(by_prefix) == [1, 2, 3, 4, 5]
    assert place.events(place.subscribed("com..auth", match="wildcard")) == [1]
    assert place.events(by_prefix, topic="com.log.basket") == [2, 3, 4]
    assert place.events(by_prefix, topic="com.log") == []
    (first, *_) = place.ask(by_prefix).payload.args()
    assert first["details"] == {"topic": "com.log.auth"}


def test_events_of_several_histories_come_once_and_in_order() -> None:
    place = Place("b", LOG, HistorySpec("exact", "com.log.auth", 2, 10**6), HistorySpec("exact", "com.audit", 9, 10**6))
    for number in range(6):
        place.publish(number, topic="com.audit" if number % 2 else "com.log.auth")
    assert place.events(place.subscribed("com.", match="prefix")) == list(range(6))
    assert place.events(place.subscribed("com.log.auth")) == [0, 2, 4]


def test_events_of_a_removed_history_are_hidden_unless_their_topic_still_has_a_history() -> None:
    last, audit = HistorySpec("exact", "com.log.auth", 1, 10**6), HistorySpec("exact", "com.audit", 9, 10**6)
    place = Place("b", LOG, last, audit)
    place.publish(1, 2)
    place.publish(3, topic="com.audit")
    exact, prefix = place.subscribed(), place.subscribed("com.", match="prefix")
    wider = HistorySpec("prefix", "com.", 9, 10**6)
    for specs, of_prefix in [((last,), [1, 2]), ((LOG, audit), [1, 2, 3]), ((wider,), [1, 2, 3])]:
        for node in place.cluster.nodes.values():
            node.router.reconfigure([rules_with("realm1", {"user": Permissions((ALL,))}, histories=specs)])
        place.cluster.settle()
        assert (place.events(exact), place.events(prefix)) == ([1, 2], of_prefix)


def test_payloads_of_every_family_and_empty_ones_are_returned(place: Place) -> None:
    place.publisher.publish("com.log.auth", Payload(Family.JSON, 2, b'["\\u0000AAE="],{"k":[1.5,null]}'))
    place.publisher.publish("com.log.auth", Payload(Family.CBOR, 1, b"\x81\x01"))
    place.publisher.publish("com.log.auth")
    place.publisher.publish("com.log.auth", Payload(Family.CBOR, 1, b"\x81\xd9\x12\x34\x01"))  # a tag
    place.publisher.publish("com.log.auth", Payload(Family.CBOR, 1, cbor2.dumps([10**5000])))
    place.cluster.settle()
    first, second, third, fourth, fifth = place.ask(place.subscribed()).payload.args()
    assert (first["args"], first["kwargs"]) == ([b"\x00\x01"], {"k": [1.5, None]})
    assert (second["args"], "kwargs" in second) == ([1], False)
    assert "args" not in third
    assert fourth["args"] == [1]
    assert "args" not in fifth
    assert "4300 digits" in fifth["details"]["unreadable"]


def test_events_are_in_log_order_regardless_of_node_clocks() -> None:
    place = Place("b")
    other = place.cluster["b"].join()
    place.cluster["b"].clock.epoch_ms -= 3_600_000
    place.publish(1)
    other.publish("com.log.auth", Payload.of([2]))
    place.cluster.settle()
    place.publish(3)
    subscription = place.subscribed()
    assert place.events(subscription) == [1, 2, 3]
    assert place.events(subscription, before_time=at(0)) == [2]


@pytest.mark.after_death("event_history")
def test_every_node_gives_the_same_answer_and_a_late_one_too() -> None:
    place = Place("b")
    place.publish(*range(10))
    subscription = place.subscribed()
    place.cluster.log.append(Down(place.cluster["a"].incarnation, 1))
    del place.cluster.nodes["a"]
    place.cluster.settle()
    late = place.cluster.add("late")
    late.ledger.install(place.home.ledger.machine, place.home.ledger.applied)
    answers = [place.ask(subscription, asker=node.join()).payload for node in (place.home, late)]
    assert answers[0] == answers[1]
    assert len(answers[0].args()) == 10


# ---- conditions


@pytest.mark.feature("event_history")
def test_limit_and_reverse(place: Place) -> None:
    place.publish(*range(5))
    subscription = place.subscribed()
    assert place.events(subscription, limit=2) == [0, 1]
    assert place.events(subscription, reverse=True) == [4, 3, 2, 1, 0]
    assert place.events(subscription, reverse=True, limit=2) == [4, 3]
    assert place.events(subscription, reverse=False, limit=99) == [0, 1, 2, 3, 4]
    assert place.events(subscription, 3) == [0, 1, 2]
    assert place.events(float(subscription), limit=1) == [0]


@pytest.mark.feature("event_history")
def test_times(place: Place) -> None:
    place.publish(*range(5))
    subscription = place.subscribed()
    assert place.events(subscription, from_time=at(3)) == [2, 3, 4]
    assert place.events(subscription, after_time=at(3)) == [3, 4]
    assert place.events(subscription, before_time=at(3)) == [0, 1]
    assert place.events(subscription, until_time=at(3)) == [0, 1, 2]
    assert place.events(subscription, from_time=at(2), before_time="2001-09-09T03:46:44+02:00") == [1, 2]
    assert place.events(subscription, after_time=at(9)) == []


@pytest.mark.feature("event_history")
def test_publications(place: Place) -> None:
    ids = place.publish(*range(5))
    subscription = place.subscribed()
    assert place.events(subscription, from_publication=ids[3]) == [3, 4]
    assert place.events(subscription, after_publication=ids[3]) == [4]
    assert place.events(subscription, before_publication=float(ids[3])) == [0, 1, 2]
    assert place.events(subscription, until_publication=ids[3]) == [0, 1, 2, 3]
    assert place.events(subscription, from_publication=ids[3], until_publication=ids[1]) == []
    assert place.events(subscription, after_publication=ids[0], reverse=True, limit=2) == [4, 3]
    pages: list[Any] = []
    last: dict[str, Any] = {}
    while page := place.ask(subscription, limit=2, **last).payload.args():
        pages.append([event["args"][0] for event in page])
        last = {"after_publication": page[-1]["publication"]}
    assert pages == [[0, 1], [2, 3], [4]]


def test_a_realm_may_answer_as_crossbar_does() -> None:
    place = Place("b", history_as_list=True)
    place.publish(*range(12))
    subscription = place.subscribed()

    def seen(*args: Any, **kwargs: Any) -> list[Any]:
        (events,) = place.ask(subscription, *args, **kwargs).payload.args()
        return [event["args"][0] for event in events]

    assert seen() == list(range(11, 1, -1))
    assert seen(2) == [11, 10]
    assert seen(limit=2, reverse=False) == [0, 1]
    assert seen(100, after_publication=place.publish(12)[0]) == []
    place.publisher.publish("com.log.auth", Payload.of([]))
    place.cluster.settle()
    ((event,),) = place.ask(subscription, 1).payload.args()
    assert (event["args"], event["kwargs"]) == ([], {})
    assert event["time_ns"] == place.cluster["a"].clock.wall_ms() * 1_000_000


# ---- permissions


@pytest.mark.feature("event_history")
def test_name_lists_are_respected_and_events_for_specific_sessions_are_not_stored(place: Place) -> None:
    authid = place.asker.client_handler.session.authid  # type: ignore[union-attr]
    place.publish(1, eligible_authrole=["admin"])
    place.publish(2, eligible_authid=[authid])
    place.publish(3, exclude_authid=[authid])
    place.publish(4, eligible=[place.asker.session])
    place.publish(5, exclude=[place.publisher.session])
    place.publish(6, exclude_authrole=["admin"], exclude_me=False)
    subscription = place.subscribed()
    assert place.events(subscription) == [2, 6]
    other = place.home.join()
    assert place.events(subscription, asker=other) == [3, 6]


def test_reading_a_history_needs_the_subscribe_permission() -> None:
    secret = Permission("com.log.auth", "exact", frozenset(ACTIONS) - {"subscribe"})
    place = Place("a", permissions=[ALL])
    subscription = place.subscribed()
    other = Cluster("c", histories=[LOG], permissions=[ALL, secret])["c"]
    other.ledger.install(place.home.ledger.machine, place.home.ledger.applied)
    assert place.ask(subscription, asker=other.join()).error == "wamp.error.not_authorized"


def test_retained_events_and_history_go_together(place: Place) -> None:
    place.publish(1, 2, retain=True)
    place.publish(3)
    subscription = place.subscribed()
    assert place.events(subscription) == [1, 2, 3]
    peer = place.home.join()
    peer.subscribe("com.log.auth", get_retained=True)
    assert [message.payload.args() for message in peer.take()[1:]] == [[2]]


# ---- limits


def test_a_history_is_limited_in_events_and_the_oldest_go_first() -> None:
    place = Place("b", HistorySpec("prefix", "com.log", 3, 10**6))
    ids = place.publish(*range(5))
    subscription = place.subscribed()
    assert place.events(subscription) == [2, 3, 4]
    refusal = place.ask(subscription, after_publication=ids[0])
    assert refusal.error == "wamp.error.invalid_argument"


def test_a_history_is_limited_in_bytes() -> None:
    place = Place("b", HistorySpec("prefix", "com.log", 100, 150_000))
    place.publish(*("x" * 60_000 for _ in range(5)))
    assert len(place.events(place.subscribed())) == 2


@pytest.mark.parametrize("size", [1_100_000, 2_200_000], ids=["above its bytes_max", "above the size limit"])
def test_an_oversized_event_is_refused_unless_it_needs_no_acknowledgement(place: Place, size: int) -> None:
    subscription = place.subscribed()
    place.publisher.publish("com.log.auth", Payload.of(["x" * size]), acknowledge=True)
    place.cluster.settle()
    assert place.publisher.one().error == "wamp.error.payload_size_exceeded"
    assert not place.asker.take()
    place.publisher.publish("com.log.auth", Payload.of(["x" * size]))
    place.cluster.settle()
    assert len(place.asker.one().payload.args()[0]) == size
    assert place.events(subscription) == []
    assert place.cluster["a"].counters["events_too_large_to_keep"] == 2


def test_a_caller_reads_past_an_event_that_it_cannot_receive(place: Place) -> None:
    subscription = place.subscribed()
    place.publish("x" * 90_000, "x" * 100_000, "small")
    place.asker.take()
    place.asker.client.group = SimpleNamespace(bytes_max=100_000)
    fits, too_large, later = place.ask(subscription).payload.args()
    assert (len(fits["args"][0]), later["args"]) == (90_000, ["small"])
    assert "args" not in too_large and "accepts at most 100000" in too_large["details"]["unreadable"]


@pytest.mark.limit("history_events_answered_max", "history_bytes_answered_max")  # the answer has `more: true`
def test_a_truncated_answer_says_that_there_are_more_events() -> None:
    limits = Limits(history_events_answered_max=3, history_bytes_answered_max=1024)
    place = Place("b", limits=limits)
    place.publish(*range(5))
    place.publish(*("x" * 400 for _ in range(3)), topic="com.log.large")
    answer = place.ask(place.subscribed())
    assert len(answer.payload.args()) == 3
    assert answer.payload.kwargs() == {"more": True}
    assert place.ask(place.subscribed(), limit=3).payload.kwargs() == {}
    answer = place.ask(place.subscribed("com.log.large"))
    assert len(answer.payload.args()) == 2
    assert answer.payload.kwargs() == {"more": True}
    assert place.home.counters["history_answers_cut"] == 2


# ---- bad input


@pytest.mark.parametrize(
    ("args", "kwargs"),
    [
        ([], {}),
        (["x"], {}),
        ([None], {}),
        *(([0], {"limit": limit}) for limit in (0, -1, "2", 1.5, True)),
        ([0, 0], {}),
        *(([0], {"reverse": value}) for value in (1, "yes")),
        *(([0], {"topic": value}) for value in (1, ["com.log"])),
        *(
            ([0], {f"{name}_time": value})
            for name, value in zip(
                ("from", "after", "before", "until"), ("now", 5, "2001-02-30T00:00:00Z", ""), strict=True
            )
        ),
        *(
            ([0], {f"{name}_publication": value})
            for name, value in zip(("from", "after", "before", "until"), ("1", True, 5, [1]), strict=True)
        ),
    ],
)
def test_wrong_arguments_are_refused_with_a_message(place: Place, args: list[Any], kwargs: dict[str, Any]) -> None:
    place.publish(1)
    subscription = place.subscribed()
    args = [subscription if each == 0 and position == 0 else each for position, each in enumerate(args)]
    place.asker.call(GET_EVENTS, Payload.of(args, kwargs))
    place.cluster.settle()
    refusal = place.asker.one()
    assert isinstance(refusal, Error)
    assert refusal.error == "wamp.error.invalid_argument"
    (sentence,) = refusal.payload.args()
    assert sentence.startswith(GET_EVENTS) and sentence.endswith(".")


@pytest.mark.feature("event_history")
def test_unknown_subscription_and_missing_history_have_their_own_errors(place: Place) -> None:
    subscription = place.subscribed("com.other")
    assert place.ask(subscription + 1000).error == "wamp.error.no_such_subscription"
    assert place.ask(subscription).error == "wamp.error.history_unavailable"
    other = place.home.join(realm="realm2")
    assert place.ask(place.subscribed(), asker=other).error == "wamp.error.no_such_subscription"


def test_a_realm_without_history_keeps_nothing() -> None:
    cluster = Cluster("a")
    publisher = cluster["a"].join()
    publisher.publish("com.log.auth", Payload.of([1]))
    cluster.settle()
    assert cluster["a"].ledger.tables.kept.of("realm1") is None


def test_a_long_history_is_checked_only_as_far_as_it_is_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    place = Place("a", HistorySpec("prefix", "com.log", 1000, 10**6), limits=Limits(history_events_answered_max=20))
    place.publish(*range(100))
    subscription = place.subscribed("com.log", match="prefix")
    judged = []
    may_have = Search._may_see

    def counted(session: Session, kept: StoredEvent) -> bool:
        judged.append(kept)
        return may_have(session, kept)

    monkeypatch.setattr(Search, "_may_see", counted)
    assert place.events(subscription, reverse=True, limit=5) == [99, 98, 97, 96, 95]
    assert len(judged) == 5
    assert place.events(subscription) == list(range(20))
    assert len(judged) == 5 + 21  # one extra event shows that there are more


def test_a_cbor_caller_gets_the_values_that_a_cbor_subscriber_gets(place: Place) -> None:
    args, kwargs = [datetime(2026, 1, 1, tzinfo=UTC), {1: 20.5}, 2**70], {"k": {3}}
    place.publisher.publish("com.log.auth", Payload(Family.CBOR, 2, cbor2.dumps([args, kwargs])[1:]))
    place.publisher.publish("com.log.auth", Payload(Family.JSON, 1, b'["\\u0000AAE="]'))
    place.publisher.publish("com.log.auth")
    place.cluster.settle()
    place.asker.call(GET_EVENTS, Payload.of_cbor([place.subscribed()]))
    first, second, third = cbor2.loads(place.asker.one().payload.data_in(Family.CBOR))
    assert (first["args"], first["kwargs"], second["args"]) == (args, kwargs, [b"\x00\x01"])
    assert "args" not in third


@pytest.mark.parametrize("family", [Family.JSON, Family.MSGPACK])
def test_each_event_is_converted_once_and_in_a_step_of_its_own(monkeypatch, family) -> None:
    place = Place("a")
    for number in range(3):
        place.publisher.publish("com.log.auth", Payload.of_cbor([{number: 1}], {"k": 2}))
    place.cluster.settle()
    subscription = place.subscribed()
    decoded = []
    elements = Payload.elements
    monkeypatch.setattr(Payload, "elements", lambda self: decoded.append(self.family) or elements(self))
    place.home.use_up_slices()
    place.asker.call(GET_EVENTS, Payload(family, 1, Payload.of([subscription]).data_in(family)))
    counts = set()
    while not place.asker.client.sent:
        place.home.clock.run_iteration(0.02)
        counts.add(decoded.count(Family.CBOR))
    assert counts - {0} == {1, 2, 3}
    events = place.asker.one().payload.args()
    assert [(each["args"], each["kwargs"]) for each in events] == [([{f"{n}": 1}], {"k": 2}) for n in range(3)]


def test_a_json_caller_gets_a_json_payload_unchanged() -> None:
    place = Place("a")
    place.publisher.publish("com.log.auth", Payload(Family.JSON, 2, b'[1.10,%d],{"k":1}' % 2**70))
    place.cluster.settle()
    place.asker.call(GET_EVENTS, Payload(Family.JSON, 1, b"[%d]" % place.subscribed()))
    assert b'"args":[1.10,%d],"kwargs":{"k":1}}' % 2**70 in place.asker.one().payload.data


# ---- the cost of a search by time


def test_a_search_by_time_finds_the_events_of_clocks_that_differ(monkeypatch) -> None:
    use_tiny_blocks(monkeypatch)
    rng = random.Random(0)
    place = Place("a", HistorySpec("prefix", "com.log", 45, 10**6), HistorySpec("exact", "com.log.auth", 12, 10**6))
    publishers = (place.publisher, place.cluster["b"].join())
    for number in range(60):
        topic = rng.choice(("com.log.auth", "com.log.web"))
        place.publisher = rng.choice(publishers)
        place.cluster["b"].clock.epoch_ms = place.cluster["a"].clock.epoch_ms - 3000
        place.publish(number, topic=topic)
    subscription = place.subscribed("com.log", match="prefix")
    times = {each["args"][0]: each["timestamp"] for each in place.ask(subscription).payload.args()}
    assert list(times.values()) != sorted(times.values())
    for _ in range(15):
        first, last = sorted(rng.choices(list(times.values()), k=2))
        inclusive = [number for number, time in times.items() if first <= time <= last]
        exclusive = [number for number, time in times.items() if first < time < last]
        assert place.events(subscription, from_time=first, until_time=last) == inclusive
        assert place.events(subscription, after_time=first, before_time=last, reverse=True) == exclusive[::-1]


def test_a_search_by_time_examines_only_the_events_of_that_time(monkeypatch) -> None:
    use_tiny_blocks(monkeypatch)
    place = Place("a")
    place.publish(*range(1, 20))
    subscription = place.subscribed()
    examined = []
    choose = Search.choose

    def counting(search: Search, events: Any, *rest: Any) -> Any:
        examined[:] = events
        return choose(search, iter(examined), *rest)

    monkeypatch.setattr(Search, "choose", counting)
    assert place.events(subscription, from_time=at(6), until_time=at(10)) == [6, 7, 8, 9, 10]
    assert len(examined) == 5
    assert place.events(subscription, after_time=at(19)) == []
    assert not examined
