"""Retained values that several patterns, sites or clients set (protocol rule 644)."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import (
    Stream,
    let_users_watch,
    retain,
    retained,
    retained_values,
    segment_files,
    stop,
    wipe,
)
from tests.released.checkout import Checkout
from tests.support import mqtt
from tests.support.nodes import START_S, eventually
from tests.support.releases import LAST
from tests.support.sites import Site, Sites, StateWatch
from tests.support.wampclient import EVENT, Session

COMPARED_S = 2.5  # a comparison that should send nothing shows no end
APART_S = 2.0  # between two changes whose order counts; the time on the line blurs it


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Sites]:
    with Sites(tmp_path) as sites:
        let_users_watch(sites)
        yield sites


def put(site: Site, topic: str, value: Any, **options: Any) -> None:
    with site.session() as session:
        session.publish(topic, [value], retain=True, **options)


def value(site: Site, topic: str) -> Any:
    with site.session() as session:
        event = retained(session, topic)
    return event and event[4][0]


def wait_for(site: Site, topic: str, wanted: Any) -> None:
    eventually(lambda: value(site, topic) == wanted, START_S, f"{topic} is {wanted}", site.log, poll_s=0.1)


def cut(sites: Sites) -> None:
    with StateWatch(sites.edge) as watch:
        watch.wait_for("up")
        sites.wire.refuse()
        watch.wait_for("down")


def mend(sites: Sites) -> None:
    with StateWatch(sites.edge) as watch:
        sites.wire.mend()
        watch.wait_for("up")
    time.sleep(COMPARED_S)


def events(session: Session) -> list[Any]:
    session.synchronize()
    return [each[4][0] for each in session.inbox if each[0] == EVENT and len(each) > 4 and each[4]]


@pytest.mark.parametrize("direction", ["export", "import"])
def test_two_patterns_with_one_target_keep_each_others_values(sites: Sites, direction: str) -> None:
    sender, receiver = (sites.edge, sites.hub) if direction == "export" else (sites.hub, sites.edge)
    sites.uplink[direction]["topics"] += [
        {"uri": f"office.{each}.*", "as": "site.ship1.x.*"} for each in ("all", "own")
    ]
    sites.start().wait_until_linked()
    for topic in ("all.kept", "own.also", "all.cleared", "all.both", "own.both"):
        put(sender, f"office.{topic}", topic)
        wait_for(receiver, f"site.ship1.x.{topic[4:]}", topic)
    cut(sites)
    put(sender, "office.all.cleared", None, _clear=True)
    with receiver.session() as watcher:
        watcher.subscribe("site.ship1.x.", match="prefix")
        mend(sites)
        wait_for(receiver, "site.ship1.x.cleared", None)
        assert events(watcher) == []
    assert [value(receiver, f"site.ship1.x.{each}") for each in ("kept", "also", "both")] == [
        "all.kept",
        "own.also",
        "own.both",
    ]


def test_a_value_that_excludes_the_other_sites_crosses_once(sites: Sites) -> None:
    sites.start().wait_until_linked()
    with sites.hub.session() as office:
        office.subscribe("chat.a")
        put(sites.edge, "chat.a", "once", exclude_authrole=["site"])
        wait_for(sites.hub, "chat.a", "once")
        time.sleep(COMPARED_S)
        assert events(office) == ["once"]


@pytest.mark.parametrize(("kind", "case"), [("topics", "outage"), ("topics", "empty hub"), ("stored", "outage")])
def test_the_later_change_of_two_sites_wins(sites: Sites, kind: str, case: str) -> None:
    other = sites.add("other")
    wire = sites.link(other, sites.hub, "ship2")
    share(sites, kind)
    sites.start()
    put(other, "chat.a", "first")
    wait_for(sites.edge, "chat.a", "first")
    wire.refuse()
    cut(sites)
    if case == "outage":
        put(sites.edge, "chat.a", "earlier")
    else:
        stop(sites.hub)
        wipe(sites.hub)
        sites.hub.start()
    time.sleep(1.5)
    put(other, "chat.a", "later")
    if kind == "stored":  # the earlier event arrives last
        wire.mend()
        wait_for(sites.hub, "chat.a", "later")
    mend(sites)
    wire.mend()
    eventually(lambda: [value(site, "chat.a") for site in sites.all] == ["later"] * 3, START_S, "all agree", sites.log)


@pytest.mark.parametrize("exported", ["stored", "topics"])
def test_a_stored_command_that_the_device_clears_in_an_outage_comes_once(sites: Sites, exported: str) -> None:
    for site in sites.all:
        site.realm["history"] = [{"uri": "chat.*", "ordered": True}]
    sites.uplink["export"] = {exported: ["chat.*"]}
    sites.uplink["import"] = {"stored": ["chat.*"]}
    sites.wire.set(Weather(delay_s=0.05))
    sites.start()
    with sites.edge.session() as device:
        device.subscribe("chat.command")
        put(sites.hub, "chat.command", "open")
        wait_for(sites.edge, "chat.command", "open")
        cut(sites)
        for number in range(100):
            device.publish("chat.reading", [number])
        device.publish("chat.command", [], retain=True, _clear=True)
        mend(sites)
        assert events(device) == ["open"]


def test_a_later_change_at_an_importing_site_survives_a_reconnect(sites: Sites) -> None:
    sites.start().wait_until_linked()
    put(sites.hub, "office.news.setpoint", "central")
    wait_for(sites.edge, "office.news.setpoint", "central")
    time.sleep(1)
    put(sites.edge, "office.news.setpoint", "local")
    cut(sites)
    mend(sites)
    assert value(sites.edge, "office.news.setpoint") == "local"


def test_a_compared_stored_value_reaches_a_hub_of_the_last_release_as_json(sites: Sites, tmp_path: Path) -> None:
    Checkout.of(LAST, tmp_path / "code").prepare(sites.hub.first)
    mqtt.accept_mqtt(sites.edge.first)
    sites.edge.realm["history"][0]["age_s"] = 1
    sites.wire.refuse()
    sites.start()
    with mqtt.connect(sites.edge.first.port) as device:
        device.publish("log/state", b'{"price": 21.5}', qos=1, retain=True)
    time.sleep(2.5)  # the value's event leaves the history
    sites.wire.mend()
    wait_for(sites.hub, "log.ship1.state", {"price": 21.5})


@pytest.mark.parametrize("direction", ["export", "import"])
def test_a_value_that_can_never_cross_is_not_sent_again_and_again(sites: Sites, direction: str) -> None:
    sender, receiver = (sites.edge, sites.hub) if direction == "export" else (sites.hub, sites.edge)
    receiver.first.settings["limits"] = {"message_bytes_max": 100_000}
    sites.start().wait_until_linked()
    cut(sites)
    put(receiver, "chat.a", "small")
    time.sleep(1)
    put(sender, "chat.a", random.randbytes(200_000))
    mend(sites)
    time.sleep(COMPARED_S)  # a contested value is tried twice
    before = (sites.edge.active()[1]["events_dropped"], sites.wire.bytes)
    time.sleep(COMPARED_S)
    after = (sites.edge.active()[1]["events_dropped"], sites.wire.bytes)
    assert (after[0] - before[0], (after[1] - before[1]) // 100_000) == (0, 0)


def test_a_refused_pattern_does_not_stop_another_one_with_its_target(sites: Sites) -> None:
    sites.uplink["import"]["topics"] += [{"uri": f"{each}.*", "as": "x.*"} for each in ("office.all", "forbidden")]
    sites.wire.refuse()
    sites.start()
    put(sites.hub, "office.all.price", 5)
    sites.wire.mend()
    wait_for(sites.edge, "x.price", 5)


def test_a_refused_pattern_does_not_stop_the_stored_events_of_another_one(sites: Sites) -> None:
    sites.uplink["import"]["stored"].append({"uri": "orders.all.*", "as": "orders.*"})
    sites.hub.realm["history"][1]["limit"] = 2
    sites.wire.refuse()
    sites.start()
    put(sites.hub, "orders.ship1.price", 5)
    for number in range(9):
        put(sites.hub, "orders.ship1.last", number)
    time.sleep(1)
    sites.wire.mend()
    wait_for(sites.edge, "orders.last", 8)


def test_a_deleted_value_does_not_stay_because_a_stored_pattern_has_an_older_one(sites: Sites) -> None:
    sites.uplink["export"]["topics"].append({"uri": "manual.*", "as": "log.ship1.*"})
    sites.start().wait_until_linked()
    for topic in ("log.a", "manual.a"):
        put(sites.edge, topic, topic)
        wait_for(sites.hub, "log.ship1.a", topic)
    cut(sites)
    put(sites.edge, "manual.a", None, _clear=True)
    mend(sites)
    wait_for(sites.hub, "log.ship1.a", "log.a")


def share(sites: Sites, kind: str) -> None:
    for site in sites.all:
        site.realm["history"] = [{"uri": "chat.*", "ordered": True}]
        for uplink in site.uplinks:
            uplink |= {"export": {kind: ["chat.*"]}, "import": {kind: ["chat.*"]}}


def wait_for_all(sites: Sites, wanted: dict[str, str]) -> None:
    """Wait until each site has just these values, and check that no comparison changes them."""

    def read() -> list[dict[str, Any]]:
        return [retained_values(site, "chat.") for site in sites.all]

    expected = [wanted] * len(sites.all)
    eventually(lambda: read() == expected, START_S, f"all have {wanted}", lambda: f"{read()}{sites.log()}", poll_s=0.2)
    time.sleep(COMPARED_S)
    assert read() == expected


@pytest.mark.parametrize("kind", ["topics", "stored"])
def test_a_deletion_and_a_change_in_one_outage_end_alike(sites: Sites, kind: str) -> None:
    share(sites, kind)
    sites.start()
    for site in sites.all:
        retain(site, f"chat.{site.name}", "first")
    wait_for_all(sites, {"chat.hub": "first", "chat.edge": "first"})
    cut(sites)
    for site in sites.all:
        retain(site, f"chat.{site.name}", None)
    time.sleep(APART_S)
    retain(sites.edge, "chat.hub", "later")
    retain(sites.hub, "chat.edge", "later")
    sites.wire.mend()
    wait_for_all(sites, {"chat.hub": "later", "chat.edge": "later"})


# A topic's name lists its three steps: `h` and `e` are changes at the hub and the edge, and `H` and `E` are clears.
STEPS = ("-eH", "-hE", "-HE", "hHe", "eEh", "HeH", "EhE", "Heh", "Ehe", "eHh", "hEe", "eHe", "HeE", "EhH")


def test_the_last_of_several_stored_changes_and_clears_wins_behind_a_long_backlog(sites: Sites) -> None:
    """The histories drop the clears as soon as they have crossed, and the uplink's process has seen no step."""
    share(sites, "stored")
    for site in sites.all:
        site.realm["history"][0]["limit"] = 10
    sites.start()
    for steps in STEPS:
        retain(sites.hub, f"chat.{steps}", "first")
    wait_for_all(sites, {f"chat.{steps}": "first" for steps in STEPS})
    cut(sites)
    for number in range(3):
        for steps in STEPS:
            step = steps[number]
            if step != "-":
                site = sites.hub if step in "hH" else sites.edge
                retain(site, f"chat.{steps}", None if step.isupper() else f"round {number}")
        for site in sites.all:
            Stream(sites, site, site, "chat.n", "chat.n").publish(range(300))
        time.sleep(APART_S)
    sites.edge.first.kill()
    sites.wire.mend()
    sites.edge.start()
    wait_for_all(sites, {f"chat.{steps}": "round 2" for steps in STEPS if steps[-1].islower()})


