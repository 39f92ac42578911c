"""Kill workers of a node under load, and observe the clients of the other workers.

    python -m tests.chaos.workers --kills 100

A standalone node with three workers. The workers are killed (-9) in turn, and their parent restarts them. The load is
2,000 events per second between clients of the other two workers, and consecutive subscriptions on both. It also calls a
procedure whose callee fails over to a survivor.
"""

from __future__ import annotations

import os
import re
import signal
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.chaos.namespaces import end_on_signals
from tests.chaos.results import Figure, Report, finish, options, times
from tests.chaos.survivors import Found
from tests.support.nodes import START_S, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports, holder
from tests.support.wampclient import ConnectionEndedError, Session

WORKERS: Final = 3
AFTER_S: Final = 7.0  # load after each kill, so that every worker has a healthy run before its next kill
KINDS: Final = ("leader", "follower")  # roles in the workers' replicated log
ROWS: Final = (44,)
SUBSCRIBED_GOAL_S: Final = (0.8, 2.0)  # median and worst, as after the death of a node


class Worker:
    """One worker of a node, as if it had a port of its own."""

    def __init__(self, node: NodeProcess, number: int) -> None:
        self.name: Final = node.name if number == 1 else f"worker-{number}.{node.name}"
        self._node: Final = node
        self._number: Final = number

    @property
    def pid(self) -> int:
        """Return the worker's current pid. A spare process takes over when a worker exits."""
        return int(re.findall(rf"worker {self._number} was started, pid (\d+)", self._node.log())[-1])

    def session(self, transport: str = "websocket", serializer: str = "json") -> Session:
        """Open a session on this worker. The kernel picks any worker, so close the wrong connections and retry."""
        while True:
            with suppress(ConnectionEndedError, OSError):  # the connection reached a worker that is being killed
                session = self._node.session(transport, serializer)
                if holder(session.connection.socket, (self.pid,)):
                    return session
                session.close()


def kill_one(node: NodeProcess, number: int, found: dict[str, Found]) -> None:
    """Kill this worker, and wait until the node has recovered."""
    workers = {each: Worker(node, each) for each in range(1, WORKERS + 1)}
    victim = workers.pop(number)
    leads = re.findall(r"(\S+) leads the cluster in term", node.log())[-1] == victim.name
    votes = node.log().count(f" {victim.name} votes again")

    def break_it() -> float:
        os.kill(victim.pid, signal.SIGKILL)
        return time.monotonic()

    def mend_it(began: float) -> None:
        eventually(lambda: node.log().count(f" {victim.name} votes again") > votes, START_S, "it is back", node.log)
        time.sleep(max(0.0, began + AFTER_S - time.monotonic()))

    kind = KINDS[not leads]
    found[kind].watch(*workers.values(), victim, break_it=break_it, mend_it=mend_it)
    told = ", ".join(f"{seconds:.3f}" for seconds in found[kind].subscribed_s[-2:])
    print(f"{victim.name}, {kind}: SUBSCRIBED after {told} s", flush=True)


def run(kills: int) -> list[Report]:
    """Kill workers of one node `kills` times."""
    (port,) = free_ports(1)
    settings = {**client_settings(port), "node": {"name": "a", "workers": WORKERS}}
    found = {kind: Found() for kind in KINDS}
    with tempfile.TemporaryDirectory() as folder:
        node = NodeProcess(Path(folder), "a", port, settings)
        node.expect_log(r"worker \d was ended by SIGKILL")
        with node.serving():
            eventually(lambda: len(re.findall(r"\S+ serves", node.log())) >= WORKERS, START_S, "all serve", node.log)
            for turn in range(kills):
                kill_one(node, 1 + turn % WORKERS, found)
    return [report_of(kind, found[kind]) for kind in KINDS if found[kind].paused_s]


def report_of(kind: str, found: Found) -> Report:
    """Return the figures of one kind."""
    report = Report("workers", kind, violations=found.violations)
    median, worst = SUBSCRIBED_GOAL_S
    report.add(
        *times(ROWS, "SUBSCRIBED at another worker", found.subscribed_s, worst, median),
        Figure(ROWS, "sessions of other workers that were ended", found.ended, goal=0),
    )
    found.tell(report, ROWS)
    return report


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--kills", type=int, default=100, help="how many (100)")
    arguments = parser.parse_args()
    end_on_signals()
    finish(run(arguments.kills), arguments.record)


if __name__ == "__main__":
    main()
