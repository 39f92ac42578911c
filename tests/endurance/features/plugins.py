"""A plug-in checks payloads: it passes the good ones and refuses the bad ones."""

from __future__ import annotations

from tests.endurance.feature import Config, Feature
from tests.endurance.features.permissions import check_refused
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python
from tests.endurance.records import Run
from tests.endurance.streams import Stream
from tests.endurance.verdict import Verdict
from tests.support.plugins import rules

_GOOD, _BAD = "checked.good.", "checked.bad."


class Plugins(Feature):
    effects = ("payload checks",)

    def configure(self, config: Config) -> None:
        (config.directory / "rules.wasm").write_bytes(rules())
        config.settings["plugins"] = [{"name": "rules", "module": "rules.wasm"}]
        allow = {"publish": True, "subscribe": True}
        permission = {"uri": "checked.*", "allow": allow, "payload": "wampha.plugin.rules.check"}
        config.realm["roles"][0]["permissions"].append(permission)

    def start(self, load: Load) -> None:
        Python(load, Plan("inspector", subscribes=[_GOOD, _BAD]))
        supplier = Python(load, Plan("supplier"))

        async def publish() -> None:
            async for number in load.ticks(1):
                supplier.publish(f"{_GOOD}item", number)
                load.saw("payload checks", not await supplier.publish(f"{_BAD}item", number, "!X"))

        load.task("supplier", publish())

    def check(self, run: Run, verdict: Verdict) -> None:
        Stream(run, verdict, _GOOD).check()
        check_refused(run, verdict, _BAD, "com.example.no")