def test_a_clear_that_waits_in_a_file_wins_only_if_it_is_later(sites: Sites) -> None:
    share(sites, "stored")
    sites.edge.realm["history"][0]["bytes_max"] = 1 << 20
    sites.start()
    for topic in ("chat.changed", "chat.cleared"):
        retain(sites.hub, topic, "first")
    wait_for_all(sites, {"chat.changed": "first", "chat.cleared": "first"})
    cut(sites)
    retain(sites.edge, "chat.changed", None)
    retain(sites.hub, "chat.cleared", "earlier")
    time.sleep(APART_S)
    retain(sites.hub, "chat.changed", "later")
    retain(sites.edge, "chat.cleared", None)
    Stream(sites, sites.edge, sites.hub, "chat.n", "chat.n").publish(range(120), "x" * 50_000)
    eventually(lambda: segment_files(sites.edge), START_S, "a file of events", sites.log)
    sites.wire.mend()
    wait_for_all(sites, {"chat.changed": "later"})


@pytest.mark.parametrize("first", ["edge", "other"])
def test_the_later_of_two_sites_clear_and_change_wins(sites: Sites, first: str) -> None:
    other = sites.add("other")
    wires = {"edge": sites.wire, "other": sites.link(other, sites.hub, "ship2")}
    share(sites, "stored")
    sites.start()
    for topic in ("chat.changed", "chat.cleared"):
        retain(sites.hub, topic, "first")
    wait_for_all(sites, {"chat.changed": "first", "chat.cleared": "first"})
    wires["other"].refuse()
    cut(sites)
    retain(sites.edge, "chat.changed", None)
    retain(other, "chat.cleared", "earlier")
    time.sleep(APART_S)
    retain(other, "chat.changed", "later")
    retain(sites.edge, "chat.cleared", None)
    wires.pop(first).mend()
    wait_for(sites.hub, "chat.cleared", None if first == "edge" else "earlier")
    wires.popitem()[1].mend()
    wait_for_all(sites, {"chat.changed": "later"})
