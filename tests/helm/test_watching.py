"""A real Prometheus with the chart's rules: real nodes cause its alerts, and the dashboard's queries find numbers."""

from __future__ import annotations

from pathlib import Path

from tests.helm.scraper import hurried, need_prometheus
from tests.helm.watching import Scene, play


def test_prometheus_scrapes_real_nodes_and_fires_alerts_for_faults(tmp_path: Path) -> None:
    need_prometheus()
    told: list[str] = []
    scene = Scene(tmp_path, hurry=60, interval_s=1)
    with scene.running():
        play(scene, "5s", told.append)
    assert len(told) == 5


def test_shortened_rules_differ_only_in_their_durations() -> None:
    rules = {
        "groups": [{"name": "x", "rules": [{"alert": "A", "for": "5m"}, {"alert": "B", "for": "30s"}, {"alert": "C"}]}]
    }
    (group,) = hurried(rules, 60)["groups"]
    assert group["rules"] == [{"alert": "A", "for": "5s"}, {"alert": "B", "for": "1s"}, {"alert": "C"}]
