"""The procedures with which an uplink compares retained values (protocol rule 644)."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.core import Peer
from tests.unit.routing.hubs import DENIED, Hub
from wampha.config.realms import Realm
from wampha.config.rules import realm_rules
from wampha.messages.model import Result
from wampha.messages.payload import Family, Payload
from wampha.messages.value_digests import value_digest
from wampha.names.uplinks import COUNT_BACKLOG, COUNT_LOSSES, GET_VALUES, LIST_VALUES, own_prefix
from wampha.routing.meta import relay_values

PREFIX = {"match": "prefix"}


@pytest.fixture
def hub() -> Hub:
    return Hub("a")


def retain(hub: Hub, peer: Peer, *topics: str, **options: Any) -> None:
    for topic in topics:
        peer.publish(topic, Payload.of([topic]), retain=True, **options)
    hub.run()


def ask(hub: Hub, peer: Peer, procedure: str, *args: Any, **kwargs: Any) -> Any:
    peer.ask(procedure, *args, **kwargs)
    hub.run()
    answer = peer.one()
    return answer.payload.args()[0] if isinstance(answer, Result) else answer.error


def test_a_list_tells_copies_from_originals_and_is_omitted_if_equal(hub: Hub) -> None:
    site = hub.site()
    retain(hub, hub["a"].join(), "app.a", "apple", "aaa")
    retain(hub, hub.site(), "app.b", disclose_me=True)
    hub.run(1)
    retain(hub, site, "app.c", disclose_me=True)
    listed = ask(hub, site, LIST_VALUES, "app.", PREFIX)
    assert {name: entry[1] for name, entry in listed["values"].items()} == {"a": False, "b": False, "c": True}
    assert listed["values"]["a"][0] == value_digest(Payload.of(["app.a"]))
    assert listed["values"]["a"][2] == listed["oldest_ms"] > listed["values"]["c"][2] + 900
    assert ask(hub, site, LIST_VALUES, "app.", PREFIX, digest=listed["digest"])["values"] is None
    assert list(ask(hub, site, LIST_VALUES, "app.", PREFIX, start="b", end="c")["values"]) == ["b"]
    assert list(ask(hub, site, LIST_VALUES, "app.", PREFIX, names=["c", "d"])["values"]) == ["c"]
    assert list(ask(hub, site, LIST_VALUES, "app.a")["values"]) == [""]


def test_a_list_describes_the_last_clear_after_a_position(hub: Hub) -> None:
    site = hub.site()
    user = hub["a"].join()
    retain(hub, user, "app.log.a", "app.log.b", _clear=True)
    retain(hub, user, "app.log.c")
    retain(hub, user, "app.log.hidden", _clear=True, exclude_authrole=["site"])
    retain(hub, site, "app.log.a", _clear=True, disclose_me=True)
    for _ in range(3):
        user.publish("app.log.a", Payload.of([]), _clear=True)  # without `retain`, it clears nothing
    hub.run()

    def clears(after: int) -> dict[str, list[Any]]:
        listed = ask(hub, site, LIST_VALUES, "app.log.", PREFIX, names=["a", "b", "c", "hidden"], clears_after=after)
        return listed["clears"]

    found = clears(-1)
    assert {name: entry[1] for name, entry in found.items()} == {"a": True, "b": False}
    assert list(clears(found["b"][3])) == ["a"]
    assert clears(1 << 60) == {}


def test_a_wildcard_pattern_names_whole_topics(hub: Hub) -> None:
    retain(hub, hub["a"].join(), "app.a.on", "app.b.off", "app.c.on")
    assert list(ask(hub, hub.site(), LIST_VALUES, "app..on", {"match": "wildcard"})["values"]) == [
        "app.a.on",
        "app.c.on",
    ]


@pytest.mark.limit("LISTED_BYTES_MAX")
def test_the_lists_cover_each_value_once(hub: Hub, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay_values, "LISTED_BYTES_MAX", 10_000)
    names = sorted(f"n{number}" for number in range(700))
    retain(hub, hub["a"].join(), *(f"app.{name}" for name in names))
    site = hub.site()
    lists = [ask(hub, site, LIST_VALUES, "app.", PREFIX)]
    while lists[-1]["end"] is not None:
        lists.append(ask(hub, site, LIST_VALUES, "app.", PREFIX, start=lists[-1]["end"]))
    assert [name for each in lists for name in each["values"]] == names
    assert len(lists) == 4


@pytest.mark.limit("FETCHED_BYTES_MAX")
def test_an_answer_with_values_says_how_many_names_it_covers(hub: Hub, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay_values, "FETCHED_BYTES_MAX", 1)
    retain(hub, hub["a"].join(), "app.a", "app.b")
    page = ask(hub, hub.site(), GET_VALUES, "app.", PREFIX, names=["missing", "b", "a"])
    assert (page["count"], [each["args"] for each in page["events"]]) == (2, [["app.b"]])


def test_a_site_that_may_only_publish_sees_only_its_own_copies(hub: Hub) -> None:
    roles = [
        {"name": "user", "permissions": [{"uri": "*", "allow": {"publish": True, "call": True}}]},
        {"name": "site", "relay": True, "permissions": [{"uri": "app.*", "allow": {"publish": True}}]},
    ]
    hub["a"].router.reconfigure([realm_rules(Realm.model_validate({"name": "realm1", "roles": roles}))])
    hub.run()
    site = hub.site()
    retain(hub, hub.site(), "app.secret", disclose_me=True)
    retain(hub, site, "app.own", disclose_me=True)
    assert list(ask(hub, site, LIST_VALUES, "app.", PREFIX, as_receiver=True)["values"]) == ["own"]
    assert ask(hub, site, GET_VALUES, "app.", PREFIX, names=["secret"], as_receiver=True)["events"] == []
    assert ask(hub, site, LIST_VALUES, "app.", PREFIX) == DENIED, "an empty list would delete the other site's copies"


def test_no_list_has_a_value_for_other_receivers(hub: Hub) -> None:
    retain(hub, hub["a"].join(), "app.a", eligible_authrole=["user"])
    assert ask(hub, hub.site(), LIST_VALUES, "app.", PREFIX)["values"] == {}


@pytest.mark.parametrize("procedure", [LIST_VALUES, GET_VALUES])
def test_only_a_relay_may_call(hub: Hub, procedure: str) -> None:
    assert ask(hub, hub["a"].join(), procedure, "app.", PREFIX) == DENIED


@pytest.mark.parametrize("keywords", [{"names": [1]}, {"names": "a"}, {"start": 1}, {"digest": "a"}])
def test_a_wrong_argument_is_refused(hub: Hub, keywords: dict[str, Any]) -> None:
    assert ask(hub, hub.site(), LIST_VALUES, "app.", PREFIX, **keywords) == "wamp.error.invalid_argument"


@pytest.mark.parametrize(
    ("record", "earlier_ms"),
    [({"format": 1, "earlier_ms": 5000}, 5000), ({"format": 2, "earlier_ms": 5000}, 0), ({"format": 1}, 0)],
)
def test_a_site_knows_since_when_it_has_had_its_data(hub: Hub, record: dict[str, Any], earlier_ms: int) -> None:
    site = hub.site()
    assert ask(hub, site, LIST_VALUES, "app.", PREFIX)["known_ms"] is None
    site.publish(f"{own_prefix(site.authid)}since.a", Payload.of([], record), retain=True)
    hub.run(1)
    assert 900 < ask(hub, site, LIST_VALUES, "app.", PREFIX)["known_ms"] - earlier_ms < 1200
    assert ask(hub, hub.site(), LIST_VALUES, "app.", PREFIX)["known_ms"] is None


@pytest.mark.parametrize("procedure", [LIST_VALUES, GET_VALUES, COUNT_BACKLOG, COUNT_LOSSES])
def test_random_arguments_get_a_result_or_a_refusal(hub: Hub, procedure: str) -> None:
    chance = Random(procedure)
    site = hub.site()
    retain(hub, hub["a"].join(), "app.a", "app.log.b")
    receipt = f"{own_prefix(site.authid)}imported.key"
    texts = ["", "a", "app.", "app..b", "\0", "\u00fc", "x" * 2000, receipt]
    values = [None, True, -1, 2**63, 1.5, {}, {"match": []}, PREFIX, [[]], [None], texts, *texts]
    answers = set()
    for _ in range(200):
        args = [chance.choice(["app.", receipt, *values]), *chance.sample(values, chance.randrange(3))]
        names = chance.sample(["names", "start", "end", "digest", "as_receiver", "without", "after"], 2)
        answer = ask(hub, site, procedure, *args, **{name: chance.choice(values) for name in names})
        answers.add(answer if isinstance(answer, str) else "result")
    assert answers <= {"result", DENIED, "wamp.error.invalid_argument", "wamp.error.invalid_uri"}


def test_a_digest_depends_only_on_the_values() -> None:
    alike = [Payload(Family.JSON, 1, b'[1, "a"]'), Payload(Family.JSON, 2, b'[1,"a"],{}'), Payload.of([1, "a"])]
    assert {value_digest(each).hex() for each in alike} == {"840aed7a664b7366"}
    assert value_digest(Payload(Family.JSON, 0, b"")) == value_digest(Payload.of([]))
    assert value_digest(Payload.of([1], {"a": 1})) != value_digest(Payload.of([1]))
