"""A router stores an uplink's numbered events without a hole, and retains where they end (protocol rule 640)."""

from __future__ import annotations

from typing import Any, Final

import pytest

from tests.support.core import Cluster, Peer
from wampha.config.realms import Realm
from wampha.config.rules import realm_rules
from wampha.errors import NodeBehind
from wampha.limits import Limits
from wampha.messages.model import Error, Event
from wampha.messages.payload import Payload
from wampha.names.uplinks import own_prefix, tail_topic
from wampha.routing.storage import sequences

ALLOW = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
OUT_OF_SEQUENCE = "wamp.error.canceled"
REALM = {
    "name": "realm1",
    "roles": [
        {"name": "user", "permissions": [{"uri": "*", "allow": ALLOW}, {"uri": "wampha.*", "allow": ALLOW}]},
        {"name": "site", "relay": True, "permissions": [{"uri": "log.*", "allow": ALLOW}]},
    ],
    "history": [{"uri": "log.*", "ordered": True, "event_bytes_max": 60_000}],
    "queues": [{"uri": "log.job", "name": "q", "call": "work", "bytes_max": 131072}],
}


class Uplink:
    """A relay at one of three nodes, and a subscriber of its events at another."""

    def __init__(self, **options: Any) -> None:
        self.cluster: Final = Cluster("a", "b", "c", reports_sessions=True, **options)
        for node in self.cluster.nodes.values():
            node.ledger.serve(True)
            node.router.reconfigure([realm_rules(Realm.model_validate(REALM))])
        self.run()
        self.peer: Final = self.cluster["a"].join(role="site")
        self.prefix: Final = own_prefix(self.peer.authid)
        self._subscriber: Final = self._subscribed("log.", match="prefix")
        self.number = 0

    def run(self) -> None:
        for _ in range(3):
            self.cluster.settle()
            for node in self.cluster.nodes.values():
                node.tick()
        self.cluster.settle()

    def _subscribed(self, topic: str, **options: Any) -> Peer:
        peer = self.cluster["b"].join()
        peer.subscribe(topic, **options)
        self.run()
        return peer

    def send(self, topic: str, size: int = 0, **options: Any) -> None:
        options |= {"x_sequence": ["s", self.number], "_key": f"key{self.number}"}
        self.peer.publish(topic, Payload.of([self.number, "x" * size]), acknowledge=True, **options)
        self.number += 1

    def mark(self) -> None:
        self.send(f"{self.prefix}mark.s", retain=True)

    def errors(self) -> list[str]:
        self.run()
        return [each.error for each in self.peer.take() if isinstance(each, Error)]

    def delivered(self) -> list[Any]:
        return _first_arguments(self._subscriber)

    def retained(self, topic: str) -> list[Any]:
        self.run()
        return _first_arguments(self._subscribed(topic, get_retained=True))

    def tail(self) -> list[Any]:
        return self.retained(tail_topic(self.prefix, "s"))


def _first_arguments(peer: Peer) -> list[Any]:
    return [each.payload.elements()[0][0] for each in peer.take() if isinstance(each, Event)]


@pytest.fixture
def uplink() -> Uplink:
    return Uplink()


@pytest.mark.parametrize(
    ("topic", "size", "error"),
    [("secret", 0, "wamp.error.not_authorized"), ("log.a", 60_000, "wamp.error.payload_size_exceeded")],
)
def test_no_event_or_mark_passes_a_refused_event(uplink: Uplink, topic: str, size: int, error: str) -> None:
    uplink.send("log.a")
    uplink.send(topic, size)
    uplink.send("log.a")
    uplink.mark()
    assert sorted(uplink.errors()) == sorted([error, OUT_OF_SEQUENCE, OUT_OF_SEQUENCE])
    assert uplink.delivered() == [0]
    assert uplink.retained(f"{uplink.prefix}mark.s") == []
    assert uplink.tail() == ["key0"]


def test_no_event_passes_a_missing_number(uplink: Uplink) -> None:
    uplink.send("log.a")
    uplink.number = 2
    uplink.send("log.a")
    assert uplink.errors() == [OUT_OF_SEQUENCE]
    assert uplink.delivered() == [0]
    assert uplink.tail() == ["key0"]


