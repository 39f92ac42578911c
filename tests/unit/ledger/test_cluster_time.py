"""A jump of the wall clock deletes nothing early, and the status reports it (protocol rules 280-282)."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.core import FakeClock
from tests.support.mqtt_node import MqttNode, VirtualClock
from tests.unit.extensions.mqtt.durable import ON, inboxes, publish, returned, subscriber
from tests.unit.routing.meta.ordered import POSITION, Place, docs
from wampha.ledger.cluster_time import LOWS_MAX, SETTLE_S, ClusterTime
from wampha.observe.status.health import cluster_notes, cluster_problems

WEEK_MS = 7 * 86_400_000


@pytest.mark.parametrize("seed", range(5))
def test_no_lifetime_ends_early_and_each_ends_once_the_clock_is_right(seed: int) -> None:
    chance, clock = Random(seed), FakeClock()
    time, right_ms, stamps = ClusterTime(clock), clock.epoch_ms, list[tuple[float, int, int]]()
    for second in range(700):
        time.agree(clock.now())
        if second < 400:
            stamps.append((clock.now(), time.now_ms(), chance.choice((5, 30, 100))))
            clock.epoch_ms += chance.choice((-60_000, 3000, 60_000)) * (chance.random() < 0.1)
        else:
            clock.epoch_ms = right_ms + WEEK_MS
        for at, stamp_ms, lifetime_s in stamps[-100:]:
            assert stamp_ms + 1000 * lifetime_s > time.now_ms(lifetime_s) or clock.now() >= at + lifetime_s - 2
        clock.advance(1)
    assert all(stamp_ms + 1000 * lifetime_s <= time.now_ms(lifetime_s) for _, stamp_ms, lifetime_s in stamps)


@pytest.mark.limit("LOWS_MAX")
def test_many_jumps_take_limited_room_and_none_is_forgotten() -> None:
    clock = FakeClock()
    time, right_ms = ClusterTime(clock), clock.epoch_ms
    for _ in range(3 * LOWS_MAX):
        time.agree(clock.now())
        clock.epoch_ms += 60_000
        clock.advance(SETTLE_S)
    assert time.state and len(time.state.lows) == LOWS_MAX
    assert time.now_ms(3600) == right_ms + 1000 * clock.now()


def test_a_wrong_clock_and_a_jump_are_only_notes() -> None:
    clock = FakeClock()
    time = ClusterTime(clock)

    def notes(seconds: float) -> list[tuple[Any, ...]]:
        clock.advance(seconds)
        time.agree(clock.now())
        status: Any = {"node": "a", "nodes": [{"name": "a", "ready": True, **time.status()}]}
        assert not cluster_problems(status)
        return [(each["node"], each["kind"], each["message"].partition(";")[0]) for each in cluster_notes(status)]

    assert notes(0) == []
    clock.epoch_ms -= 600_000
    assert notes(1) == [("a", "clock_differs", "its clock is 600 s behind the cluster's time")]
    assert notes(SETTLE_S) == [(None, "clock_jumped", "the wall clock has jumped by -600 s within the last hour")]
    assert notes(3600) == []


def test_sessions_and_messages_expire_on_time_after_a_jump(monkeypatch: pytest.MonkeyPatch) -> None:
    epoch_ms = 10**12
    monkeypatch.setattr(VirtualClock, "wall_ms", lambda clock: epoch_ms + round(1000 * clock.now()))
    node = MqttNode(None, ON)

    def run(seconds: int) -> None:
        for _ in range(seconds):
            node.core.ledger.time.agree(node.reactor.seconds())
            node.pass_time(1, step_s=1)

    run(1)
    subscriber(node).disconnect()
    subscriber(node, name="brief").disconnect(session_expiry=40)
    publish(node, 1, message_expiry=100)
    publish(node, "on", topic="state", retain=True, message_expiry=40)
    retained = node.core.ledger.tables.kept.archives["realm1"].retained
    epoch_ms += WEEK_MS
    run(38)
    assert ([*inboxes(node)], len(retained), node.audited("inboxes_expired")) == (["device", "brief"], 1, [])
    assert [(each.payload, each.properties) for each in returned(node).pending()] == [(b"1", {"message_expiry": 62})]
    run(4)
    assert ([*inboxes(node)], len(retained)) == (["device"], 0)
    assert node.audited("inboxes_expired") == [{"realm": "realm1", "inboxes": 1, "events": 1, "most": {"brief": 1}}]


def test_a_history_expires_on_time_after_a_jump() -> None:
    place = Place(docs(age_ms=60_000))

    def run(seconds: int) -> None:
        for _ in range(seconds // 2):
            for node in place.cluster.nodes.values():
                node.ledger.time.agree(node.clock.now())
            place.run(1, 2)

    run(2)
    subscription, start = place.subscribed(), place.ask(POSITION)
    place.publish("old")
    for node in place.cluster.nodes.values():
        node.clock.epoch_ms += WEEK_MS
    run(56)
    assert place.resume(subscription, start) == ["old"]
    run(10)
    assert place.resume(subscription, start) == "missed"
