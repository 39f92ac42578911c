"""The status of whole nodes stays calm for a healthy fleet, and for a rolling restart. It still names real faults."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from tests.simulation.file_site import FileSite
from tests.simulation.fleet import PASSWORD, SHARED_LOGIN, Fleet
from tests.simulation.nodes.disks import FastDirectory
from tests.support.wampclient import CALL, INVOCATION, PUBLISH
from wampha.cli.operate.status import lines, problems
from wampha.config.schema import Settings


def cause_ten_faults(fleet: Fleet) -> dict[str, str]:
    """Let further clients misbehave. Return the kind of each expected note, with the user that it must name."""
    fleet.user("page0").pipeline(*[[PUBLISH, {}, "pointer.moved"]] * 600)
    fleet.user("page1").start(PUBLISH, {}, "upload", ["x" * 1_200_000])
    fleet.user("carol").start(CALL, {}, "api.read.state")
    caller = fleet.user("page2")
    for _ in range(3):
        with fleet.user("backend") as backend:
            backend.register("export")
            caller.start(CALL, {}, "export")
            backend.next(INVOCATION)
        fleet.user("page3").start(CALL, {}, "api.misspelled")
        fleet.user("page4").connection.send([999])
        fleet.user("page5").start(PUBLISH, {"acknowledge": True, "eligible": "all"}, "news")
        fleet.device("v1", "blocked", username="device0", password=PASSWORD, keep_alive=1)
        fleet.run(3)
    for turn in range(12):  # two devices have one client id, and each reconnects after two seconds
        fleet.device(fleet.names[turn % 2], "twin", username=SHARED_LOGIN, password=PASSWORD)
        fleet.run(2)
    return {
        "authorizer_failing": "carol",
        "backends_disconnecting": "backend",
        "calls_lost": "page2",
        "clients_silent": "device0",
        "clients_throttled": "page0",
        "messages_too_large": "page1",
        "procedures_missing": "page3",
        "protocol_violated": "page4",
        "requests_refused": "page5",
        "sessions_replaced": SHARED_LOGIN,
    }


@pytest.mark.parametrize(
    ("devices", "pages", "minutes"),
    [pytest.param(60, 20, 3, marks=pytest.mark.slow), pytest.param(500, 200, 10, marks=pytest.mark.long)],
)
def test_healthy_fleet_is_all_well_and_faults_within_it_are_named(devices: int, pages: int, minutes: int) -> None:
    with closing(Fleet(devices, pages)) as fleet:
        for _ in range(minutes * 6):  # a note lasts for minutes, so none is missed
            fleet.run(10)
            output = lines(fleet.status(), None)
            assert output[-1] == "All is well.", "\n".join(output)
        assert fleet.counted("sessions_throttled") > 0
        assert all(fleet.done[each] for each in ("stale connections", "long outages", "reloads", "sleeps"))

        expected = cause_ten_faults(fleet)
        notes = fleet.status()["disruptions"]
        assert {note["kind"]: note["largest_user"]["authid"] for note in notes} == expected
        assert not any(note["may_be_normal"] for note in notes)

        fleet.is_active = False
        fleet.run(10)
        assert fleet.done["readings received"] == fleet.done["readings sent"]
        assert fleet.done["results"] == fleet.done["calls"]


class Monitored(FileSite):
    def get(self, path: str) -> Any:
        self.run(0.6)  # the node caches its answers
        return json.loads(self.http(f"GET {path}", port=9180).body)

    def stop_cleanly(self, name: str) -> None:
        host = self.hosts[name]
        host.stop()
        assert self.run(60, lambda: not host.process.alive)

    def past(self, key: str) -> list[str]:
        return [each["message"] for each in self.get("/problems")[key]]


@pytest.fixture
def site() -> Iterator[Monitored]:
    with closing(Monitored(3, monitoring={"endpoint": "tcp:9180"})) as site:
        site.run(15)
        yield site


@pytest.mark.slow
def test_rolling_restart_is_one_planned_stop_for_each_node(site: Monitored) -> None:
    for name in ("v1", "v0", "v2"):  # v0 answers, so it must copy the first two stops
        site.stop_cleanly(name)
        site.run(12)
        site.start(name)
        site.until_serving()
        site.run(12)
    assert site.past("problems") == []
    assert site.past("planned_stops") == ["v2: planned stop", "v0: planned stop", "v1: planned stop"]


@pytest.mark.slow
def test_stopped_node_fails_the_status_at_once_and_is_a_problem_if_it_stays_away(site: Monitored) -> None:
    site.stop_cleanly("v1")
    site.run(110)
    (line,) = problems(site.get("/status"))
    assert line.startswith("v1: this voter has stopped cleanly, and is not back yet")
    assert site.past("problems") == []
    site.run(20)
    (problem,) = site.get("/status")["problems"]
    assert "planned_stop" not in problem
    assert "start it" in problem["message"]
    assert site.past("problems") == [f"v1: {problem['message']}"]


@pytest.mark.slow
def test_voter_that_starts_without_a_majority_records_the_outage(site: Monitored) -> None:
    for name in site.hosts:
        site.kill(name)
    site.start("v0")
    site.run(8)
    assert site.past("problems") == [], "its links may not be up yet"
    site.run(22)
    assert any("has no quorum" in message for message in site.past("problems"))


class MonitoredWithDisks(Monitored):
    def settings(self, name: str, certified: bool) -> Settings:
        self._sections["node"] = {"name": name, "data_dir": str(self.data_dir(name))}
        return super().settings(name, certified)


@pytest.mark.slow
def test_long_load_beside_a_majority_is_a_problem_only_after_two_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(MonitoredWithDisks(3, monitoring={"endpoint": "tcp:9180"})) as site:
        site.run(15)
        site.stop_cleanly("v0")
        monkeypatch.setattr(FastDirectory, "run", lambda *_: None)  # the load never ends
        site.start("v0")
        site.run(100)
        assert site.past("problems") == []
        site.run(40)
        assert "v0: the client ports are not open" in site.past("problems")


@pytest.mark.slow
def test_crash_soon_after_a_restart_is_a_problem(site: Monitored) -> None:
    site.stop_cleanly("v1")
    site.start("v1")
    site.until_serving()
    site.kill("v1")
    site.run(15)
    assert any("start it" in message for message in site.past("problems"))
