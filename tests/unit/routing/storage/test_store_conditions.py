"""Expired retained events, a full store, and a repeated `_clear` (protocol rules 156-158). Node a is the leader."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Peer
from tests.unit.routing.meta.keyed import STATUS, Devices, says, texts
from wampha.base.problems import NOTES
from wampha.limits import KIB, Limits
from wampha.messages.model import Error, Options, Published
from wampha.state import retained_table
from wampha.state.commands import Clear, ExtendedHistorySpec, Lead, Outcome, StoreBatch, decode

DOCS = ExtendedHistorySpec("prefix", "dev.doc.", 100, 10**6, ordered=True)


def expiring(seconds: Any = 1) -> dict[str, Any]:
    return {"retain": True, "_mqtt": {"message_expiry": seconds}}


def topics(devices: Devices) -> list[str]:
    devices.retained()  # compares the nodes
    return list(devices["a"].ledger.tables.kept.in_realm("realm1").retained)


def answers(peer: Peer) -> list[type]:
    return [type(each) for each in peer.take()]


def about_to_expire(devices: Devices) -> None:
    """Retain an event and a second one on another topic. The leader's next tick finds both expired."""
    peer = devices["a"].join()
    says(peer, "old", **expiring())
    says(peer, "old", "dev.other", **expiring())
    devices.run()
    devices["a"].clock.advance(2)


# ---- expiry


def test_expired_events_leave_all_nodes_without_an_event_and_make_room() -> None:
    devices = Devices(limits=Limits(retained_topics_max=3))
    watcher, peer = devices.watch("c"), devices["b"].join()
    says(peer, "1", "dev.short", **expiring(0))
    says(peer, "2", "dev.long", **expiring(3))
    says(peer, "3", "dev.lasting", retain=True)
    devices.run(0.9)
    assert topics(devices) == ["dev.lasting", "dev.long", "dev.short"]
    devices.run(0.7)
    says(peer, "4", "dev.new", retain=True)
    devices.run(1.3)
    assert topics(devices) == ["dev.lasting", "dev.long", "dev.new"]
    devices.run(0.7)
    assert topics(devices) == ["dev.lasting", "dev.new"]
    assert texts(watcher) == ["1", "2", "3", "4"]
    assert [node.counters["retained_events_expired"] for node in devices.nodes.values()] == [2, 0, 0]
    deletions = [each for each in devices["a"].ledger.proposed if isinstance(each, StoreBatch)]
    assert [(type(each), each.requests) for each in deletions] == [
        (StoreBatch, (Clear("realm1", "exact", topic),)) for topic in ("dev.short", "dev.long")
    ]


@pytest.mark.parametrize(
    "detail", ["message_expiry", {"message_expiry": -1}, {"message_expiry": "1"}, {"message_expiry": None}]
)
def test_an_invalid_expiry_deletes_nothing(detail: Any) -> None:
    devices = Devices()
    says(devices["a"].join(), "x", retain=True, _mqtt=detail)
    devices.run(2)
    assert devices.retained() == ["x"]


def test_a_topic_stays_while_any_of_its_events_is_valid() -> None:
    devices = Devices()
    peer = devices["a"].join()
    says(peer, "replaced", **expiring())
    says(peer, "for all", **expiring(3))
    says(peer, "for ann", **expiring(), eligible_authid=["ann"])
    devices.run(2)
    assert devices.retained() == ["for all", "for ann"]
    devices.run(2)
    assert devices.retained() == []


def test_a_retained_event_outlasts_the_age_limit_of_its_topic_s_history() -> None:
    devices = Devices(histories=(ExtendedHistorySpec("exact", STATUS, 100, 10**6, age_ms=1000),))
    says(devices["a"].join(), "online", retain=True)
    devices.run(3)
    assert (devices["a"].counters["history_events_expired"], devices.retained()) == (1, ["online"])


def test_a_retained_testament_expires_from_its_publication_on() -> None:
    devices = Devices()
    device = devices.device("b", _mqtt={"message_expiry": 1})
    devices.run(2)
    device.client_leaves()
    devices.run(0.8)
    assert devices.retained() == ["offline"]
    devices.run(1)
    assert devices.retained() == []


