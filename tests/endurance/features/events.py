"""Plain events between all nodes. No fault of this run may cause a gap."""

from __future__ import annotations

from typing import Final

from tests.endurance.feature import Feature
from tests.endurance.features.resumable import ResumedStream
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python, javascript
from tests.endurance.records import Run
from tests.endurance.verdict import Verdict

PREFIX: Final = "plain."
_GAP: Final = "wampha.link.on_gap"


class Events(Feature):
    def start(self, load: Load) -> None:
        for node in load.nodes:
            plan = Plan(f"plain-py-{node}", node, subscribes=[PREFIX], publishes=[f"{PREFIX}{node}"])
            Python(load, plan).client.subscribe(
                _GAP, lambda event: load.record("plain", "gap", detail=[event.args, event.kwargs]), on_missed=bool
            )
            javascript(load, Plan(f"plain-js-{node}", node, [PREFIX], [f"{PREFIX}{node}"], period_s=0.5))

    def check(self, run: Run, verdict: Verdict) -> None:
        ResumedStream(run, verdict, PREFIX).check()
        for gap in run.judged("gap"):
            verdict.broken(gap.at, "gap", f"{_GAP} reported {gap.detail}")
