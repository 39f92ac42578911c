"""A planned stop at either end loses no plain event, and fails no call (protocol rules 634-636)."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import command
from tests.integration.uplinks.talkers import CALM, Traffic
from tests.support.nodes import START_S, NodeProcess, eventually
from tests.support.sites import Site, Sites, StateWatch, linked_sites
from tests.support.wampclient import CALL, EVENT, PUBLISH

DISTANT: Final = Weather(delay_s=0.05)


@contextmanager
def flawless_traffic(sites: Sites, edge_node: NodeProcess, hub_node: NodeProcess) -> Iterator[None]:
    """Send events and calls both ways during the block. Fail if one is lost, or if a site has seen an outage."""
    traffic = Traffic(
        lambda: sites.edge.session(node=edge_node), lambda: sites.hub.session(node=hub_node), stored=False
    )
    with StateWatch(sites.edge, node=edge_node) as edge, StateWatch(sites.hub, node=hub_node) as hub:
        edge.wait_for("up")
        hub.wait_for("up")
        with traffic.running():
            yield
        traffic.up.check(CALM)
        traffic.down.check(CALM)
        assert "down" not in edge.states() + hub.states()


def another(site: Site, node: NodeProcess) -> NodeProcess:
    return next(each for each in site if each is not node)


def test_the_stop_of_the_edges_node_that_runs_the_uplink(tmp_path: Path) -> None:
    with linked_sites(tmp_path, edge_size=3, stored=False) as sites:
        sites.wire.set(DISTANT)
        active, _ = sites.edge.active()
        with flawless_traffic(sites, another(sites.edge, active), sites.hub.first):
            active.stop()
        assert sites.edge.problems("uplink_gap") == []


def test_the_stop_of_the_hubs_node_that_has_the_line(tmp_path: Path) -> None:
    with linked_sites(tmp_path, hub_size=3, stored=False) as sites:
        sites.wire.set(DISTANT)
        lines = dict(zip(sites.hub, sites.wire.lines, strict=True))
        by_use = sorted(sites.hub, key=lambda node: lines[node].open_connections)
        with flawless_traffic(sites, sites.edge.first, by_use[0]):
            by_use[-1].stop()


def test_a_reload_that_changes_the_uplink(tmp_path: Path) -> None:
    with linked_sites(tmp_path, stored=False) as sites:
        sites.wire.set(DISTANT)
        _, before = sites.edge.active()
        with flawless_traffic(sites, sites.edge.first, sites.hub.first):
            sites.uplink["heartbeat_s"] = 3
            sites.edge.reload()
            eventually(lambda: not Path(f"/proc/{before['pid']}").exists(), START_S, "the old process ends", sites.log)
        assert "same login" not in command(sites.edge, "status") + command(sites.hub, "status")


def test_a_standalone_edge_sends_its_last_events_before_it_stops(tmp_path: Path) -> None:
    with linked_sites(tmp_path, stored=False) as sites, sites.hub.session() as office, StateWatch(sites.hub) as watch:
        sites.wire.set(Weather(delay_s=0.2, bytes_per_s=100_000))
        watch.wait_for("up")
        office.subscribe("site.ship1.sensor.n")
        with sites.edge.session() as ship:
            for number in range(100):
                ship.publish("sensor.n", [number, os.urandom(1000)])
        sites.edge.first.stop()
        assert [office.next(EVENT)[4][0] for _ in range(100)] == list(range(100))
        watch.wait_for("down")


def test_the_first_event_and_call_of_a_restarted_edge_cross(tmp_path: Path) -> None:
    with linked_sites(tmp_path, stored=False) as sites, sites.hub.session() as office:
        sites.wire.set(DISTANT)
        office.subscribe("site.ship1.sensor.n")
        office.register("office.api.n")
        sites.edge.first.stop()
        with sites.edge.start().session() as ship:
            _, request = ship.pipeline([PUBLISH, {}, "sensor.n", [1]], [CALL, {}, "office.api.n", [2]])
            assert office.next(EVENT)[4] == [1]
            office.answer_invocation()
            assert ship.answer(request)[3] == [2]


def test_an_edge_starts_without_its_line(tmp_path: Path) -> None:
    with Sites(tmp_path, stored=False) as sites:
        sites.wire.cut()
        with StateWatch(sites.edge.start()) as watch:
            watch.wait_for("down")
        assert sites.edge.problems("uplink_gap") == []


def test_a_sites_testament_does_not_delay_the_failover_of_a_hub(tmp_path: Path) -> None:
    with linked_sites(tmp_path, hub_size=3, stored=False) as sites:
        with StateWatch(sites.edge) as watch:
            watch.wait_for("up")

        def delays() -> bool:
            return any(node.status()["crash_wait"] for node in sites.hub)

        assert not delays()
        with ExitStack() as stack:
            for node in sites.hub:
                stack.enter_context(StateWatch(sites.hub, node=node))
            eventually(delays, START_S, "a subscriber on the same node does", poll_s=0.2)


def test_the_hubs_callers_wait_for_the_successor_of_a_killed_process(tmp_path: Path) -> None:
    with linked_sites(tmp_path, stored=False) as sites, sites.hub.session() as office, sites.edge.session() as ship:
        sites.edge.first.expect_log("uplink ship1 .* restarts in")
        ship.register("engine.n")
        with StateWatch(sites.hub) as hub, StateWatch(sites.edge) as edge:
            hub.wait_for("up")
            edge.wait_for("up")
            os.kill(sites.edge.active()[1]["pid"], signal.SIGKILL)
            hub.wait_for("down")
            edge.wait_for("down")
            eventually(lambda: office.call("wamp.registration.match", ["site.ship1.engine.n"]) == [[None]], 5, "gone")
            request = office.start(CALL, {}, "site.ship1.engine.n", [1])
            ship.answer_invocation()
            assert office.answer(request)[3] == [1]
            hub.wait_for("up")
            edge.wait_for("up")


def test_a_restarted_hub_does_not_show_an_absent_site_as_up(tmp_path: Path) -> None:
    with linked_sites(tmp_path, stored=False) as sites:
        with StateWatch(sites.hub) as watch:
            watch.wait_for("up")
        sites.hub.first.kill()
        sites.wire.refuse()
        sites.hub.start()
        with StateWatch(sites.hub) as watch:
            watch.wait_for("down")
