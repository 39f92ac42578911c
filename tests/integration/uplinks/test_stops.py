"""A planned stop at either end loses no plain event, and fails no call (protocol rules 634-636)."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import command
from tests.support.nodes import START_S, NodeProcess, eventually
from tests.support.sites import Site, Sites, StateWatch, linked_sites
from tests.support.wampclient import CALL, ERROR, EVENT, INVOCATION, PUBLISH, RESULT, YIELD, Session

PAUSE_S: Final = 0.02
DISTANT: Final = Weather(delay_s=0.05)


class Talker:
    """A client that publishes and calls steadily, and records all that it gets."""

    def __init__(self, session: Session, *, topic: str, called: str, subscribed: str, served: str) -> None:
        self.sent = 0
        self.events: Final[list[int]] = []
        self.runs: Final[list[int]] = []
        self.answers: Final[list[Any]] = []  # a number, or an ERROR
        self.is_sending = True
        self.is_running = True
        self._session: Final = session
        self._topic: Final = topic
        self._called: Final = called
        session.subscribe(subscribed)
        session.register(served)

    def run(self) -> None:
        due = time.monotonic()
        while self.is_running:
            if self.is_sending:
                self._session.pipeline([PUBLISH, {}, self._topic, [self.sent]], [CALL, {}, self._called, [self.sent]])
                self.sent += 1
            due += PAUSE_S
            with suppress(TimeoutError):
                while True:
                    self._take(self._session.connection.receive(max(due - time.monotonic(), 0.001)))

    def _take(self, message: list[Any]) -> None:
        if message[0] == EVENT:
            self.events.append(message[4][0])
        elif message[0] == INVOCATION:
            self.runs.append(message[4][0])
            self._session.connection.send([YIELD, message[1], {}, message[4]])
        elif message[0] == RESULT:
            self.answers.append(message[3][0])
        elif message[0] == ERROR:
            self.answers.append(message)


@contextmanager
def flawless_traffic(sites: Sites, edge_node: NodeProcess, hub_node: NodeProcess) -> Iterator[None]:
    """Send events and calls both ways during the block. Fail if one is lost, or if a site has seen an outage."""
    with ExitStack() as stack:
        at_edge = stack.enter_context(sites.edge.session(node=edge_node))
        at_hub = stack.enter_context(sites.hub.session(node=hub_node))
        watches = [stack.enter_context(StateWatch(sites.edge, node=node)) for node in (edge_node, hub_node)]
        for watch in watches:
            watch.wait_for("up")
        news = "office.news.n"
        ship = Talker(at_edge, topic="sensor.n", called="office.api.n", subscribed=news, served="engine.n")
        office = Talker(
            at_hub, topic=news, called="site.ship1.engine.n", subscribed="site.ship1.sensor.n", served="office.api.n"
        )
        for talker in (ship, office):
            thread = threading.Thread(target=talker.run)
            thread.start()
            stack.callback(thread.join)
            stack.callback(setattr, talker, "is_running", False)
        wait_for_events(ship, office)
        yield
        wait_for_events(ship, office)
        ship.is_sending = False
        office.is_sending = False
        check(ship, office)
        check(office, ship)
        assert ["down" in watch.states() for watch in watches] == [False, False]


def wait_for_events(ship: Talker, office: Talker) -> None:
    newest = max(ship.sent, office.sent) + 10
    eventually(lambda: all(each.events and each.events[-1] >= newest for each in (ship, office)), START_S, "events")


def check(sender: Talker, receiver: Talker) -> None:
    eventually(lambda: len(sender.answers) == sender.sent, START_S, "an answer for each call")
    eventually(lambda: receiver.events[-1] == sender.sent - 1, START_S, "the last event")
    assert receiver.events == list(range(sender.sent))
    assert [each for each in sender.answers if isinstance(each, list)] == []
    assert sorted(receiver.runs) == list(range(sender.sent))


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
