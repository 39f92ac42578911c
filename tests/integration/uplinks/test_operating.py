"""An operator's view of real sites: the status, the list of sites, the metrics, the dashboard, and reloads."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.integration.dashboard import CONTRAST, activate, go, log_in, shows
from tests.integration.uplinks.consoles import Console, Watched, row_of
from tests.support.browser import HOW, browser, program
from tests.support.commands import commands
from tests.support.nodes import REALM, START_S, eventually
from tests.support.promlint import complaints, value
from tests.support.sites import SHIP, uplink_settings
from tests.support.wampclient import EVENT
from tests.support.web import ask

pytestmark = pytest.mark.integration

MARKUP: Final = "<b>ship2</b>"
UPLINK: Final = {"realm": REALM, "uplink": SHIP}


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Watched]:
    with commands(tmp_path) as wampha, Watched(tmp_path, wampha) as sites:
        yield sites


def test_both_sites_show_the_line_and_its_outage(sites: Watched) -> None:
    sites.edge.first.settings["node"]["workers"] = 2
    sites.start().wait_until_linked()
    edge = sites.at_edge
    edge.wait_for_states(ship1="up")
    assert row_of(SHIP, edge.run("status", "--strict").out) == [SHIP, REALM, "up", "edge-a", "-", "-", "0", "0"]
    assert edge.status()["sites"] == {}
    assert [each for each in complaints(edge.metrics()) if "uplink" in each] == []
    assert value(edge.metrics(), "wampha_uplink_up", **UPLINK) == 1
    assert value(edge.metrics(), "wampha_uplink_losses_total", **UPLINK, kind="gap") == 0
    eventually(lambda: value(edge.metrics(), "wampha_uplink_events_total") >= 2, START_S, "the probes are counted")

    hub = sites.at_hub
    assert f"connected sites: 1 in {REALM}" in hub.run("status").out
    assert row_of(SHIP, hub.run("sites").out)[:4] == [SHIP, REALM, "site", "ticket"]
    assert hub.run("sites", "other").out == ""
    assert value(hub.metrics(), "wampha_sites", realm=REALM) == 1
    assert value(hub.metrics(), "wampha_site_absent_seconds", realm=REALM, site=SHIP) == 0
    assert ask(hub.port, "/sites").status == 401

    sites.wire.refuse()
    edge.wait_for_states(ship1="down")
    hub.wait_for_sites(0)
    assert value(hub.metrics(), "wampha_sites", realm=REALM) == 0
    assert value(edge.metrics(), "wampha_uplink_up", **UPLINK) == 0
    shown = edge.run("status")
    assert shown.code == 0, "the site works alone"
    assert f"advice: edge-a: uplink {SHIP} of {REALM} is down" in shown.out
    assert edge.run("status", "--strict").code == 1

    sites.wire.mend()
    edge.wait_for_states(ship1="up")
    assert edge.status()["problems"] == []


def test_a_reload_adds_changes_and_removes_an_uplink(sites: Watched) -> None:
    edge = sites.at_edge
    sites.edge.uplinks.clear()
    sites.start()

    sites.edge.uplinks.append({**sites.uplink, "ticket": "wrong-password"})
    assert f"uplinks[{SHIP} of {REALM}]" in edge.reload().err
    edge.wait_for_states(ship1="refused")
    assert {each["kind"] for each in edge.status()["problems"]} == {"uplink_refused"}

    sites.edge.uplinks[0] = sites.uplink
    done = edge.reload()
    assert done.code == 0 and "password" not in done.out + done.err + sites.edge.log()
    sites.wait_until_linked()
    edge.wait_for_states(ship1="up")
    assert edge.status()["problems"] == []

    with sites.edge.session() as ship, sites.hub.session() as office:
        office.subscribe("site.ship1.alarm")
        sites.uplink["export"]["topics"].append({"uri": "alarm", "as": "site.ship1.alarm"})
        assert edge.reload().code == 0
        ship.publish("alarm", ["fire"], retain=True)
        assert office.next(EVENT, START_S)[4] == ["fire"]

    sites.edge.uplinks.clear()
    assert edge.reload().code == 0
    edge.wait_for_states()
    sites.at_hub.wait_for_sites(0)
    assert "wampha_uplink_up{" not in edge.metrics()
    hub = sites.at_hub
    own_topics = f"wampha.uplink.{SHIP}."
    assert own_topics in hub.run("stored").out
    assert hub.run("stored", "--delete", "--realm", REALM, "--retained", own_topics, "--match", "prefix").code == 0
    assert own_topics not in hub.run("stored").out


def test_a_pattern_without_its_history_is_refused_and_the_uplink_stays(sites: Watched) -> None:
    sites.start().wait_until_linked()
    sites.edge.first.expect_log("reload failed|needs an ordered history")
    sites.uplink["export"]["stored"].append("events.*")
    assert sites.at_edge.reload().code == 1
    checked = sites.at_edge.run("check")
    assert checked.code == 1
    assert 'needs an ordered history; add {uri: "events.*", ordered: true}' in checked.out
    sites.wait_until_linked()


def stored_at(console: Console, uri: str) -> int:
    rows = json.loads(console.run("stored", "--json", uri).out)["stored"]
    return sum(row["events"] for row in rows if row["kind"] == "history")


def test_an_overflow_in_an_outage_shows_as_backlog_and_then_as_a_gap(sites: Watched) -> None:
    edge = sites.at_edge
    sites.edge.realm["history"][0] = {"uri": "log.*", "ordered": True, "topic_limit": 10}
    sites.start().wait_until_linked()
    with sites.edge.session() as ship:
        ship.publish("log.a", ["crosses"])
        eventually(lambda: edge.status()["uplinks"][0]["stored_events"] == 1, START_S, "the first event has crossed")
        sites.wire.refuse()
        edge.wait_for_states(ship1="down")
        for number in range(30):
            ship.publish("log.a", [number])

    def metric(name: str, **labels: str) -> float:
        return value(edge.metrics(), f"wampha_uplink_{name}", **UPLINK, **labels)

    eventually(lambda: metric("backlog_bytes") and metric("backlog_age_seconds"), START_S, "a backlog")
    sites.wire.mend()
    eventually(lambda: metric("losses_total", kind="gap") and not metric("backlog_bytes"), START_S, "a gap")
    assert value(edge.metrics(), "wampha_problems", kind="uplink_gap") == 1
    assert row_of(SHIP, edge.run("status").out)[-4:] == ["-", "-", "0", "1"]


def test_a_deletion_stays_at_its_site_and_a_restore_repeats_nothing(sites: Watched, tmp_path: Path) -> None:
    hub = sites.at_hub
    edge = sites.at_edge
    backup = str(tmp_path / "edge.backup")
    sites.start().wait_until_linked()
    with sites.edge.session() as ship:
        ship.publish("log.a", ["before the backup"])
    eventually(lambda: stored_at(hub, "log.") == 1, START_S, "the event has crossed")
    assert edge.run("backup", backup).code == 0
    for console in (edge, hub):
        assert stored_at(console, "log.") == 1
        deleted = console.run("stored", "--delete", "--realm", REALM, "--history", "log.")
        assert "A deletion may not cross an uplink" in deleted.out

    sites.edge.first.stop()
    assert edge.run("restore", backup).code == 0
    sites.edge.first.launch().wait_until_serving()
    with sites.hub.session() as office, sites.edge.session() as ship:
        office.subscribe("log.ship1.a")
        ship.publish("log.a", ["after the restore"])
        assert office.next(EVENT, START_S)[4] == ["after the restore"]
    assert stored_at(hub, "log.") == 1, "the erased event does not return to the hub"


@pytest.mark.skipif(program() is None, reason=HOW)
def test_the_dashboards_show_uplinks_and_sites(sites: Watched, tmp_path: Path) -> None:
    sites.hub.admit(MARKUP)
    second = {**uplink_settings(sites.wire.urls, MARKUP), "export": {}, "import": {"topics": ["office.other"]}}
    sites.edge.uplinks.append(second)
    sites.start().wait_until_linked()
    with browser(tmp_path) as tab, tab() as page:
        page.show(sites.at_hub.url)
        go(page, "sites")
        log_in(page, "ops", "ops-password")
        shows(page, "#connected-sites", MARKUP)
        assert page.value(CONTRAST) == []
        activate(page, "#connected-sites tbody tr:last-child a")
        assert MARKUP not in shows(page, "#list", SHIP)
        go(page, "settings")
        shows(page, "#list-cards", "site relay")

        page.show(sites.at_edge.url)
        shows(page, "#uplinks", f"{SHIP}\t{REALM}\tup")
        sites.wire.refuse()
        assert MARKUP in shows(page, "#uplinks", f"{SHIP}\t{REALM}\tdown")
        shows(page, "#problems", f"uplink {SHIP} of {REALM} is down")
        assert page.value(CONTRAST) == []

        page.show(f"{sites.at_edge.url}?phone#/sites", width=390)
        log_in(page, "ops", "ops-password")
        shows(page, "#listed-uplinks", "down")
        shows(page, "#connected-sites", "No site is connected")
        assert page.value("document.documentElement.scrollWidth") == 390
        assert page.complaints == []