@pytest.mark.limit("_PARTS_MAX")
def test_a_new_leader_deletes_many_events_of_a_snapshot_in_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retained_table, "PART_TOPICS_MAX", 8)
    devices = Devices()
    peer, b = devices["a"].join(), devices["b"]
    for number in range(100):
        says(peer, "x", f"dev.{number}", **(expiring() if number % 10 else {"retain": True}))
    devices.run()
    b.ledger.install(devices["a"].ledger.machine, b.ledger.applied)
    devices.log.append(Lead(2, "b"))
    devices.run(2)
    assert (len(topics(devices)), b.counters["retained_events_expired"]) == (10, 90)
    assert max(len(each.requests) for each in b.ledger.proposed if isinstance(each, StoreBatch)) <= 32


@pytest.mark.parametrize("node", ["a", "b"])
def test_expiry_spares_an_event_that_the_leader_has_not_applied_yet(node: str) -> None:
    devices = Devices()
    peer = devices[node].join()
    about_to_expire(devices)
    says(peer, "new", retain=True)
    devices.hear(node)
    if node == "b":
        devices["b"].ledger.commit()
    devices["a"].tick()
    devices.settle()
    assert (devices.retained(), topics(devices)) == (["new"], [STATUS])


def test_expiry_spares_an_event_in_its_own_batch() -> None:
    devices = Devices()
    peer = devices["a"].join()
    about_to_expire(devices)
    says(peer, "first", "dev.z", retain=True)
    says(peer, "new", retain=True)
    devices["a"].tick()
    devices.settle()
    assert (devices.retained(), topics(devices)) == (["new"], [STATUS, "dev.z"])


@pytest.mark.parametrize("is_known", [True, False], ids=["in the tables", "unapplied too"])
def test_expiry_spares_a_testament_that_the_leader_has_not_applied_yet(is_known: bool) -> None:
    devices = Devices()
    device = devices.device("b", topic=STATUS if is_known else "dev.z")
    about_to_expire(devices)
    if not is_known:
        device.ask("wamp.session.add_testament", STATUS, ["offline"], {}, {"retain": True}, "detached")
    device.client_leaves()
    for _ in range(3):
        devices["b"].tick()
        devices["b"].ledger.commit()
        devices["b"].ledger.claim()
    assert devices["b"].ledger.tables.kept.in_realm("realm1").retained[STATUS][0].event.publisher == device.session
    devices["a"].tick()
    devices.settle()
    assert devices.retained() == ["offline"]
    assert "dev.other" not in topics(devices)


def test_no_event_gets_between_the_check_and_the_deletion() -> None:
    devices = Devices()
    peer = devices["b"].join()
    about_to_expire(devices)
    says(peer, "new", retain=True)
    devices.hear("b")
    devices["a"].tick()
    devices["b"].ledger.commit()
    devices.settle()
    assert (devices.retained(), topics(devices)) == (["new"], [STATUS])


