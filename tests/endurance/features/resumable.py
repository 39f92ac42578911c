"""Resumable sessions: a move loses only what `x_gap` reports, and only a death ends a session's state."""

from __future__ import annotations

import time
from collections import Counter
from typing import Final

from tests.endurance import raw
from tests.endurance.connections import Way
from tests.endurance.feature import Config, Feature
from tests.endurance.load import Load
from tests.endurance.records import IN_FLIGHT_S, Fault, Message, Record, Run
from tests.endurance.streams import Stream
from tests.endurance.verdict import Excuse, Verdict

NODE_LOST: Final = Excuse("G19a")
REPORTED: Final = Excuse("G19b")
_HOPPER: Final = "hopper"
_REPORT_S: Final = 20.0  # the longest time from a loss until the resume that reports it


class ResumableSessions(Feature):
    effects = ("resumed sessions",)

    def configure(self, config: Config) -> None:
        config.realm["resumable_sessions"] = {"grace_s": 60}

    def start(self, load: Load) -> None:
        _Hopper(load, _HOPPER, Way(), resumable=True).subscribe("plain.")  # `events.py` checks its events

    def check(self, run: Run, verdict: Verdict) -> None:
        for record in run.judged("forgotten"):
            if run.all("resumable", record.who):
                excuse = NODE_LOST if fatal_death(run, record) else None
                verdict.broken(record.at, "resumable session lost", f"{record.who}: {record.detail}", excuse)


def fatal_death(run: Run, loss: Record) -> Fault | None:
    """Return the death of a node that may have held a session, between its last connection and the news of its loss.

    That is the last node, or one that the client tried since. A drained node hands a session to any other.
    """
    earlier = [each for each in run.connections[loss.who] if each.end <= loss.at]
    if not earlier:
        return None
    last = earlier[-1]
    holders = {last.node, *(each.uri for each in run.since("tries", loss.who, last.end) if each.at < loss.at)}
    for fault in run.during(last.end, loss.at):
        if fault.node in holders and fault.dead:
            return fault
        if fault.node in holders and fault.planned:
            holders |= {each.node for each in run.faults}
    return None


def lost_with_session(run: Run, message: Message, receiver: str, prefix: str) -> bool:
    """Return True if a death ended the receiver's session before it got the message, or before it subscribed again."""
    for loss in run.all("forgotten", receiver):
        back = next((each.at for each in run.since("attached", receiver, loss.at) if each.uri == prefix), message.sent)
        if message.sent > back:
            continue
        death = fatal_death(run, loss)
        if death and message.answered >= _queued_since(run, receiver, death) - IN_FLIGHT_S:
            return True
    return False


def _queued_since(run: Run, receiver: str, death: Fault) -> float:
    """Return the time of publication of the last message that the receiver got before a death.

    Later messages were still queued. The time of arrival cannot show that, because the receiver may have had a backlog.
    """
    for arrival in reversed(run.all("got", receiver)):
        if arrival.at < death.begin and (message := run.message(arrival)):
            return message.sent
    return death.begin


class ResumedStream(Stream):
    """A stream whose subscribers may be resumable. For those, a planned stop is no excuse."""

    def __init__(self, run: Run, verdict: Verdict, prefix: str) -> None:
        super().__init__(run, verdict, prefix)
        self._explained: Final[Counter[Record]] = Counter()  # report -> the losses that it has explained

    def receiver_lost(self, message: Message, receiver: str) -> Excuse | None:
        if not self.run.all("resumable", receiver):
            return super().receiver_lost(message, receiver)
        if lost_with_session(self.run, message, receiver, self.prefix):
            return NODE_LOST
        for report in self.run.since("resumed", receiver, message.sent):
            if report.at < message.answered + _REPORT_S and self._explained[report] < report.number:
                self._explained[report] += 1
                return REPORTED
        return None


class _Hopper(raw.Subscriber):
    """A subscriber that drops its connection every few seconds, and resumes at the next node."""

    steady = False

    def act(self) -> None:
        if time.monotonic() > self.connected_at + 3:
            raise raw.Leave
