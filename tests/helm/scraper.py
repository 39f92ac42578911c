"""Run a real Prometheus with its own configuration, and query its HTTP API."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import urllib.parse
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.nodes import eventually, free_ports
from tests.support.web import ask

_BESIDE_PYTHON: Final = Path(sys.executable).parent / "prometheus"  # where `make promtool` puts it
PROGRAM: Final = str(_BESIDE_PYTHON) if _BESIDE_PYTHON.exists() else shutil.which("prometheus")
START_S: Final = 30.0
_SECONDS: Final = {"s": 1, "m": 60, "h": 3600}


def need_prometheus() -> None:
    """Skip the test where Prometheus is missing."""
    if not PROGRAM:
        pytest.skip("prometheus is missing; on Debian: make promtool")


def hurried(rules: dict[str, Any], times: float) -> dict[str, Any]:
    """Return the rules with each `for` duration divided by `times`, but at least one second."""

    def shorter(rule: dict[str, Any]) -> dict[str, Any]:
        found = re.fullmatch(r"(\d+)([smh])", rule.get("for", ""))
        if found is None:
            return rule
        return {**rule, "for": f"{max(1, round(int(found[1]) * _SECONDS[found[2]] / times))}s"}

    return {"groups": [{**group, "rules": list(map(shorter, group["rules"]))} for group in rules["groups"]]}


class Prometheus:
    """A Prometheus process that scrapes and evaluates every `interval_s`. Use as a context manager."""

    def __init__(
        self, folder: Path, job: str, targets: Mapping[str, int], rules: dict[str, Any], interval_s: int
    ) -> None:
        """`targets` maps each `instance` label to a loopback port."""
        assert PROGRAM, "prometheus is missing; on Debian: make promtool"
        folder.mkdir()
        (self._port,) = free_ports(1)
        self._folder: Final = folder
        (folder / "rules.json").write_text(json.dumps(rules))
        configuration = {
            "global": {"scrape_interval": f"{interval_s}s", "evaluation_interval": f"{interval_s}s"},
            "rule_files": ["rules.json"],
            "scrape_configs": [
                {
                    "job_name": job,
                    "static_configs": [
                        {"targets": [f"127.0.0.1:{port}"], "labels": {"instance": instance}}
                        for instance, port in targets.items()
                    ],
                }
            ],
        }
        (folder / "prometheus.json").write_text(json.dumps(configuration))  # JSON is YAML

    def __enter__(self) -> Prometheus:
        command = [
            str(PROGRAM),
            f"--config.file={self._folder / 'prometheus.json'}",
            f"--storage.tsdb.path={self._folder / 'data'}",
            f"--web.listen-address=127.0.0.1:{self._port}",
            "--log.level=warn",
        ]
        with (self._folder / "log").open("wb") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        eventually(self._ready, START_S, "Prometheus is ready", self.log)
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait(START_S)

    def log(self) -> str:
        """Return Prometheus' warnings and errors."""
        return (self._folder / "log").read_text()

    def _ready(self) -> bool:
        assert self._process.poll() is None, self.log()
        try:
            return ask(self._port, "/-/ready").status == 200
        except OSError:
            return False

    def _get(self, path: str, **parameters: str) -> Any:
        answer = ask(self._port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        assert answer.json["status"] == "success", answer.text
        return answer.json["data"]

    def ask(self, query: str) -> list[tuple[dict[str, str], float]]:
        """Run an instant query, and return the labels and value of each series."""
        found = self._get("query", query=query)
        assert found["resultType"] == "vector", query
        return [(each["metric"], float(each["value"][1])) for each in found["result"]]

    def label_values(self, label: str, series: str) -> list[str]:
        """Return a label's values, as Grafana's variables query them."""
        values: list[str] = self._get(f"label/{label}/values", **{"match[]": series})
        return values

    def rules(self) -> dict[str, dict[str, Any]]:
        """Return the alerting rules and their state, by name."""
        return {rule["name"]: rule for group in self._get("rules")["groups"] for rule in group["rules"]}

    def firing(self) -> set[tuple[str, str]]:
        """Return the firing alerts as (name, instance). The instance is empty for cluster-wide alerts."""
        return {
            (alert["labels"]["alertname"], alert["labels"].get("instance", ""))
            for alert in self._get("alerts")["alerts"]
            if alert["state"] == "firing"
        }