def test_the_number_zero_begins_anew(uplink: Uplink) -> None:
    uplink.number = 5
    uplink.send("log.a")
    uplink.number = 0
    uplink.send("log.a")
    assert uplink.errors() == [OUT_OF_SEQUENCE]
    assert uplink.delivered() == [0]


def test_no_mark_continues_the_former_sequence_behind_a_refused_first_event(uplink: Uplink) -> None:
    uplink.mark()
    assert uplink.errors() == []
    uplink.number = 0
    uplink.send("secret")
    uplink.mark()
    assert uplink.errors() == ["wamp.error.not_authorized", OUT_OF_SEQUENCE]
    assert uplink.retained(f"{uplink.prefix}mark.s") == [0]


def test_no_event_passes_a_value_that_a_full_store_refuses() -> None:
    uplink = Uplink(limits=Limits(retained_topics_max=1))
    uplink.send("log.first", retain=True)
    assert uplink.errors() == []
    uplink.cluster["a"].ledger.hold = True
    uplink.send("log.second", retain=True)
    with pytest.raises(NodeBehind):
        uplink.send("log.a")
    assert uplink.errors() == ["wamp.error.unavailable"]
    uplink.send("log.a")
    assert uplink.errors() == [OUT_OF_SEQUENCE]
    assert uplink.delivered() == [0]


def test_no_event_passes_a_value_whose_topic_another_client_has_just_cleared() -> None:
    uplink = Uplink(limits=Limits(retained_topics_max=1))
    uplink.send("log.alarm", retain=True)
    assert uplink.errors() == []
    other = uplink.cluster["a"].join()
    uplink.cluster["a"].ledger.hold = True
    other.publish("log.alarm", retain=True, _clear=True)
    other.publish("other", retain=True)
    uplink.send("log.alarm", retain=True)
    with pytest.raises(NodeBehind):
        uplink.send("log.a")


def test_events_without_a_value_share_a_commit_although_the_store_is_full() -> None:
    uplink = Uplink(limits=Limits(retained_topics_max=1))
    uplink.cluster["a"].ledger.hold = True
    for _ in range(3):
        uplink.send("log.a")
    assert (uplink.errors(), uplink.delivered()) == ([], [0, 1, 2])


def test_values_of_new_topics_share_a_commit_while_the_store_has_much_room(uplink: Uplink) -> None:
    uplink.cluster["a"].ledger.hold = True
    for number in range(3):
        uplink.send(f"log.n{number}", retain=True)
    assert (uplink.errors(), uplink.delivered()) == ([], [0, 1, 2])


def test_no_event_passes_a_job_that_the_log_refuses(uplink: Uplink) -> None:
    for _ in range(2):
        uplink.send("log.job", 55_000)
        assert uplink.errors() == []
    uplink.cluster["a"].ledger.hold = True
    uplink.send("log.job", 55_000)
    with pytest.raises(NodeBehind):
        uplink.send("log.a")
    assert uplink.errors() == ["wamp.error.unavailable"]
    uplink.send("log.a")
    assert uplink.errors() == [OUT_OF_SEQUENCE]
    assert uplink.tail() == ["key1"]


@pytest.mark.parametrize(("has_further_event", "tail"), [(True, ["key2"]), (False, [])])
def test_a_session_that_ends_between_two_marks_leaves_a_tail(
    uplink: Uplink, has_further_event: bool, tail: list[str]
) -> None:
    uplink.cluster["a"].ledger.hold = True
    uplink.send("log.a")
    uplink.mark()
    if has_further_event:
        uplink.send("log.a")
    uplink.peer.client_handler.lost()
    assert uplink.tail() == tail


@pytest.mark.parametrize("option", [7, ["s"], ["a.b", 0], ["s", "0"], ["s" * 33, 0]])
def test_a_malformed_option_is_refused(uplink: Uplink, option: object) -> None:
    uplink.peer.publish("log.a", acknowledge=True, x_sequence=option)
    assert uplink.errors() == ["wamp.error.invalid_argument"]


@pytest.mark.limit("SEQUENCES_MAX")
def test_a_session_has_a_limited_number_of_sequences(uplink: Uplink, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sequences, "SEQUENCES_MAX", 2)
    for name in "abac":
        uplink.peer.publish("log.a", acknowledge=True, x_sequence=[name, 0])
    assert uplink.errors() == ["wamp.error.invalid_argument"]
