"""Stored events cross once and in order between real sites, or both learn of a gap (protocol rules 639-644)."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.chaos.proxy import Weather
from tests.endurance.cluster import faketime
from tests.integration.uplinks.streams import (
    Stream,
    back_up,
    command,
    gap_notice,
    let_users_watch,
    restore,
    retained,
    stop,
    stream_of,
    wipe,
)
from tests.support.nodes import START_S, eventually
from tests.support.sites import Sites
from tests.support.wampclient import EVENT

NO_GAP = [None, None]
both_ways = pytest.mark.parametrize("direction", ["export", "import"])


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Sites]:
    with Sites(tmp_path) as sites:
        let_users_watch(sites)
        for site in sites.all:
            for history in site.realm["history"]:
                history["limit"] = 10_000
        sites.uplink["export"] = {"stored": sites.uplink["export"]["stored"]}
        sites.uplink["import"] = {"stored": sites.uplink["import"]["stored"]}
        yield sites


def cross(stream: Stream, *numbers: int) -> list[int]:
    stream.publish(numbers)
    return stream.arrived_until(numbers[-1])


@both_ways
def test_waiting_and_live_events_arrive_alike(sites: Sites, direction: str) -> None:
    stream = stream_of(sites, direction)
    payload = [[1, b"\0\xff", float("inf"), {"a": 2**53}], {"k": None}]
    sites.wire.refuse()
    sites.start()
    with stream.sender.session() as sender, stream.receiver.session() as receiver:
        receiver.subscribe(stream.far_topic)
        began_s = time.time()
        sender.publish(stream.topic, *payload, retain=True, _trace="t")
        sites.wire.mend()
        waited = receiver.next(EVENT, START_S)
        sender.publish(stream.topic, *payload, retain=True, _trace="t")
        for event in (waited, receiver.next(EVENT)):
            assert event[4:] == payload
            assert event[3]["_trace"] == "t"
            assert began_s - 0.1 <= event[3]["x_first_ms"] / 1000 <= time.time()
            assert [each["authid"] for each in event[3]["forward_for"]] == ["ann", "ship1"]
        assert retained(receiver, stream.far_topic)
    assert stream.gap_causes() == NO_GAP


@both_ways
def test_broken_lines_double_nothing_although_the_receiver_forgets_all_keys(sites: Sites, direction: str) -> None:
    stream = stream_of(sites, direction)
    sites.wire.set(Weather(delay_s=0.02))
    sites.start()
    arrived = cross(stream, 0)
    stream.forget_keys()
    for first in (1, 3001):
        with stream.receiver.session() as receiver:
            receiver.subscribe(stream.far_topic)
            stream.publish(range(first, first + 3000), "x" * 400)
            receiver.next(EVENT, START_S)
            sites.wire.refuse()
        arrived += [number for _, number in stream.settled()]
        stream.forget_keys()
        sites.wire.mend()
    assert arrived + cross(stream, 6001) == list(range(6002))
    assert stream.gap_causes() == NO_GAP


def test_a_refused_event_waits_and_no_later_one_passes_it(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    forbidden = stream._replace(topic="log.secret", far_topic="log.ship1.secret")
    permissions = sites.hub.site_role["permissions"]
    permissions.append({"uri": forbidden.far_topic, "allow": {"publish": False}})
    sites.wire.refuse()
    sites.start()
    stream.publish([1, 2])
    forbidden.publish([3])
    stream.publish([4])
    sites.wire.mend()
    sites.edge.wait_for_problem("uplink_refused", forbidden.far_topic)
    assert stream.arrived() == [1, 2]
    sites.edge.first.kill()
    stream.forget_keys()
    permissions.pop()
    sites.hub.reload()
    sites.edge.start()
    assert stream.arrived_until(4) == [4]
    assert forbidden.arrived() == [3]
    assert stream.gap_causes() == NO_GAP


@pytest.mark.parametrize("limit", ["message", "history"])
def test_an_event_that_is_too_large_for_the_receiver_is_a_gap(sites: Sites, limit: str) -> None:
    stream = stream_of(sites, "export")
    if limit == "message":
        sites.hub.first.settings["limits"] = {"message_bytes_max": 100_000}
    else:
        sites.hub.realm["history"][0]["event_bytes_max"] = 100_000
    sites.wire.refuse()
    sites.start()
    stream.publish([1])
    stream.publish([2], "x" * 100_000)
    stream.publish([3])
    sites.wire.mend()
    assert stream.arrived_until(3) == [1, 3]
    assert stream.gap_causes() == ["event_refused"] * 2
    sites.edge.wait_for_problem("uplink_gap", "has skipped a stored event of log.n")


def test_both_sites_learn_that_the_history_has_overflowed_in_an_outage(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    sites.edge.realm["history"][0] |= {"limit": 100, "topic_limit": 50}
    sites.start()
    cross(stream, 0)
    sites.wire.refuse()
    sites.edge.wait_for_problem("uplink_down", "")
    stream.publish(range(1, 201))

    def shows_remaining_events() -> bool:
        uplink = sites.edge.active()[1]
        return bool(uplink["backlog_age_s"] >= 1 and 50 * 300 < uplink["backlog_bytes"] < 50 * 500)

    eventually(shows_remaining_events, START_S, "a backlog of 50 events", sites.log, poll_s=0.2)
    sites.wire.mend()
    assert stream.arrived_until(200) == [0, *range(151, 201)]
    assert stream.gap_causes() == ["history_dropped"] * 2
    sites.edge.wait_for_problem("uplink_gap", "history has dropped at least 150 events")
    assert "history has dropped at least 150 events" in " ".join(command(sites.hub, "status").split())
    eventually(lambda: sites.edge.active()[1]["backlog_bytes"] == 0, START_S, "no backlog", sites.log, poll_s=0.2)
    assert sites.edge.active()[1]["gaps"] == 1


@pytest.mark.parametrize(("direction", "loss"), [("import", "disk"), ("import", "restore"), ("export", "disk")])
def test_a_receiver_that_has_lost_its_mark_gets_no_old_event_again(sites: Sites, direction: str, loss: str) -> None:
    stream = stream_of(sites, direction)
    sites.start()
    cross(stream, 1)
    backup = back_up(stream.receiver)
    cross(stream, 2)
    cross(stream, 3)
    stop(stream.receiver)
    if loss == "disk":
        wipe(stream.receiver)
    else:
        restore(stream.receiver, backup)
    stream.publish([4])
    stream.receiver.start()
    assert stream.arrived_until(4) == ([4] if loss == "disk" else [1, 4])
    assert None not in stream.gap_causes()
    sites.edge.wait_for_problem("uplink_gap", "has lost its mark")


def test_a_restored_hub_gets_the_events_since_its_backup_again(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    del sites.uplink["import"]
    sites.start()
    cross(stream, 1)
    backup = back_up(sites.hub)
    cross(stream, 2)
    cross(stream, 3)
    stop(sites.hub)
    restore(sites.hub, backup)
    stream.publish([4])
    sites.hub.start()
    assert stream.arrived_until(4) == [1, 2, 3, 4]
    assert stream.gap_causes() == NO_GAP


@pytest.mark.parametrize(("direction", "loss"), [("export", "disk"), ("import", "restore"), ("export", "copy")])
def test_a_sender_that_has_gone_back_sends_only_its_new_events(sites: Sites, direction: str, loss: str) -> None:
    """The new events get positions that earlier ones have had."""
    stream = stream_of(sites, direction)
    sender = stream.sender
    sites.start()
    cross(stream, 0)
    backup = back_up(sender)
    if loss == "copy":
        stop(sender)
        shutil.copytree(sender.folder / sender.first.name, sender.folder / "copy")
        sender.start()
    for number in range(1, 20):
        cross(stream, number)
    sites.wire.refuse()
    stop(sender)
    if loss == "restore":
        restore(sender, backup)
    else:
        wipe(sender)
    if loss == "copy":
        shutil.copytree(sender.folder / "copy", sender.folder / sender.first.name)
    sender.start()
    for number in range(20, 120):
        stream.publish([number])
    stop(sender)  # a further epoch
    sender.start()
    sites.wire.mend()
    assert stream.arrived_until(119) == list(range(120))
    assert None not in stream.gap_causes()


@pytest.mark.long("make release-check")
def test_the_sender_may_crash_more_often_in_an_outage_than_its_router_remembers(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    sites.start()
    cross(stream, 1)
    sites.wire.refuse()
    stream.publish([2])
    for _ in range(55):  # an epoch stays valid through 50 crashes
        sites.edge.first.kill()
        sites.edge.start()
        stream._replace(topic="orders.other").publish([0])
    sites.wire.mend()
    assert cross(stream, 3) == [1, 2, 3]
    assert stream.gap_causes() == NO_GAP


def test_an_edited_pattern_repeats_no_event(sites: Sites) -> None:
    stream = stream_of(sites, "import")
    other = stream._replace(topic="orders.ship1.other", far_topic="orders.other")
    wide = sites.uplink["import"]["stored"]
    narrow = [{"uri": each.topic, "as": each.far_topic} for each in (stream, other)]
    sites.start()
    other.publish([0])
    cross(stream, 1)
    for number, patterns in ((2, narrow), (3, wide)):
        stop(sites.edge)
        stream.publish([number])
        other.publish([number])
        sites.uplink["import"]["stored"] = patterns
        sites.edge.start()
        assert stream.arrived_until(number) == list(range(1, number + 1))
        assert other.arrived_until(number) == [0, *range(2, number + 1)]
    assert stream.gap_causes() == NO_GAP


def test_a_receiver_without_an_ordered_history_gets_nothing(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    sites.hub.realm["history"][0]["ordered"] = False
    sites.start()
    stream.publish([1])
    sites.edge.wait_for_problem("uplink_refused", "no ordered history for prefix 'log.ship1.'")
    assert stream.arrived() == []


def test_a_rate_limit_and_a_full_store_of_retained_events_lose_nothing(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    sites.hub.site_role["limits"] = {"session_messages_per_s": 200, "session_messages_burst": 10}
    sites.hub.first.settings["limits"] = {"retained_topics_max": 100}
    sites.wire.refuse()
    sites.start()
    with sites.hub.session() as office:
        for number in range(100):
            office.publish(f"full.{number}", retain=True)
    sites.wire.mend()
    with sites.edge.session() as ship:
        for number in range(30):
            ship.publish(f"log.state{number}", retain=True)
            ship.publish(stream.topic, [number])
    sites.edge.wait_for_problem("uplink_down", "no room for another retained event")
    sites.hub.first.settings["limits"] = {"retained_topics_max": 1000}
    sites.hub.reload()
    assert stream.arrived_until(29) == list(range(30))
    with sites.hub.session() as office:
        assert all(retained(office, f"log.ship1.state{number}") for number in range(30))
    assert stream.gap_causes() == NO_GAP


def test_the_pattern_of_all_topics_crosses_both_ways_once_and_then_rests(sites: Sites) -> None:
    for site in sites.all:
        site.realm["history"] = [{"uri": "*", "ordered": True}]
    sites.hub.site_role["permissions"] = [{"uri": "*", "allow": {"publish": True, "subscribe": True}}]
    sites.uplink["export"] = {"stored": ["*"]}
    sites.uplink["import"] = {"stored": ["*"]}
    sites.start()
    up = Stream(sites, sites.edge, sites.hub, "both", "both")
    down = Stream(sites, sites.hub, sites.edge, "both", "both")
    cross(up, 1)
    cross(down, 2)
    assert cross(up, 3) == down.arrived() == [1, 2, 3]

    def rests() -> bool:
        before = sites.hub.first.status()["counters"]["events_kept"]
        time.sleep(1)
        return bool(sites.hub.first.status()["counters"]["events_kept"] == before)

    eventually(rests, START_S, "no further marks")
    assert up.gap_causes() == NO_GAP


@both_ways
@pytest.mark.long("make release-check")
def test_a_backlog_does_not_break_a_narrow_line(sites: Sites, direction: str) -> None:
    stream = stream_of(sites, direction)
    sites.wire.refuse()
    sites.start()
    for number in range(150):
        stream.publish([number], os.urandom(2000))
    sites.wire.set(Weather(delay_s=0.05, bytes_per_s=32_000))
    eventually(stream.arrived, START_S, "the first event", sites.log, poll_s=0.1)
    connections = sites.wire.accepted
    assert stream.arrived_until(149) == list(range(150))
    assert sites.wire.accepted == connections


@pytest.mark.skipif(faketime() is None, reason="libfaketime is missing")
@pytest.mark.parametrize("offset", ["+1d", "-1d"])
def test_the_clocks_may_differ_by_a_day(sites: Sites, offset: str) -> None:
    sites.hub.first.environment.update(
        LD_PRELOAD=str(faketime()), FAKETIME=offset, FAKETIME_DONT_FAKE_MONOTONIC="1", FAKETIME_FORCE_MONOTONIC_FIX="0"
    )
    for site in sites.all:
        for history in site.realm["history"]:
            history["age_s"] = 3600
    streams = [stream_of(sites, direction) for direction in ("export", "import")]
    sites.wire.refuse()
    sites.start()
    for stream in streams:
        stream.publish([1])
    sites.wire.mend()
    for stream in streams:
        assert cross(stream, 2) == [1, 2]
    assert [gap_notice(site) for site in sites.all] == NO_GAP
    assert sites.edge.active()[1]["backlog_age_s"] < 3600
