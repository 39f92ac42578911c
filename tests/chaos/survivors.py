"""Observe the clients of two nodes while a third node fails and returns."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from tests.chaos.probes import Acknowledgements, Calls, Place, Returns, Stream
from tests.chaos.results import Figure, Report, times
from tests.support.nodes import POLL_S

BEFORE_S: Final = 0.5  # load before the fault
RESULT_MAX_S: Final = 30.0  # a result that takes longer counts as lost
RESULT_GOAL_S: Final = 4.0  # worst case: the old registration stays until a new leader may end it (protocol rule 26)


@dataclass
class Found:
    """The results of all faults of one kind."""

    subscribed_s: list[float] = field(default_factory=list)
    after_links_s: list[float] = field(default_factory=list)
    paused_s: list[float] = field(default_factory=list)
    answered_s: list[float] = field(default_factory=list)
    offered_anew_s: list[float] = field(default_factory=list)
    events: int = 0
    lost: int = 0
    wrong: int = 0
    calls: int = 0
    violations: list[str] = field(default_factory=list)
    ended: int = 0  # sessions of survivors that the router has ended

    def watch(
        self, one: Place, two: Place, victim: Place, *, break_it: Callable[[], float], mend_it: Callable[[float], None]
    ) -> tuple[float, list[Acknowledgements]]:
        """Run load on `one` and `two`, and call clients of `victim`, while `victim` fails and recovers.

        `break_it` returns the time of the fault. `mend_it` gets that time, and returns when the cluster is healthy.
        Return the time of the fault, and the subscription probes of both survivors.
        """
        with contextlib.ExitStack() as stack:
            waiting = [stack.enter_context(Acknowledgements(node)) for node in (one, two)]
            stream = stack.enter_context(Stream(one, two))
            calls = stack.enter_context(Calls(two, victim))
            returns = stack.enter_context(Returns(one, victim, two))
            time.sleep(BEFORE_S)
            began = break_it()
            mend_it(began)
            while returns.result_after_s(began) == math.inf and time.monotonic() < began + RESULT_MAX_S:
                time.sleep(POLL_S)
        self.subscribed_s += [probe.stall_s(began) for probe in waiting]
        self.paused_s.append(stream.pause_s(began))
        self.answered_s += calls.answered_after_s(began)
        self.offered_anew_s.append(returns.result_after_s(began))
        self.violations += calls.violations()
        self.ended += stream.ended + sum(probe.ended is not None for probe in waiting)
        self.events += stream.published
        self.lost += stream.lost
        self.wrong += stream.wrong
        self.calls += len(calls.requests)
        return began, waiting

    def tell(self, report: Report, rows: tuple[int, ...]) -> None:
        """Add the survivors' figures for events and calls to the report."""
        report.add(
            Figure(rows, "longest pause of publishing between survivors", max(self.paused_s), "s", 0.2),
            Figure(rows, "events between survivors", self.events),
            Figure(rows, "events lost", self.lost, goal=0),
            Figure(rows, "events doubled or out of order", self.wrong, goal=0),
            *times((*rows, 40), "callers of the dead node's callee answered", self.answered_s, 3.0),
            *times(rows, "RESULT of a callee that has come back elsewhere", self.offered_anew_s, RESULT_GOAL_S),
        )
        if self.lost or self.wrong:
            report.violations.append(f"P4, P5: {self.lost} events lost, {self.wrong} doubled or out of order")
