"""Measure the peak memory of three voters whose stores have reached all default limits.

One realm has small and large retained events, a history, and the queues of durable MQTT sessions. Each node gets the
Helm chart's default memory as its limit, and must keep a fifth of it free. While a publisher replaces all events at
full speed, the journal's rewrite also holds the new ones, so a sixth must stay free. Needs root.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import batched
from pathlib import Path
from typing import Any, Final

from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.memory_limit import memory_limit
from bench.rig.timed import PATIENCE_S, Run, megabytes
from tests.support import mqtt
from tests.support.nodes import NodeProcess, eventually
from tests.support.wampclient import PUBLISH
from wampha.limits import MIB

_GOAL_SHARE: Final = 4 / 5
_FLOODED_GOAL_SHARE: Final = 5 / 6
_SHORT_DIVISOR: Final = 50
_DEVICES: Final = 16
_BATCH_BYTES: Final = 500_000  # of payloads that are sent before their acknowledgements are awaited


def _publish(node: NodeProcess, topics: Iterable[str], payload: str, **options: Any) -> None:
    with node.session("rawsocket") as session:
        for batch in batched(topics, max(1, _BATCH_BYTES // len(payload)), strict=False):
            messages = [[PUBLISH, {"acknowledge": True, **options}, topic, [payload]] for topic in batch]
            for request in session.pipeline(*messages):
                session.answer(request, PATIENCE_S)


def _fill(node: NodeProcess, letter: str, divisor: int) -> None:
    """Fill each store to over 95 % of its limits, or replace all its events."""
    _publish(node, (f"small.{number}" for number in range(246_000 // divisor)), letter * 200, retain=True)
    _publish(node, (f"large.{number}" for number in range(66 // divisor)), letter * 2_000_000, retain=True)
    _publish(node, ["history"] * (1000 // divisor), letter * 33_000)
    _publish(node, ["history"] * (16 // divisor), letter * 2_000_000)
    _publish(node, (f"device.{number % _DEVICES}" for number in range(25_000 // divisor)), letter * 10_000)


def _leave_devices(node: NodeProcess) -> None:
    for number in range(_DEVICES):
        with mqtt.connect(node.port, f"device{number}", clean=False, session_expiry=86_400) as device:
            device.subscribe(f"device/{number}", options=1)
            device.disconnect()


@contextmanager
def _peak(run: Run, report: Report, case: str, goal_mib: float) -> Iterator[None]:
    """Report the highest resident memory of any node during the `with` block."""
    for node in filter(NodeProcess.running, run.nodes):
        Path(f"/proc/{node.pid}/clear_refs").write_text("5")  # resets the peak
    with run.measured(case):
        yield
    run.print_memory(case)
    peak_mib = max(megabytes(node, "VmHWM") for node in run.nodes) * 10**6 / MIB
    report.add("peak memory of a node, MiB", [peak_mib], case=case, goal=goal_mib)


def _await_journal(run: Run, node: NodeProcess, index: int) -> None:
    def has_stored() -> bool:
        return bool(run.get(node, "/readyz")) and node.status()["storage"]["position"][1] >= index

    eventually(has_stored, PATIENCE_S, "a current journal", node.log, poll_s=1.0)


def _measure(run: Run, report: Report, limit_mib: int, divisor: int) -> None:
    goal_mib = _GOAL_SHARE * limit_mib
    run.start(run.nodes)
    leader = next(node for node in run.nodes if node.status()["leading"])
    follower = next(node for node in run.nodes if node is not leader)
    _leave_devices(leader)
    with _peak(run, report, "fill", goal_mib):
        _fill(leader, "a", divisor)
    with _peak(run, report, "replace all events while a voter is paused", _FLOODED_GOAL_SHARE * limit_mib):
        follower.pause()
        _fill(leader, "b", divisor)
    with _peak(run, report, "that voter catches up", goal_mib):
        index = leader.status()["storage"]["position"][1]
        follower.resume()
        _await_journal(run, follower, index)
    with _peak(run, report, "restart of one voter", goal_mib):
        follower.stop()
        run.start([follower])
    with _peak(run, report, "start after a kill of all", goal_mib):
        run.stop()
        run.start(run.nodes)


def main(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="each node's memory limit; 0: none, which needs no root")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    limit_mib = options.mib or parser.get_default("mib")
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        run = Run(Path(folder), 3, 0)
        for node in run.nodes:
            del node.settings["limits"]
            node.settings["realms"][0]["history"] = [{"uri": "history"}]
            mqtt.accept_mqtt(node)
            if options.mib:
                stack.enter_context(memory_limit(node, options.mib * MIB))
        stack.callback(run.stop)
        _measure(run, report, limit_mib, _SHORT_DIVISOR if options.short else 1)
        for node in run.nodes:
            node.check_log()
    return report.status(short=options.short)


if __name__ == "__main__":
    run_benchmark(main)
