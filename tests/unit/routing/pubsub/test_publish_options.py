"""Options of PUBLISH, on one node and between two (advanced profile, "Publish and Subscribe")."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import pytest

from tests.support.core import EVERYTHING, PASSTHRU, Cluster, Node, Peer
from wampha.limits import Limits
from wampha.messages.model import Abort, Error, Event, Published
from wampha.messages.payload import Family, Payload
from wampha.routing.rules.permissions import ACTIONS, Permission

SOMETHING = Payload.of([1, "two"], {"three": 3})


class Place:
    """A publisher on node a, subscribers on a or on b."""

    def __init__(self, subscribers_on: str, **options: Any) -> None:
        self.cluster = Cluster("a", "b", **options)
        self.publisher = self.cluster["a"].join()
        self._home = self.cluster[subscribers_on]

    def subscriber(self, topic: str, features: Mapping[str, Iterable[str]] = PASSTHRU, **options: Any) -> Peer:
        peer = self._home.join(features=features)
        peer.subscribe(topic, **options)
        self.cluster.settle()
        peer.take()
        return peer

    def publish(self, topic: str, **options: Any) -> None:
        self.publisher.publish(topic, SOMETHING, **options)
        self.cluster.settle()


@pytest.fixture(params=["a", "b"], ids=["one-node", "across-nodes"])
def place(request: pytest.FixtureRequest) -> Place:
    return Place(request.param)


def details(peer: Peer) -> Any:
    event = peer.one()
    assert isinstance(event, Event)
    assert event.payload == SOMETHING
    return event.details


# ---- subscriber black- and whitelisting


def received(place: Place, **options: Any) -> list[int]:
    """Return which of three subscribers get an event with these options. The lists refer to them by index."""
    subscribers = [place.subscriber("t") for _ in range(3)]
    sessions = [place._home.router._sessions[peer.session] for peer in subscribers]
    names = {"": [s.id for s in sessions], "_authid": [s.authid for s in sessions]}
    lists = {
        name: [names[name[8:] if name.startswith("eligible") else name[7:]][number] for number in numbers]
        for name, numbers in options.items()
    }
    place.publish("t", **lists)
    return [number for number, peer in enumerate(subscribers) if peer.take()]


@pytest.mark.feature("subscriber_blackwhite_listing")
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"exclude": [1]}, [0, 2]),
        ({"exclude": []}, [0, 1, 2]),
        ({"exclude_authid": [0, 2]}, [1]),
        ({"eligible": [1, 2]}, [1, 2]),
        ({"eligible": []}, []),
        ({"eligible_authid": []}, []),
        ({"eligible_authid": [0]}, [0]),
        ({"eligible": [0, 1], "exclude": [0]}, [1]),
        ({"eligible": [0, 1], "eligible_authid": [1, 2]}, [1]),
        ({"eligible": [0, 1], "exclude_authid": [1], "eligible_authid": [0, 1, 2]}, [0]),
    ],
)
def test_an_event_reaches_whom_every_list_admits(place: Place, options: dict[str, Any], expected: list[int]) -> None:
    assert received(place, **options) == expected


@pytest.mark.feature("subscriber_blackwhite_listing")
def test_lists_of_roles_are_respected(place: Place) -> None:
    subscriber = place.subscriber("t")
    for options in ({"exclude_authrole": ["user"]}, {"eligible_authrole": ["other"]}, {"eligible_authrole": []}):
        place.publish("t", **options)
        assert subscriber.take() == []
    for options in ({"exclude_authrole": ["other"]}, {"eligible_authrole": ["user", "other"]}):
        place.publish("t", **options)
        assert details(subscriber) == {}


def test_an_eligible_publisher_is_left_out_unless_it_asks() -> None:
    node = Node()
    publisher = node.join()
    publisher.subscribed("t")
    publisher.publish("t", eligible=[publisher.session])
    assert publisher.take() == []
    publisher.publish("t", eligible=[publisher.session], exclude_me=False)
    assert isinstance(publisher.one(), Event)


@pytest.mark.limit("publish_receivers_max")  # ERROR invalid_argument
def test_lists_are_bounded_together_and_longer_ones_are_refused() -> None:
    node = Node(limits=Limits(publish_receivers_max=3))
    publisher, subscriber = node.join(), node.join()
    subscriber.subscribed("t")
    publisher.publish("t", exclude=[1, 2], eligible_authid=["x"], acknowledge=True)
    assert isinstance(publisher.one(), Published)
    publisher.publish("t", exclude=[1, 2], exclude_authid=["x", "y"], acknowledge=True)
    refusal = publisher.one()
    assert isinstance(refusal, Error)
    assert refusal.error == "wamp.error.invalid_argument"
    assert refusal.payload.args() == ["A publication's `exclude` and `eligible` lists are limited to 3 entries."]
    assert subscriber.take() == []
    assert node.counters["requests_refused"] == 1
    publisher.publish("t", exclude=[1, 2, 3, 4])
    assert node.counters["publishes_refused_silently"] == 1


# ---- publisher identification


@pytest.mark.feature("publisher_identification")
def test_a_publisher_is_known_if_it_asks_for_it(place: Place) -> None:
    subscriber = place.subscriber("t")
    place.publish("t")
    assert details(subscriber) == {}
    place.publish("t", disclose_me=False)
    assert details(subscriber) == {}
    place.publish("t", disclose_me=True)
    publisher = place.cluster["a"].router._sessions[place.publisher.session]
    assert details(subscriber) == {
        "publisher": publisher.id,
        "publisher_authid": publisher.authid,
        "publisher_authrole": "user",
    }


@pytest.mark.feature("publisher_identification", "publication_trustlevels")
@pytest.mark.parametrize("home", ["a", "b"])
def test_a_permission_may_disclose_every_publisher_and_say_how_far_it_is_trusted(home: str) -> None:
    permission = Permission("", "prefix", frozenset(ACTIONS), disclose=frozenset({"publish"}), trustlevel=2)
    place = Place(home, permissions=[permission])
    subscriber = place.subscriber("t.", match="prefix")
    place.publish("t.x", _own=1)
    shown = details(subscriber)
    assert shown["publisher"] == place.publisher.session
    assert {"publisher_authid", "publisher_authrole"} < set(shown)
    assert (shown["trustlevel"], shown["topic"], shown["_own"]) == (2, "t.x", 1)


# ---- pattern-based subscription


@pytest.mark.feature("pattern_based_subscription")
def test_each_matching_subscription_gets_the_event_and_patterns_the_topic(place: Place) -> None:
    exact = place.subscriber("a.b.c")
    prefix = place.subscriber("a.b", match="prefix")
    wildcard = place.subscriber("a..c", match="wildcard")
    others = [place.subscriber("a.b.cd", match="prefix"), place.subscriber("a..", match="wildcard")]
    place.publish("a.b.c", disclose_me=True)
    assert "topic" not in details(exact)
    for peer in (prefix, wildcard, others[1]):
        shown = details(peer)
        assert (shown["topic"], shown["publisher"]) == ("a.b.c", place.publisher.session)
    assert others[0].take() == []


@pytest.mark.feature("pattern_based_subscription")
def test_one_session_gets_the_event_once_for_each_of_its_subscriptions(place: Place) -> None:
    subscriber = place.subscriber("a.b")
    for topic, match in (("a", "prefix"), ("a.", "wildcard")):
        subscriber.subscribe(topic, match=match)
        place.cluster.settle()
        subscriber.take()
    place.publish("a.b")
    events = subscriber.take()
    assert len({event.subscription for event in events}) == len(events) == 3
    assert len({event.publication for event in events}) == 1


# ---- payload transparency

SEALED = Payload(Family.JSON, 1, b'"\\u0000AQID"')


@pytest.mark.feature("broker.payload_transparency")
@pytest.mark.parametrize("options", [{}, {"exclude": [1]}, {"retain": True}], ids=str)
def test_a_binary_payload_is_the_only_argument_of_an_event_for_whom_it_is_new(
    place: Place, options: dict[str, Any]
) -> None:
    knows = place.subscriber("t", features={"subscriber": ("payload_transparency",)})
    others = [place.subscriber("t"), place.subscriber("", match="prefix")]
    place.publisher.publish("t", SEALED, enc_algo="x_mine", **options)
    place.cluster.settle()
    assert knows.one().payload == SEALED
    assert [other.one().payload.elements() for other in others] == [[[b"\1\2\3"]]] * 2
    place.publisher.publish("t", SOMETHING, enc_algo="x_mine")
    place.publisher.publish("t", Payload(Family.JSON, 1, b'"text"'), enc_algo="x_mine")
    place.cluster.settle()
    for peer in (knows, *others):
        usual, text = peer.take()
        assert usual.payload == SOMETHING
        assert text.payload.elements() == [["text"]], "nobody reads text in place of arguments"
    if options.get("retain"):
        late = place.subscriber("u")
        late.subscribe("t", get_retained=True)
        assert late.take()[-1].payload.elements() == [[b"\1\2\3"]]


# ---- payload passthru mode


@pytest.mark.feature("broker.payload_passthru_mode")
def test_passthru_attributes_go_to_subscribers_as_they_are(place: Place) -> None:
    subscriber = place.subscriber("t")
    attributes = {"ppt_scheme": "x_mine", "ppt_serializer": "cbor", "ppt_cipher": "aes256gcm", "ppt_keyid": "k"}
    place.publish("t", **attributes)
    assert details(subscriber) == attributes


def test_passthru_by_a_publisher_that_did_not_announce_it_is_a_violation() -> None:
    node = Node()
    publisher, other = node.join(features={}), node.join(features=EVERYTHING)
    other.subscribed("t")
    publisher.publish("t", ppt_scheme="wamp")
    abort = publisher.one()
    assert isinstance(abort, Abort)
    assert abort.reason == "wamp.error.protocol_violation"
    assert other.take() == []
    assert other.client_handler.established
