"""Sessions that have missed messages, on whole nodes: the status, the metrics and restarts (protocol rule 581)."""

from __future__ import annotations

import json
from contextlib import closing
from typing import Any

import pytest

from tests.simulation.file_site import LISTENER, FileSite, realm
from tests.simulation.mqtt_site import KEPT
from tests.simulation.upgrade_site import UpgradeSite
from wampha.cli.operate.status import problems
from wampha.limits import KIB

FLOOD = 6 * [20 * KIB * b"x"]
LIMITS = {"client_queue_bytes_max": 64 * KIB, "message_bytes_max": 64 * KIB}
NOTICE = [("wampha_missed", "true")]


class Fleet(FileSite):
    """The device `lamp` has left its session at `v1`, and has missed messages."""

    def __init__(self, *, is_durable: bool = True, show_clients: bool = True) -> None:
        super().__init__(
            3,
            realms=[realm(slow_clients="drop_oldest")],
            listeners=[{**LISTENER, "protocols": ["mqtt"], "mqtt": {"durable_sessions": is_durable}}],
            monitoring={"endpoint": "tcp:9180", "show_clients": show_clients},
            limits=LIMITS,
        )
        self.subscriber("v1", "lamp").disconnect()
        self.subscriber("v1", "unaffected", qos=0).disconnect()
        self.publish("v2", *FLOOD)

    def get(self, path: str) -> Any:
        self.run(1.2)  # for the sweep, and the cached status
        return json.loads(self.http(f"GET {path}", port=9180).body)

    def advice(self) -> list[str]:
        status = self.get("/status")
        assert not any("missed messages" in line for line in problems(status, strict=False))
        return [line for line in problems(status, strict=True) if "missed messages" in line]


@pytest.mark.parametrize("is_durable", [True, False])
def test_the_status_names_a_session_until_it_returns_although_its_node_stops(is_durable: bool) -> None:
    with closing(Fleet(is_durable=is_durable)) as site:
        (line,) = site.advice()
        assert "has 1 offline MQTT session(s)" in line
        assert line.endswith("'lamp' in realm 'realm1'")
        assert [each["session_key"] for each in site.get("/sessions?search=missed")["sessions"]] == ["lamp"]
        site.hosts["v1"].stop()
        assert site.run(60, lambda: not site.hosts["v1"].process.alive)
        (line,) = site.advice()
        assert "'lamp'" in line
        lamp = site.device("v0", "lamp", **KEPT)
        assert (lamp.connack.present, lamp.connack.properties.get("user")) == (True, NOTICE)
        lamp.disconnect()
        assert site.advice() == []


def test_a_public_status_and_the_metrics_count_the_sessions_without_their_names() -> None:
    with closing(Fleet(show_clients=False)) as site:
        assert len(site.advice()) == 1
        assert "lamp" not in json.dumps(site.get("/status"))
        count = float(site.leader.name == "v0")
        assert f"wampha_mqtt_missed_sessions {count}" in site.http("GET /metrics", port=9180).body.decode()
        assert sum(host.node.monitor.report()["missed_sessions"] for host in site.running) == 1


class DroppingSite(UpgradeSite):
    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["limits"] |= LIMITS
        given["realms"][0]["slow_clients"] = "drop_oldest"
        return given

    def missed_sessions(self) -> int:
        self.run(1)
        return sum(host.node.monitor.report()["missed_sessions"] for host in self.running)


def test_a_loss_in_memory_still_shows_after_a_conversion_and_a_power_failure() -> None:
    with DroppingSite() as site:
        site.upgrade("v0", "v1")
        site.leave()
        site.publish("v0", 60 * KIB * b"x", 10 * KIB * b"x", b"last")
        assert site.missed_sessions() == 1
        site.stop("v2")
        assert site.run(3, site.is_durable)
        assert site.missed_sessions() == 1
        site.restart_all()
        assert site.missed_sessions() == 1
        assert site.returned().connack.properties.get("user") == NOTICE
        assert site.missed_sessions() == 0
