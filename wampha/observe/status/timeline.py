"""The dashboard's record of the last 24 hours: each node's chart values, the nodes that died, and the problems."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

import msgspec

DAY_MS: Final = 86_400_000
NODES_MAX: Final = 150  # each takes about 100 kB; beyond this, the nodes that were seen longest ago are dropped
PROBLEMS_MAX: Final = 500  # beyond this, the most frequent kinds lose the problems that ended first
# (age, time between samples): older samples are thinned, so a day of one node has fewer than 400
_RESOLUTIONS_MS: Final = ((600_000, 10_000), (3_600_000, 60_000), (DAY_MS, 300_000))


class Sample(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node's plotted values at one time. Counters are running totals, from which the dashboard computes rates."""

    at_ms: int  # Unix time, rounded so that the samples of all nodes line up
    sessions: int
    behind: int  # log entries that not all nodes have applied yet
    busy_s: float  # total time that the event loop has been busy
    counters: tuple[int, int, int]  # delivered events, publications and calls


class NodeRecord(msgspec.Struct):
    """Holds a node's chart values, and when it was last seen, declared dead and removed from the dashboard.

    Each time is a Unix time in milliseconds, or 0 for never.
    """

    samples: list[Sample] = []  # oldest first
    seen_ms: int = 0  # the node last reported its status
    died_ms: int = 0  # the cluster last declared the node dead
    forgotten_ms: int = 0  # an operator last removed the node from the dashboard

    @property
    def dead(self) -> bool:
        return self.died_ms > max(self.seen_ms, self.forgotten_ms)

    @property
    def changed_ms(self) -> int:
        return max(self.seen_ms, self.died_ms, self.forgotten_ms)

    def merge(self, other: NodeRecord) -> None:
        by_time = {sample.at_ms: sample for sample in (*other.samples, *self.samples)}
        self.samples = [by_time[at_ms] for at_ms in sorted(by_time)]
        self.seen_ms = max(self.seen_ms, other.seen_ms)
        self.died_ms = max(self.died_ms, other.died_ms)
        self.forgotten_ms = max(self.forgotten_ms, other.forgotten_ms)


class ProblemState(NamedTuple):
    """A problem at one moment."""

    key: str  # see `PastProblem`
    text: str
    gravity: int = 0  # see `gravity.py`


class PastProblem(msgspec.Struct):
    """A current or ended problem of the cluster, as `wampha status` shows it, with its start and end time."""

    key: str  # "NODE KIND SUBJECT"; it stays the same while the figures in the text change
    text: str  # of its gravest state, and the latest of equally grave ones
    start_ms: int
    end_ms: int
    ongoing: bool = False
    gravity: int = 0  # of `text`

    def keep_gravest(self, state: ProblemState | PastProblem) -> None:
        if state.gravity >= self.gravity:
            self.text = state.text
            self.gravity = state.gravity

    @property
    def kind(self) -> str:
        return self.key.partition(" ")[2].partition(" ")[0]


class Timeline(msgspec.Struct):
    """Holds what this node recorded in the last 24 hours: the cluster's chart values, dead nodes and problems.

    Nodes exchange and store it, so new fields need defaults.
    """

    nodes: dict[str, NodeRecord] = {}
    problems: list[PastProblem] = []  # by start

    def node(self, name: str) -> NodeRecord:
        """Return the record of the node `name`, and create it if necessary."""
        return self.nodes.setdefault(name, NodeRecord())

    def set_problems(self, current: Iterable[ProblemState], now_ms: int) -> bool:
        """Record the problems that exist now, and mark all other recorded problems as ended.

        Return True if any problem has started or ended since the last call.
        """
        states = {state.key: state for state in current}
        ended = False
        for problem in self.problems:
            if problem.ongoing:
                problem.end_ms = max(problem.end_ms, now_ms)
                problem.ongoing = problem.key in states
                if problem.ongoing:
                    problem.keep_gravest(states.pop(problem.key))
                ended |= not problem.ongoing
        for state in states.values():
            self.problems.append(
                PastProblem(state.key, state.text, now_ms, now_ms, ongoing=True, gravity=state.gravity)
            )
        return ended or bool(states)

    def merge(self, other: Timeline) -> None:
        """Add the records of another node or an earlier run. Problems with the same key that overlap become one.

        The problems of `other` count as ended, unless they are ongoing here too.
        """
        for name, record in other.nodes.items():
            self.node(name).merge(record)
        theirs = [msgspec.structs.replace(problem, ongoing=False) for problem in other.problems]
        ours = self.problems
        self.problems = []
        latest: dict[str, PastProblem] = {}  # by key
        for problem in sorted((*ours, *theirs), key=lambda each: each.start_ms):
            before = latest.get(problem.key)
            if before is not None and (before.ongoing or problem.start_ms <= before.end_ms):
                before.end_ms = max(before.end_ms, problem.end_ms)
                before.ongoing |= problem.ongoing
                before.keep_gravest(problem)
            else:
                latest[problem.key] = problem
                self.problems.append(problem)

    def trim(self, now_ms: int) -> None:
        """Thin old samples, and drop everything that is older than a day.

        Beyond `NODES_MAX` nodes, drop the oldest. Beyond `PROBLEMS_MAX` problems, drop the oldest of the most frequent
        kinds, so that a flood of one kind pushes out no other.
        """
        nodes = sorted(self.nodes.items(), key=lambda item: item[1].changed_ms)[-NODES_MAX:]
        self.nodes = {name: record for name, record in nodes if now_ms - record.changed_ms < DAY_MS}
        for record in self.nodes.values():
            record.samples = [
                sample
                for sample in record.samples
                if sample.at_ms > record.forgotten_ms and _is_kept(sample.at_ms, now_ms)
            ]
        recent = [problem for problem in self.problems if now_ms - problem.end_ms < DAY_MS]
        self.problems = sorted(_kinds_in_turn(recent)[:PROBLEMS_MAX], key=lambda problem: problem.start_ms)


def _kinds_in_turn(problems: Iterable[PastProblem]) -> list[PastProblem]:
    """Return the latest problem of each kind, then the second latest, and so on. Ongoing problems come first."""
    counts = Counter[str]()
    turns: dict[int, list[PastProblem]] = {}
    for problem in sorted(problems, key=lambda each: (each.ongoing, each.end_ms), reverse=True):
        counts[problem.kind] += 1
        turns.setdefault(counts[problem.kind], []).append(problem)
    in_turn = [problem for turn in turns.values() for problem in turn]
    return sorted(in_turn, key=lambda each: not each.ongoing)


def _is_kept(at_ms: int, now_ms: int) -> bool:
    """Return True if the sample taken at `at_ms` survives thinning: the older the samples, the fewer are kept.

    Return False for a sample that is older than a day, or lies in the future because a clock was wrong.
    """
    age_ms = now_ms - at_ms
    for age_max_ms, step_ms in _RESOLUTIONS_MS:
        if age_ms <= age_max_ms:
            return age_ms > -step_ms and at_ms % step_ms == 0
    return False
