"""The case `--restarts` of `nats.py`: time and peak memory whenever three nodes copy a full store."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from bench.peers.stored_load import NatsClient
from bench.rig import brokers
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import new_directory
from bench.rig.timed import LIMIT_S, Run
from tests.support.journals import TOPICS, append_publications, write_histories
from tests.support.nodes import REALM, eventually
from tests.support.ports import free_ports
from wampha.cli.operate.admin_client import fetch_status

_PEAK_RATIO: Final = 1.2
_READS: Final = 200
_WAIT_S: Final = 600.0
# A child's `ru_maxrss` includes the memory of its parent, so the command reports its own peak.
_COMMAND: Final = """
import atexit, runpy
atexit.register(lambda: print(open("/proc/self/status").read()))
runpy.run_module("wampha", run_name="__main__")
"""


def _megabytes(status: str, field: str) -> float:
    return int(re.findall(rf"{field}:\s*(\d+)", status)[0]) * 1024 / 10**6


def _memory(pids: Sequence[int], field: str) -> list[float]:
    return [_megabytes(Path(f"/proc/{pid}/status").read_text(), field) for pid in pids]


def _cpu_s(pid: int) -> float:
    return sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13])) / 100


class _Step(NamedTuple):
    took_s: float
    peak_mb: float
    cpu_s: float  # of the busiest node
    longest_s: float


@attrs.define
class _Table:
    """One product's steps. The running size is that of its smallest node after the first step."""

    name: str
    pids: Callable[[], list[int]]
    longest_s: Callable[[], float] | None = None
    running_mb: float = 0.0
    after_reads_mb: float = 0.0  # of its largest node
    steps: dict[str, _Step] = attrs.Factory(dict)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        before = {pid: _cpu_s(pid) for pid in self.pids()}
        for pid in before:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
        began = time.monotonic()
        yield
        took_s, pids = time.monotonic() - began, self.pids()
        cpu_s = max(_cpu_s(pid) - before.get(pid, 0) for pid in pids)
        time.sleep(1)  # nodes free their former tables
        self.running_mb = self.running_mb or min(_memory(pids, "VmRSS"))
        self.add(name, took_s, max(_memory(pids, "VmHWM")), cpu_s, self.longest_s() if self.longest_s else 0)

    def add(self, name: str, took_s: float, peak_mb: float, cpu_s: float = 0, longest_s: float = 0) -> None:
        self.steps[name] = _Step(took_s, peak_mb, cpu_s, longest_s)
        figures = f"{took_s:.1f} s, {cpu_s:.1f} s of CPU time, {peak_mb:.0f} MB, iteration {longest_s * 1000:.0f} ms"
        print(f"{self.name}: {name}: {figures}", file=sys.stderr, flush=True)


def _wampha(run: Run, directory: Path) -> _Table:
    def command(*words: str) -> None:
        began, line = time.monotonic(), [sys.executable, "-c", _COMMAND, *words, "-c", str(directory / "a.yaml")]
        status = subprocess.run(line, stdout=subprocess.PIPE, text=True, check=True).stdout
        table.add(f"the command `{words[0]}`", time.monotonic() - began, _megabytes(status, "VmHWM"))

    def is_rewritten() -> bool:
        return all(node["storage"]["erased"] for node in fetch_status(run.socket)["nodes"])

    table = _Table("wampha", lambda: [node.pid for node in run.nodes if node.running()], run.take_longest_s)
    with table.step("all start"):
        run.start(run.nodes)
    follower = next(node for node in run.nodes if not run.metric(node, "raft_is_leader"))
    follower.stop()
    with table.step("one restarts"):
        run.start([follower])
    run.publish(1000)
    with table.step("rewrite"):
        run.call("clear", run.topic(0), {"erase": True})
        eventually(is_rewritten, _WAIT_S, "rewritten journals", poll_s=1)
    with table.step("backup"):
        command("backup", str(directory / "backup"))
    run.stop()
    command("restore", str(directory / "backup"))
    with table.step("all start after the restore"):
        run.start(run.nodes)
    for node in run.nodes:
        node.check_log()
    return table


