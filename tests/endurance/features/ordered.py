"""An ordered history with publish keys: the packages get every event once and in one order, without any excuse."""

from __future__ import annotations

import re
from typing import Any, Final

from tests.checkers import feeds
from tests.endurance.feature import Config, Feature
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python, javascript
from tests.endurance.records import Run
from tests.endurance.verdict import Verdict

PREFIX: Final = "ordered."
_KEY: Final = re.compile(r"'([\w-]+)', (\d+)")  # the event in a violation's text


class OrderedHistories(Feature):
    def configure(self, config: Config) -> None:
        config.realm.setdefault("history", []).append({"uri": f"{PREFIX}*", "limit": 5000, "ordered": True})

    def start(self, load: Load) -> None:
        for number in (1, 2):
            Python(load, Plan(f"ordered-py-{number}", subscribes=[PREFIX], publishes=[f"{PREFIX}py"], period_s=0.4))
            javascript(load, Plan(f"ordered-js-{number}", subscribes=[PREFIX], publishes=[f"{PREFIX}js"], period_s=0.4))

    def check(self, run: Run, verdict: Verdict) -> None:
        publishers: dict[str, list[list[Any]]] = {}
        for message in run.messages(PREFIX):
            records = publishers.setdefault(message.sender, [])
            records.append(["sent", message.number, message.uri, message.sent])
            if message.done:
                records.append(["acknowledged", message.number, message.detail])
        followers = [who for who in run.attached(PREFIX) if who.startswith("ordered-")]
        findings = feeds.check(publishers, ((who, PREFIX, "prefix", _feed(run, who)) for who in followers))
        verdict.checked[f"deliveries of {PREFIX}"] += findings.delivered
        sent = {(message.sender, message.number): message.sent for message in run.messages(PREFIX)}
        for violation in findings.violations:
            key = _KEY.search(violation)
            verdict.broken(sent.get((key[1], int(key[2])), 0) if key else 0, PREFIX, violation)
        for record in run.judged("missed"):
            if record.uri == PREFIX:
                verdict.broken(record.at, PREFIX, f"{record.who} was told that it missed events")


def _feed(run: Run, who: str) -> list[list[Any]]:
    return [
        ["event", each.uri, each.sender, each.number, *each.detail]
        for each in run.since("got", who, run.begin)
        if each.detail is not None  # an event without a cursor counts as lost
        if (message := run.message(each)) is None or run.judges(message.sent)
    ]
