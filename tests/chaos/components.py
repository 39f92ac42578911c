"""Kill, pause, partition or stop the node that runs a `run: one` component.

    python -m tests.chaos.components --times 30

Three voters. The component, a Python class, publishes its identity and the time every 20 ms. Sessions on all nodes
listen: after the first event from a new instance, none may come from an old one. The hard case is a node paused until
it is declared dead, which resumes with its component's events still in its sockets.
"""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests.chaos.listener import Listener
from tests.chaos.namespaces import end_on_signals
from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import HostCluster, HostNode
from tests.chaos.results import Figure, Report, finish, options, times
from tests.support.nodes import ALL_RIGHTS, REALM
from tests.support.wampclient import EVENT, SUBSCRIBE

TOPIC: Final = "test.beat"
KINDS: Final = ("killed", "silent", "cut off", "leaving")
GOAL_S: Final = {"killed": 3.0, "silent": 8.0, "cut off": 8.0, "leaving": 3.0}
ROWS: Final = {"killed": (1, 2), "silent": (4, 5), "cut off": (6,), "leaving": (22,)}
WITHIN_S: Final = 60.0  # timeout for a new instance to run, on a busy machine
AFTER_S: Final = 1.0  # time to watch a node after it resumes
SETTLE_S: Final = 10.0  # wait before a fault, until each candidate node has a spare process ready

BEATING: Final = """
import os, time, uuid
from autobahn.twisted.wamp import ApplicationSession
from twisted.internet.task import LoopingCall

class Beating(ApplicationSession):
    def onJoin(self, details):
        who = [os.environ["WAMPHA_NODE"], uuid.uuid4().hex, os.getpid()]
        LoopingCall(lambda: self.publish("test.beat", *who, time.monotonic())).start(0.02)
"""


@dataclass(frozen=True)
class Beat:
    """One event of the component."""

    node: str
    life: str
    pid: int
    sent: float
    arrived: float


@dataclass
class Found:
    """The results of all faults of one kind."""

    back_s: list[float] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    beats: int = 0
    together: int = 0  # times that the old process was still running


class Ears(contextlib.ExitStack):
    """Sessions that record the component's events on several nodes."""

    def __init__(self, nodes: list[HostNode]) -> None:
        super().__init__()
        self._listeners: Final = [self.enter_context(Listener(node)) for node in nodes]
        for listener in self._listeners:
            listener.ask(SUBSCRIBE, {}, TOPIC)

    def listen(self, node: HostNode) -> None:
        """Subscribe on one more node."""
        self._listeners.append(self.enter_context(Listener(node)))
        self._listeners[-1].ask(SUBSCRIBE, {}, TOPIC)

    def beats(self) -> list[Beat]:
        """Return all beats in order of arrival."""
        found = [
            Beat(*message[4], arrived)
            for listener in self._listeners
            for arrived, message in list(listener.messages)
            if message[0] == EVENT
        ]
        return sorted(found, key=lambda beat: beat.arrived)

    def wait_for(self, *, other_than: str = "", within_s: float = WITHIN_S) -> Beat:
        """Wait for the first beat from another instance."""
        end = time.monotonic() + within_s
        while time.monotonic() < end:
            if found := next((beat for beat in self.beats() if beat.life != other_than), None):
                return found
            time.sleep(0.01)
        raise AssertionError(f"no component within {within_s} s")


def judge(beats: list[Beat]) -> list[str]:
    """Return a violation for each overlap of two instances. `beats` must be in order of arrival."""
    wrong = []
    began: dict[str, float] = {}  # instance -> time of its first beat
    for beat in beats:
        began.setdefault(beat.life, beat.sent)
        later = [life for life, at in began.items() if life != beat.life and at > began[beat.life]]
        if later:
            wrong.append(f"two act: one of {beat.node} was heard after another one had begun")
    return wrong[:1]


def break_one(nemesis: Nemesis, kind: str, found: Found) -> None:
    """Inject one fault into the component's node, and wait until the cluster has recovered."""
    cluster = nemesis.cluster
    with Ears(list(cluster)) as ears:
        before = ears.wait_for()
        victim = cluster[before.node]
    with Ears(cluster.others(victim)) as ears:
        ears.wait_for()
        with _broken(nemesis, victim, kind) as began:
            after = ears.wait_for(other_than=before.life)
            found.together += Path(f"/proc/{before.pid}/exe").exists()  # a zombie has no exe link
        if kind in ("killed", "leaving"):
            victim.wait_until_serving()
            ears.listen(victim)
        time.sleep(AFTER_S)
        cluster.wait_until_whole()
        beats = ears.beats()
    found.back_s.append(after.arrived - began)
    found.beats += len(beats)
    found.violations += judge(beats)
    if after.node == victim.name:
        found.violations.append(f"it came back on {victim.name}")
    lives = {beat.life for beat in beats}
    if len(lives) > 2:
        found.violations.append(f"{len(lives)} lives after one fault")


@contextlib.contextmanager
def _broken(nemesis: Nemesis, victim: HostNode, kind: str) -> Iterator[float]:
    """Keep the fault in effect during the `with` block."""
    if kind == "killed":
        yield nemesis.kill(victim)
        nemesis.start(victim)
    elif kind == "leaving":
        yield nemesis.leave(victim)
        victim.wait_for_end()
        nemesis.start(victim)
    elif kind == "silent":
        try:
            yield nemesis.pause(victim)
        finally:
            nemesis.resume(victim)
    else:
        with nemesis.healed():
            yield nemesis.isolate([victim])


def report_of(kind: str, found: Found) -> Report:
    """Return the figures of one kind, with their goals."""
    rows = ROWS[kind]
    report = Report("components", kind, violations=found.violations)
    report.add(
        *times(rows, f"another one acts after its node was {kind}", found.back_s, GOAL_S[kind]),
        Figure(rows, "times that two acted", len(found.violations), goal=0),
        Figure(rows, "times that the former process still ran, unheard", found.together, goal=0),
        Figure(rows, "events of the component that were looked at", found.beats),
    )
    return report


def run(times_each: int, kinds: tuple[str, ...], *, settle_s: float = SETTLE_S) -> list[Report]:
    """Inject these kinds of faults into one cluster. Wait `settle_s` before each."""
    found = {kind: Found() for kind in kinds}
    with tempfile.TemporaryDirectory() as folder, HostCluster(Path(folder)) as cluster:
        (Path(folder) / "beating.py").write_text(BEATING)
        for node in cluster:
            _configure(node)
        cluster.start().wait_until_whole()
        nemesis = Nemesis(cluster)
        for turn in range(times_each):
            for kind in kinds:
                time.sleep(settle_s)
                break_one(nemesis, kind, found[kind])
                print(f"{kind} {turn + 1} of {times_each}: again after {found[kind].back_s[-1]:.2f} s", flush=True)
    return [report_of(kind, found[kind]) for kind in kinds]


def _configure(node: HostNode) -> None:
    component: dict[str, Any] = {"name": "beating", "class": "beating.Beating", "realm": REALM, "run": "one"}
    node.settings["components"] = [{**component, "role": ALL_RIGHTS["name"]}]
    node.expect_log("beating ")


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--times", type=int, default=30, help="how many faults of each kind (30)")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    arguments = parser.parse_args()
    end_on_signals()
    finish(run(arguments.times, tuple(arguments.kinds)), arguments.record)


if __name__ == "__main__":
    main()