def _used_wampha(run: Run) -> _Table:
    table = _Table("wampha", lambda: [node.pid for node in run.nodes if node.running()], run.take_longest_s)
    with table.step("all start"):
        run.start(run.nodes)
    with run.session() as session:
        for number in range(1, _READS + 1):
            answer = session.call("wamp.subscription.get_events", [session.subscribe(f"full0.t{number}")])
            if "yyy" not in str(answer):
                raise BenchError(f"The topic full0.t{number} lacks the journal's last publications.")
    table.after_reads_mb = max(_memory(table.pids(), "VmRSS"))
    return table


def _fill(client: NatsClient, events: int, payload_bytes: int) -> None:
    client.ask("$JS.API.STREAM.CREATE.S", {"name": "S", "subjects": ["full.>"], "storage": "file", "num_replicas": 3})
    client.subscribe("ack")
    payload, window = b"x" * payload_bytes, 1 + 10**6 // (payload_bytes + 300)
    for first in range(0, events, window):
        numbers = range(first, min(events, first + window))
        client.socket.sendall(
            b"".join(b"PUB full.t%d ack %d\r\n%s\r\n" % (each % TOPICS, payload_bytes, payload) for each in numbers)
        )
        for _ in numbers:
            while (answer := client.take()) is None:
                client.fill()
            if not client.is_acknowledgement(answer):
                raise BenchError(f"JetStream refuses an event: {answer!r}")


def _jetstream(stack: ExitStack, events: int, payload_bytes: int) -> _Table:
    servers, monitors = brokers.Nats().jetstream(3), free_ports(3)
    for server, port in zip(servers, monitors, strict=True):
        server.command += ["-a", "127.0.0.1", "-m", str(port)]
        stack.callback(server.kill)

    def is_healthy() -> bool:
        with suppress(OSError):
            for port in monitors:
                urllib.request.urlopen(f"http://127.0.0.1:{port}/healthz", timeout=10).close()
            return True
        return False

    def start_missing() -> None:
        for server in servers:
            if not server.running():
                server.launch()
        eventually(is_healthy, _WAIT_S, "healthy NATS servers", poll_s=0.1)

    start_missing()
    client = NatsClient(servers[0])
    with client.socket:
        _fill(client, events, payload_bytes)
    table = _Table("JetStream", lambda: [pid for server in servers for pid in server.pids()])
    for name, stopped in (("all start", servers), ("one restarts", servers[-1:])):
        for server in reversed(stopped):
            server.stop()
        with table.step(name):
            start_missing()
    reader = NatsClient(servers[0])
    with reader.socket:
        for number in range(_READS):
            reader.ask("$JS.API.STREAM.MSG.GET.S", {"seq": 1 + number * events // _READS})
    table.after_reads_mb = max(_memory(table.pids(), "VmRSS"))
    return table


def compare(stack: ExitStack, megabytes: int, payload_bytes: int, report: Report, *, used: bool) -> None:
    """Measure a store of this size, with this many bytes per event. A `used` journal ends with many commands."""
    run = Run(directory := new_directory(), 3, 1000)
    stack.callback(run.stop)
    histories = write_histories(directory / "data-a", REALM, megabytes, payload_bytes)
    if used:
        append_publications(directory / "data-a", REALM, histories[0], payload_bytes)
    for node in run.nodes:
        node.settings["realms"][0]["history"] = histories
        if node.name != "a":
            shutil.copytree(directory / "data-a", directory / f"data-{node.name}")
    events = sum(each["limit"] for each in histories)
    ours = _used_wampha(run) if used else _wampha(run, directory)
    run.stop()
    theirs = _jetstream(stack, events, payload_bytes)
    add = partial(report.add, case=f"{events:,} events of {payload_bytes:,} B")
    add("running size, MB", [ours.running_mb], "NATS", [theirs.running_mb])
    if used:
        add("size after reads, MB", [ours.after_reads_mb], "NATS", [theirs.after_reads_mb])
    else:
        _, peak_mb, _, longest_s = map(max, zip(*ours.steps.values(), strict=True))
        add("highest peak / running size", [peak_mb / ours.running_mb], goal=_PEAK_RATIO)
        add("longest iteration, ms", [1000 * longest_s], goal=1000 * LIMIT_S)
    for name, step in theirs.steps.items():
        if name in ours.steps:
            add(f"{name}: CPU, s", [ours.steps[name].cpu_s], "NATS", [step.cpu_s])
            add(f"{name}: clock, s", [ours.steps[name].took_s], "NATS", [step.took_s])
