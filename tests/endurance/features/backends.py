"""Calls to three copies of a backend (`copies.py`), of which one may freeze, flap, crash, die or be deployed."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from typing import Final

from tests.endurance import raw
from tests.endurance.calling import CALLEE_DIED, CANCELED, CRASHED, UNAVAILABLE, Calls
from tests.endurance.connections import Way
from tests.endurance.feature import Config, Feature
from tests.endurance.features.calls import REPEATED
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python
from tests.endurance.records import IN_FLIGHT_S, OWN, Fault, Message, Record, Run
from tests.endurance.verdict import Excuse, Verdict

PLAIN, QUEUED, BALANCED, REPEATABLE = "pool.plain", "pool.queued", "pool.balanced", "pool.repeatable"
WORK_S: Final = {PLAIN: 1.0, QUEUED: 0.1, BALANCED: 0.1, REPEATABLE: 0.1}
OPTIONS: Final = {uri: {"invoke": "roundrobin", **({"concurrency": 1} if uri == QUEUED else {})} for uri in WORK_S}
CAUTIOUS: Final = "-repeatable"  # ends the name of a copy's second session, which `silence_s` may disconnect
SILENCE_S: Final = 4.0
_AVOID_S: Final = 4.0  # the router needs about 2 s after the copy's first unanswered call
_RETURN_S: Final = 5.0
_CRASHES_MAX: Final = 12  # of one caller's calls of `BALANCED`; each node needs five to notice, and then tries again

COPY_LOST: Final = Excuse("G8b")
UNDELIVERED: Final = Excuse("G8f")
HANDLER_RAISED: Final = Excuse("G8g")


class Backends(Feature):
    def configure(self, config: Config) -> None:
        config.realm["call_queue_max"] = 1000
        config.realm["procedures"] += [
            {"uri": BALANCED, "balance": "least_busy"},
            {"uri": REPEATABLE, "repeatable": True, "silence_s": SILENCE_S, "balance": "policy"},
        ]

    def start(self, load: Load) -> None:
        for node in load.nodes:  # only the router may repeat their calls
            Python(load, Plan(f"pool-caller-{node}", node, calls=dict.fromkeys(OPTIONS, False), period_s=0.8))
        caller = raw.Caller(load, "pool-caller", Way())  # a package would hide a refusal or a second answer
        caller.period_s = 0.1
        caller.call([*OPTIONS, BALANCED, BALANCED])

    def check(self, run: Run, verdict: Verdict) -> None:
        for uri in OPTIONS:
            _PoolCalls(run, verdict, uri).check()
        for fault in run.faults:
            if fault.copy and run.judges(fault.end):
                verdict.checked["faults of a backend"] += 1
                _check_fault(run, verdict, fault)
        for who in run.attached(REPEATABLE):
            for each in run.connections[who]:
                if run.judges(each.end) and each.reason != OWN and not run.cause(each):
                    _check_disconnection(run, verdict, who, each.end)


def unused(run: Run, fault: Fault, within_s: float = math.inf) -> list[str]:
    """Return the procedures whose new calls have not reached a copy that has recovered from this fault."""
    if fault.kind not in ("freeze-copy", "flap-copy", "crash-copy"):
        return []
    used = {call.uri for call in _calls_at(run, fault) if fault.lifted <= call.sent < fault.lifted + within_s}
    return [f"{fault.copy} gets no call of {uri}" for uri in OPTIONS if uri not in used]


def _calls_at(run: Run, fault: Fault) -> list[Message]:
    """Return the calls that have reached the fault's copy since the fault began."""
    arrivals = (each for who in (fault.copy, fault.copy + CAUTIOUS) for each in run.since("got", who, fault.begin))
    return [call for call in map(run.message, arrivals) if call]


def _check_fault(run: Run, verdict: Verdict, fault: Fault) -> None:
    if fault.kind == "crash-copy":
        crashed = Counter(
            each.who for each in _calls_at(run, fault) if each.uri == BALANCED and each.sent < fault.lifted
        )
        for who, count in crashed.items():
            if count > _CRASHES_MAX:
                verdict.broken(fault.begin, "crashing copy used", f"{fault.copy} crashed {count} calls of {who}")
        return
    for text in unused(run, fault, _RETURN_S):
        if not text.endswith(BALANCED):  # `least_busy` remembers slow calls for longer; the driver waits for that
            verdict.broken(fault.lifted, "copy still avoided", f"{text} within {_RETURN_S:.0f} s")
    if fault.kind == "freeze-copy":
        _check_freeze(run, verdict, fault)