@pytest.mark.parametrize("is_lost", [True, False], ids=["its entry is lost", "it may not append"])
def test_a_former_leader_deletes_nothing(is_lost: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    devices = Devices()
    peer, ledger = devices["b"].join(), devices["a"].ledger
    about_to_expire(devices)
    if not is_lost:
        monkeypatch.setattr(ledger, "append_queued", lambda: None)
    devices["a"].tick()
    if is_lost:
        decided = ledger._waiting.pop(len(devices.log.entries))
        assert isinstance(decode(devices.log.entries.pop()), StoreBatch)
        decided(Outcome.UNKNOWN)
        devices["a"].tick(0)
    says(peer, "new", retain=True)
    devices.hear("b")
    devices["b"].ledger.commit()
    devices.settle()
    assert devices.retained() == ["new"]
    monkeypatch.undo()
    devices.run(1)
    assert topics(devices) == [STATUS]


# ---- a full store


def test_events_without_room_keep_their_order_and_only_acknowledged_ones_are_refused() -> None:
    devices = Devices(limits=Limits(retained_topics_max=2))
    watcher, device, backend = devices.watch("c"), devices["b"].join(), devices["b"].join()
    for number, (peer, topic) in enumerate(zip([device, device, backend] * 3, "abcdaaebf", strict=True)):
        says(peer, str(number), f"dev.{topic}", retain=True, acknowledge=peer is backend)
    devices.run()
    assert (texts(watcher), topics(devices)) == (list("0134567"), ["dev.a", "dev.b"])
    assert answers(backend) == [Error, Published, Error]
    node = devices["b"]
    assert sorted(fields["topic"][-1] for kind, fields in node.audit if kind == "event_not_retained") == list("cdef")
    (problem,) = node.counters.problems.current()
    assert problem.kind == "retained_events_full" and problem.kind not in NOTES


def test_a_deletion_makes_room_for_the_next_event_of_its_batch() -> None:
    devices = Devices(limits=Limits(retained_topics_max=1))
    device = devices["b"].join()
    says(device, "1", "dev.a", retain=True)
    says(device, "", "dev.a", retain=True, _clear=True)
    says(device, "2", "dev.b", retain=True)
    devices.run()
    assert topics(devices) == ["dev.b"]


def test_two_nodes_that_take_the_last_place_at_once_lose_no_event() -> None:
    devices = Devices(limits=Limits(retained_topics_max=1))
    watcher, peers = devices.watch("c"), {name: devices[name].join() for name in "ab"}
    for topic in ("first", "second"):
        for name, peer in peers.items():
            says(peer, topic, f"dev.{topic}.{name}", retain=True)
            devices.hear(name)
        devices.run()
    assert (len(texts(watcher)), topics(devices)) == (4, ["dev.first.a", "dev.first.b"])


def test_an_event_without_bytes_deletes_the_outdated_one_and_enters_its_ordered_history() -> None:
    devices = Devices(limits=Limits(retained_bytes_max=128 * KIB), histories=(DOCS,))
    devices.run()
    watcher, device, large = devices.watch("c"), devices["b"].join(), "x" * 50_000
    sent = [("a", large), ("b", large), ("c", "outdated"), ("c", large), ("d", large), ("d", "small")]
    for topic, text in sent:
        says(device, text, f"dev.doc.{topic}", retain=True)
        devices.run()
    assert texts(watcher) == [text for _, text in sent]
    assert topics(devices) == ["dev.doc.a", "dev.doc.b", "dev.doc.d"]
    assert len(devices["a"].ledger.tables.kept.in_realm("realm1").history("prefix", "dev.doc.").events) == 6


@pytest.mark.parametrize(("options", "left"), [({}, []), ({"eligible_authrole": ["user"]}, ["outdated"])])
def test_a_large_event_without_room_is_only_delivered(options: Options, left: list[str]) -> None:
    devices = Devices(limits=Limits(retained_bytes_max=128 * KIB))
    watcher, device, large = devices.watch("a"), devices["a"].join(), "x" * 200_000
    says(device, "outdated", retain=True)
    devices.run()
    says(device, large, retain=True, **options)
    devices.run()
    assert (texts(watcher), devices.retained()) == (["outdated", large], left)
    assert devices["a"].counters["events_not_retained"] == 1


# ---- a repeated `_clear`


def repeat(peer: Peer) -> None:
    says(peer, "", "dev.doc.1", retain=True, _clear=True, _key="k", acknowledge=True)


@pytest.mark.parametrize("way", ["later", "in one batch", "after an unknown outcome"])
def test_a_repeated_clear_deletes_nothing(way: str) -> None:
    devices = Devices(histories=(DOCS,))
    devices.run()
    watcher, ann, bob = devices.watch("c"), devices["b"].join(), devices["b"].join()
    says(bob, "old", "dev.doc.1", retain=True)
    repeat(ann)
    if way != "in one batch":
        devices.run()
        assert devices.retained("dev.doc.1") == []
    says(bob, "new", "dev.doc.1", retain=True)
    if way != "in one batch":
        devices.run()
    repeat(ann)
    if way == "after an unknown outcome":
        devices.hear("b")
        devices["b"].ledger.forget()[1](Outcome.UNKNOWN)
    devices.run()
    first, second = ann.take()
    assert first.publication == second.publication
    assert (texts(watcher), devices.retained("dev.doc.1")) == (["old", "", "new"], ["new"])
