"""Long outages and edits with default limits: events wait, and values are compared (protocol rules 644, 650-652)."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from tests.endurance.cluster import faketime
from tests.integration.uplinks.streams import (
    Stream,
    back_up,
    gap_notice,
    let_users_watch,
    restore,
    retained,
    stop,
    stream_of,
    wipe,
)
from tests.support.nodes import START_S, eventually
from tests.support.sites import Site, Sites
from tests.support.wampclient import AnsweredError

NO_GAP = [None, None]
both_ways = pytest.mark.parametrize("direction", ["export", "import"])
both_lists = pytest.mark.parametrize("kind", ["topics", "stored"])


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Sites]:
    with Sites(tmp_path) as sites:
        let_users_watch(sites)
        yield sites


def cross(stream: Stream, number: int) -> list[int]:
    stream.publish([number])
    return stream.arrived_until(number)


def set_limits(site: Site, **limits: int) -> None:
    for history in site.realm["history"]:
        history.update(limits)


def cut(sites: Sites) -> None:
    sites.wire.refuse()
    sites.edge.wait_for_problem("uplink_down", "")


def kept(stream: Stream) -> int:
    """Return the number of events in the sender's history."""
    return len(stream._replace(receiver=stream.sender, far_topic=stream.topic).arrived())


# ---- waiting events


@both_ways
def test_an_outage_and_a_restart_lose_no_event_beyond_the_limit(sites: Sites, direction: str) -> None:
    stream = stream_of(sites, direction)
    set_limits(stream.receiver, limit=5000)
    sites.start()
    cross(stream, 0)
    cut(sites)
    stream.publish(range(1, 2000))
    stream.sender.first.kill()
    stream.sender.start()
    stream.publish(range(2000, 3000))
    sites.wire.mend()
    assert stream.arrived_until(2999) == list(range(3000))
    assert stream.gap_causes() == NO_GAP
    eventually(lambda: kept(stream) < 1300, START_S, "`limit` applies again", sites.log, poll_s=0.2)


