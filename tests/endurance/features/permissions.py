"""Permissions: a guest can publish only to its own topic, on each node and through all faults."""

from __future__ import annotations

from typing import Final

from tests.endurance.feature import Config, Feature
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python
from tests.endurance.records import Message, Run
from tests.endurance.streams import UNACKNOWLEDGED, Stream
from tests.endurance.verdict import Verdict

_OWN, _FOREIGN = "private.guest.", "private.other."
_DENIED: Final = "wamp.error.not_authorized"


class Permissions(Feature):
    effects = ("denials",)

    def configure(self, config: Config) -> None:
        permission = {"uri": "private.{authid}.*", "allow": {"publish": True}}
        config.realm["roles"].append({"name": "guest", "permissions": [permission]})

    def start(self, load: Load) -> None:
        Python(load, Plan("warden", subscribes=[_OWN, _FOREIGN]))
        guest = Python(load, Plan("guest"), token=lambda: load.token("guest", group="guest"))

        async def publish() -> None:
            async for number in load.ticks(1):
                guest.publish(f"{_OWN}note", number)
                load.saw("denials", not await guest.publish(f"{_FOREIGN}note", number))

        load.task("guest", publish())

    def check(self, run: Run, verdict: Verdict) -> None:
        Stream(run, verdict, _OWN).check()
        check_refused(run, verdict, _FOREIGN, _DENIED)


def check_refused(run: Run, verdict: Verdict, prefix: str, error: str) -> None:
    """Check that all publications below a prefix fail with this error, and reach no subscriber."""

    def error_of(message: Message) -> str:
        return str(message.detail["error"]) if message.failed else "no error"

    for message in run.messages(prefix):
        verdict.checked[f"refusals of {prefix}"] += 1
        if error_of(message) != error:
            is_lost = message.failed and run.outage(message.who, message.sent, message.answered)
            text = f"{message} got {error_of(message)}"
            verdict.broken(message.sent, f"{prefix} not refused", text, UNACKNOWLEDGED if is_lost else None)
    for receiver in run.attached(prefix):
        for arrival in run.since("got", receiver, run.begin):
            if arrival.uri.startswith(prefix) and run.judges(arrival.at):
                verdict.broken(arrival.at, f"{prefix} leaked", f"{receiver} got {arrival.uri} {arrival.number}")