def _check_freeze(run: Run, verdict: Verdict, fault: Fault) -> None:
    """Look at the calls that waited until the copy woke. Few may, and only one with `concurrency: 1`."""
    calls = run.messages("pool.", ever=True)
    waited = [call for call in calls if call.sent + WORK_S[call.uri] + IN_FLIGHT_S < fault.lifted < call.answered]
    for call in waited:
        if call.sent > fault.begin + _AVOID_S and not _was_its_share(run, fault, call, calls):
            text = f"{call} began {call.sent - fault.begin:.1f} s after the freeze, and waited for its end"
            verdict.broken(call.sent, "frozen copy used", text)
        elif call.uri == REPEATABLE:
            verdict.broken(call.sent, "not repeated", f"{call} waited for {fault.copy} despite `silence_s`")
    for call in [call for call in waited if call.uri == QUEUED][1:]:
        verdict.broken(call.sent, "queued at a frozen copy", f"{call} waited for {fault.copy}")


def _was_its_share(run: Run, fault: Fault, call: Message, calls: list[Message]) -> bool:
    """Return True if the other copies had more open calls than the frozen one, which then gets its turn (rule 240)."""
    open_calls = [each for each in calls if fault.begin < each.sent < call.sent < each.answered]
    frozen = [each for each in open_calls if each.who == call.who and each.answered > fault.lifted]
    running = [each for each in open_calls if _node(run, each) == _node(run, call) and each.answered < fault.lifted]
    return len(frozen) < len(running)


def _node(run: Run, call: Message) -> str | None:
    return next((each.node for each in run.connections[call.who] if each.begin <= call.sent <= each.end), None)


def _check_disconnection(run: Run, verdict: Verdict, who: str, at: float) -> None:
    if not any(fault.kind == "freeze-copy" and fault.copy + CAUTIOUS == who for fault in run.during(at, at)):
        verdict.broken(at, "disconnected", f"{who} was not silent for {SILENCE_S:.0f} s")


class _PoolCalls(Calls):
    """A fault of a copy excuses only calls that went to that copy. A deployment and a flapping copy excuse none."""

    def __init__(self, run: Run, verdict: Verdict, uri: str) -> None:
        super().__init__(run, verdict, uri)
        self._arrivals: Final[dict[tuple[str, int], list[Record]]] = defaultdict(list)  # (sender, number) -> runs
        for callee in self.callees:
            for each in run.since("got", callee, run.begin):
                if each.uri == uri:
                    self._arrivals[each.sender, each.number].append(each)

    def failed(self, call: Message, error: str) -> Excuse | None:
        if error == CRASHED:
            return HANDLER_RAISED if any(each.detail == "crash" for each in self._runs(call)) else None
        if self.uri == REPEATABLE:
            excuse = super().failed(call, error)
            return None if excuse == CALLEE_DIED else excuse
        if any(not self._runs_beside(call, fault) for fault in self._losses(call)):
            return {CANCELED: COPY_LOST, UNAVAILABLE: UNDELIVERED}.get(error)
        return super().failed(call, error)

    def doubled(self, call: Message) -> Excuse | None:
        is_lost = self.callee_died(call) or any(self._runs_beside(call, fault) <= 1 for fault in self._losses(call))
        return REPEATED if self.uri == REPEATABLE and is_lost else None

    reordered = doubled

    def _runs(self, call: Message) -> list[Record]:
        return self._arrivals[call.sender, call.number]

    def _runs_beside(self, call: Message, fault: Fault) -> int:
        return sum(each.who.removesuffix(CAUTIOUS) != fault.copy for each in self._runs(call))

    def _losses(self, call: Message) -> list[Fault]:
        """Return the faults that may have ended a copy's session during the call."""
        ends_s = {"kill-copy": IN_FLIGHT_S, **({"freeze-copy": _AVOID_S} if self.uri == REPEATABLE else {})}
        faults = self.run.during(call.sent, call.answered)
        return [each for each in faults if each.kind in ends_s and call.sent < each.begin + ends_s[each.kind]]
