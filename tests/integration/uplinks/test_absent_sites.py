"""A hub names a site that has left, and both sites keep the warning of a gap, also across their restarts."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.dashboard import CONTRAST, go, log_in, shows
from tests.integration.uplinks.consoles import Console, Watched, row_of
from tests.support.browser import browser, program
from tests.support.commands import commands
from tests.support.nodes import REALM, START_S, eventually
from tests.support.promlint import complaints, value
from tests.support.sites import SHIP, Site
from wampha.names.timestamps import read_instant

pytestmark = pytest.mark.integration

EVENTS_LOST: Final = "All is well with the nodes, but an uplink may have lost events: see above."


def messages(console: Console, kind: str) -> list[str]:
    status = console.status()
    return [each["message"] for each in (*status["problems"], *status["notes"]) if each["kind"] == kind]


def listed(hub: Console) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = json.loads(hub.run("sites", "--json").out)["sites"]
    return rows


def restart(site: Site) -> None:
    site.first.kill()
    site.first.launch().wait_until_serving()


def cause_gap(sites: Watched) -> None:
    """Store an event at the edge that is too large for the hub."""
    with sites.edge.session() as ship:
        ship.publish("log.big", ["x" * 200_000])
    eventually(lambda: messages(sites.at_hub, "uplink_gap_reported"), START_S, "the hub's note", sites.log)


def check_dashboard(hub: Console, folder: Path) -> None:
    with browser(folder) as tab, tab() as page:
        page.show(hub.url)
        shows(page, "#notes", f"1 site of {REALM} is absent: {SHIP} since")
        shows(page, "#verdict", "but an uplink may have lost events")
        go(page, "sites")
        log_in(page, "ops", "ops-password")
        assert "gap at" in shows(page, "#connected-sites", "since")
        assert page.value(CONTRAST) == []
        assert page.complaints == []


def test_a_gap_and_an_absent_site_are_shown_across_restarts(tmp_path: Path) -> None:
    with commands(tmp_path) as wampha, Watched(tmp_path, wampha) as sites:
        hub = sites.at_hub
        edge = sites.at_edge
        sites.hub.first.settings["limits"] = {"message_bytes_max": 100_000}
        sites.start().wait_until_linked()
        cause_gap(sites)
        (at_hub,) = messages(hub, "uplink_gap_reported")
        (at_edge,) = eventually(lambda: messages(edge, "uplink_gap"), START_S, "the edge's advice", sites.log)
        assert f"the site {SHIP} of {REALM} reported a gap" in at_hub and "log.big" in at_hub

        restart(sites.edge)
        edge.wait_for_states(ship1="up")
        assert messages(edge, "uplink_gap") == [at_edge]
        assert edge.run("status").out.splitlines()[-1] == EVENTS_LOST

        sites.hub.first.kill()  # while the site's state is "up"
        sites.edge.first.kill()
        killed_ms = time.time() * 1000
        sites.hub.first.launch().wait_until_serving()
        hub.wait_for_sites(0)
        (row,) = listed(hub)
        assert killed_ms - 1000 <= read_instant(row["down_since"]) <= time.time() * 1000 + 1000
        assert messages(hub, "uplink_gap_reported") == [at_hub]

        restart(sites.hub)
        assert listed(hub) == [row]
        assert row_of(SHIP, hub.run("sites").out)[-2:] == [row["down_since"], row["gap_at"]]
        shown = hub.run("status", "--strict")
        assert shown.code == 0
        assert f"note: 1 site of {REALM} is absent: {SHIP} since" in shown.out
        assert shown.out.splitlines()[-1] == EVENTS_LOST
        assert value(hub.metrics(), "wampha_site_absent_seconds", realm=REALM, site=SHIP) > 0
        assert [each for each in complaints(hub.metrics()) if "site" in each] == []
        if program() is not None:
            check_dashboard(hub, tmp_path)

        own_topics = ("--retained", f"wampha.uplink.{SHIP}.", "--match", "prefix")
        assert hub.run("stored", "--delete", "--realm", REALM, *own_topics).code == 0
        assert hub.run("status").out.splitlines()[-1] == "All is well."
        assert listed(hub) == []
        assert SHIP not in hub.metrics()
