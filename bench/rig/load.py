"""Compile the load generator and run it, one case at a time."""

import json
import os
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from bench.rig.errors import BenchError
from bench.rig.process import Server, pinning

SOURCE = Path(__file__).with_name("load.c")
SOURCES = (SOURCE, SOURCE.with_name("brokers.h"))
# A fallback: load.c has its own timeouts (sessions 180 s, warm-up and load at most 60 s each, 5 s without progress).
TIMEOUT_S = 200

FAULT_KINDS = ("lost", "duplicated", "reordered", "damaged")
BROKERS = {"nats-server": "nats", "mosquitto": "mqtt"}  # the transport of each non-WAMP product

_runs = count(1)


@dataclass(frozen=True, slots=True)
class Reading:
    """The load generator's report of one run. Lists have one figure per router process."""

    operations: int
    seconds: float
    router_cpu_s: list[float]
    rss_start_kib: list[int]
    rss_end_kib: list[int]
    load_cpu_s: float
    cpu_source: str
    sessions: int
    lost: int
    duplicated: int
    reordered: int
    damaged: int
    failure: str
    latency_ms: Sequence[float] = ()  # p50, p99, p99.9, from the scheduled time; only with `rate`
    late_ms: float = 0.0  # p99 of the send delay that the router did not cause

    def cpu_us(self) -> float:
        """Return the CPU time of all router processes for one operation."""
        return sum(self.router_cpu_s) / max(1, self.operations) * 1e6

    def faults(self) -> str:
        """Describe the delivery faults. The result is empty if there were none."""
        named = [f"{getattr(self, kind)} {kind}" for kind in FAULT_KINDS if getattr(self, kind)]
        return ", ".join(named + [self.failure] * bool(self.failure))


def build(directory: Path = SOURCE.parents[1] / ".build") -> Path:
    """Compile `load.c` into `directory` unless it is up to date, and return the program's path.

    Uses the environment variables `CC` and `CFLAGS`. Raises BenchError if the compiler is missing or fails.
    """
    program = directory / "load"
    if program.exists() and program.stat().st_mtime > max(file.stat().st_mtime for file in SOURCES):
        return program
    compiler = os.environ.get("CC", "cc")
    if shutil.which(compiler) is None:
        raise BenchError(
            f"The load source is written in C and there is no C compiler {compiler!r}: "
            "install one (Debian and Ubuntu: apt install gcc libc6-dev), or name yours in CC."
        )
    directory.mkdir(parents=True, exist_ok=True)
    flags = shlex.split(os.environ.get("CFLAGS", "-O2"))
    command = [compiler, "-std=c11", "-Wall", "-Wextra", *flags, "-o", str(program), str(SOURCE)]
    compiled = subprocess.run(command, capture_output=True, text=True, check=False)
    if compiled.returncode:
        raise BenchError(f"{shlex.join(command)} failed:\n{compiled.stderr}")
    return program


def parse(line: str) -> Reading:
    """Parse the load generator's JSON line."""
    return Reading(**json.loads(line))


def run(
    program: Path,
    *,
    mode: str,
    transport: str,
    port: int,
    pids: Sequence[int],
    cpu: int | None,
    options: Mapping[str, float | Path],
    receivers_port: int | None = None,
) -> Reading:
    """Run one case and return its reading, faults included.

    Raises BenchError when the load generator could not run at all.
    """
    arguments = {"mode": mode, "transport": transport, "to": f"127.0.0.1:{port}", **options}
    # Use a new name, so that state left by the previous run has no effect.
    arguments["topic"] = f"bench.run{next(_runs)}"
    if receivers_port is not None:
        arguments["to-receivers"] = f"127.0.0.1:{receivers_port}"
    if cpu is not None:
        arguments["cpu"] = cpu
    command = [str(program)]
    for name, value in [*arguments.items(), *(("pid", pid) for pid in pids)]:
        command += [f"--{name}", str(value)]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)
    except subprocess.TimeoutExpired as error:
        raise BenchError(f"{shlex.join(command)} did not end within {TIMEOUT_S} s") from error
    if not done.stdout:
        raise BenchError(f"{shlex.join(command)} ended with {done.returncode}: {done.stderr.strip()}")
    return parse(done.stdout)


def drive(
    mode: str,
    servers: Sequence[Server],
    options: Mapping[str, float | Path],
    transport: str = "",
    *,
    receivers: Server | None = None,
    pinned: bool = True,
    workers: bool = False,
    strict: bool = True,
) -> Reading:
    """Run one case on the first server, with `receivers` on another, and count the CPU time of all servers.

    With `workers`, count all their processes, not only those that listen. With `strict`, raise BenchError for any
    fault, so that a faulty run gives no figure.
    """
    first = servers[0]
    reading = run(
        build(),
        mode=mode,
        transport=(transport := transport or BROKERS.get(first.product, "ws/json")),
        port=first.port,
        receivers_port=receivers.port if receivers else None,
        pids=[pid for each in servers for pid in (each.pids() if workers else [each.pid])],
        cpu=pinning()[1] if pinned else None,
        options=options,
    )
    if strict and reading.faults():
        raise BenchError(f"{mode} over {transport}: {reading.faults()}\nThe end of the log:\n{first.log_tail()}")
    return reading