def test_a_full_site_refuses_events_until_the_line_returns(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    set_limits(sites.edge, bytes_max=1 << 20, topic_limit=500)  # such a history has no files
    sites.wire.refuse()
    sites.start()
    taken = []
    with pytest.raises(AnsweredError, match="full of events that wait for the uplink"):
        for number in range(100):
            stream.publish([number], "x" * 50_000)
            taken.append(number)
    sites.edge.wait_for_problem("uplink_backlog", "100 % full.*the uplink 'ship1'")
    sites.wire.mend()
    assert stream.arrived_until(taken[-1]) == taken == list(range(21))
    eventually(lambda: not sites.edge.problems("uplink_backlog"), START_S, "no advice", sites.log, poll_s=0.2)
    assert cross(stream, 100) == [*taken, 100]
    assert stream.gap_causes() == NO_GAP


def test_a_full_hub_names_the_absent_site_and_counts_its_lost_events(sites: Sites) -> None:
    stream = stream_of(sites, "import")
    set_limits(sites.hub, bytes_max=1 << 20)
    sites.start()
    cross(stream, 0)
    stop(sites.edge)
    time.sleep(1)  # the hub counts a new history's losses from its next look on
    stream.publish(range(1, 13), "x" * 50_000)
    sites.hub.wait_for_problem("uplink_backlog", "57 % full.*the site 'ship1'")
    stream.publish(range(13, 31), "x" * 50_000)
    sites.hub.wait_for_problem("uplink_backlog", "dropped at least 10 events that waited for the site 'ship1'")
    sites.edge.start()
    assert stream.arrived_until(30) == [0, *range(11, 31)]
    assert [(each["cause"], each["count"]) for each in map(gap_notice, sites.all)] == [("history_dropped", 10)] * 2


def test_events_that_the_uplink_never_gets_fill_no_history(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    sites.start()
    cross(stream, 0)
    stream.publish(range(1, 2000), eligible_authid=["ann"])
    eventually(lambda: kept(stream) < 1300, START_S, "`limit` applies", sites.log, poll_s=0.2)
    assert cross(stream, 2000) == [0, 2000]
    assert stream.gap_causes() == NO_GAP


# ---- edits


@both_ways
@pytest.mark.parametrize("has_missed", [False, True])
def test_a_pattern_that_moves_to_stored_continues_behind_its_last_event(
    sites: Sites, direction: str, has_missed: bool
) -> None:
    stream = stream_of(sites, direction)
    lists = sites.uplink[direction]
    patterns = lists.pop("stored")
    lists["topics"] += patterns
    sites.wire.refuse()
    sites.start()
    if has_missed:
        stream.publish([0])
    sites.wire.mend()
    sites.wait_until_linked()
    cross(stream, 1)
    cut(sites)
    stream.publish([2])
    lists["topics"].pop()
    lists["stored"] = patterns
    former = sites.edge.active()[1]["pid"]
    sites.edge.reload()
    eventually(lambda: sites.edge.active()[1]["pid"] != former, START_S, "a new process", sites.log, poll_s=0.2)
    sites.wire.mend()
    assert stream.arrived_until(2) == [1, 2]
    assert stream.gap_causes() == (["pattern_changed"] * 2 if has_missed else NO_GAP)


@pytest.mark.parametrize("remaining", [[], ["orders.ship1.other"]])
def test_a_removed_or_narrowed_pattern_reports_and_releases_its_events(sites: Sites, remaining: list[str]) -> None:
    stream = stream_of(sites, "import")
    sites.start()
    cross(stream, 0)
    stop(sites.edge)
    stream.publish(range(1, 1501))
    sites.uplink["import"]["stored"] = remaining
    sites.edge.start()
    notice = eventually(lambda: gap_notice(sites.hub), START_S, "a gap", sites.log, poll_s=0.2)
    assert (notice["cause"], notice["pattern"], notice["count"]) == ("pattern_changed", "orders.ship1.*", 1500)

    def is_released() -> bool:
        stream.publish([0])
        return kept(stream) < 1400  # the surplus goes twice a second, and events with one time go together

    eventually(is_released, START_S, "`limit` applies", sites.log, poll_s=0.2)


def test_a_pattern_that_returns_to_stored_reports_no_loss_of_events_that_crossed(sites: Sites) -> None:
    stream = stream_of(sites, "export")
    set_limits(sites.edge, limit=10)
    sites.start()
    cross(stream, 0)
    stop(sites.edge)
    lists = sites.uplink["export"]
    patterns = lists.pop("stored")
    lists["topics"] += patterns
    sites.edge.start()
    sites.wait_until_linked()
    stream.publish(range(1, 50))
    stream.arrived_until(49)
    numbers = count(50)

    def is_released() -> bool:
        cross(stream, next(numbers))
        return kept(stream) < 20

    eventually(is_released, START_S, "`limit` applies", sites.log, poll_s=0.2)
    stop(sites.edge)
    lists["topics"].pop()
    lists["stored"] = patterns
    sites.edge.start()
    last = next(numbers)
    assert cross(stream, last) == list(range(last + 1))
    assert stream.gap_causes() == NO_GAP


def restart(site: Site) -> None:
    stop(site)
    site.start()


def narrow_pattern(sites: Sites, direction: str) -> tuple[Stream, Callable[..., None]]:
    """Give one direction a pattern and a history of one topic. Return its stream, and a function that widens both."""
    stream = stream_of(sites, direction)
    wide_patterns = sites.uplink[direction]["stored"]
    sites.uplink[direction]["stored"] = [{"uri": stream.topic, "as": stream.far_topic}]
    histories = stream.sender.realm["history"]
    wide = histories.pop(0 if direction == "export" else 1)
    histories.append({"uri": stream.topic, "ordered": True, "limit": 10})

    def widen(*, keeps_history: bool = False) -> None:
        if not keeps_history:
            histories.pop()
        histories.append(wide)
        sites.uplink[direction]["stored"] = wide_patterns

    return stream, widen


@pytest.mark.parametrize("keeps_history", [False, True])
@pytest.mark.parametrize(("direction", "had_contact"), [("export", False), ("export", True), ("import", True)])
def test_the_events_that_wait_in_an_earlier_history_cross_first(
    sites: Sites, direction: str, had_contact: bool, keeps_history: bool
) -> None:
    stream, widen = narrow_pattern(sites, direction)
    other = stream._replace(topic=stream.topic + "2", far_topic=stream.far_topic + "2")
    if had_contact:
        sites.start()
        cross(stream, 0)
        cut(sites)
    else:
        sites.wire.refuse()
        sites.start()
        stream.publish([0])
    stream.publish(range(1, 300))
    widen(keeps_history=keeps_history)
    for site in sites.all:
        restart(site)
    stream.publish(range(300, 400))
    other.publish([0])
    stream.sender.first.kill()
    stream.sender.start()
    time.sleep(1)  # `limit` would apply within this time
    sites.wire.mend()
    assert other.arrived_until(0) == [0]
    assert stream.arrived() == list(range(400))
    assert [each and each["count"] for each in map(gap_notice, sites.all)] == [None, None]


def test_a_site_that_is_restored_with_an_earlier_history_repeats_none_of_its_events(sites: Sites) -> None:
    stream, widen = narrow_pattern(sites, "export")
    sites.wire.refuse()
    sites.start()
    stream.publish(range(50))
    widen()
    restart(sites.edge)
    backup = back_up(sites.edge)
    sites.wire.mend()
    stream.arrived_until(49)
    stop(sites.edge)
    restore(sites.edge, backup)
    sites.edge.start()
    assert cross(stream, 50) == list(range(51))


@pytest.mark.parametrize("keeps_history", [False, True])
def test_a_removed_export_reports_its_events(sites: Sites, keeps_history: bool) -> None:
    stream = stream_of(sites, "export")
    sites.start()
    cross(stream, 0)
    cut(sites)
    stream.publish(range(1, 21))
    del sites.uplink["export"]["stored"]
    if not keeps_history:
        del sites.edge.realm["history"][0]
    restart(sites.edge)
    sites.wire.mend()
    notice = eventually(lambda: gap_notice(sites.hub), START_S, "a gap", sites.log, poll_s=0.2)
    assert notice["cause"] == "pattern_changed"
    assert notice["count"] in (20, 21)  # the receipt may not know that the first event has arrived


# ---- retained values


def share(sites: Sites, kind: str) -> None:
    """Let `chat.*` cross both ways, and nothing else."""
    for site in sites.all:
        site.realm["history"] = [{"uri": "chat.*", "ordered": True}]
    sites.uplink["export"] = {kind: ["chat.*"]}
    sites.uplink["import"] = {kind: ["chat.*"]}


def shift_clock(site: Site, offset: str) -> None:
    if faketime() is None:
        pytest.skip("libfaketime is missing")
    site.first.environment.update(
        LD_PRELOAD=str(faketime()), FAKETIME=offset, FAKETIME_DONT_FAKE_MONOTONIC="1", FAKETIME_FORCE_MONOTONIC_FIX="0"
    )


def change(site: Site, **values: str | None) -> None:
    with site.session() as session:
        for name, value in values.items():
            options = {"_clear": True} if value is None else {}
            session.publish(f"chat.{name}", [value], retain=True, **options)


def values_of(site: Site) -> dict[str, str]:
    with site.session() as session:
        events = {name: retained(session, f"chat.{name}") for name in "abcd"}
    return {name: event[4][0] for name, event in events.items() if event}


def wait_for_values(sites: Sites, **values: str) -> None:
    eventually(lambda: [*map(values_of, sites.all)] == [values] * 2, START_S, f"{values}", sites.log, poll_s=0.1)


@pytest.mark.parametrize(("kind", "offset"), [("topics", ""), ("stored", ""), ("topics", "+1d"), ("stored", "-1d")])
def test_after_an_outage_both_sites_have_the_later_change_and_no_cleared_value(
    sites: Sites, kind: str, offset: str
) -> None:
    share(sites, kind)
    if offset:
        shift_clock(sites.hub, offset)
    sites.start()
    change(sites.edge, a="ship", c="ship")
    change(sites.hub, b="hub", d="hub")
    wait_for_values(sites, a="ship", b="hub", c="ship", d="hub")
    cut(sites)
    change(sites.edge, a="earlier", c=None)
    change(sites.hub, b="earlier", d=None)
    time.sleep(1)
    change(sites.hub, a="later")
    change(sites.edge, b="later")
    sites.wire.mend()
    wait_for_values(sites, a="later", b="later")
    time.sleep(2)
    assert [*map(values_of, sites.all)] == [{"a": "later", "b": "later"}] * 2


@both_lists
@pytest.mark.parametrize("emptied", ["hub", "edge"])
def test_a_site_that_starts_empty_deletes_nothing_and_gets_all_values(sites: Sites, kind: str, emptied: str) -> None:
    share(sites, kind)
    sites.start()
    change(sites.edge, a="ship")
    change(sites.hub, b="hub")
    wait_for_values(sites, a="ship", b="hub")
    site = getattr(sites, emptied)
    stop(site)
    wipe(site)
    site.start()
    wait_for_values(sites, a="ship", b="hub")


def test_a_stored_value_that_expires_in_an_outage_takes_the_former_one_with_it(sites: Sites) -> None:
    share(sites, "stored")
    del sites.uplink["import"]
    sites.start()
    change(sites.edge, a="old", b="stays")
    wait_for_values(sites, a="old", b="stays")
    cut(sites)
    with sites.edge.session() as ship:
        ship.publish("chat.a", ["brief"], retain=True, _mqtt={"message_expiry": 1})
    time.sleep(2)
    sites.wire.mend()
    wait_for_values(sites, b="stays")
    assert gap_notice(sites.hub)["count"] == 1
