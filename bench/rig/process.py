"""Start and stop the servers under measurement, and read their CPU time and memory."""

import atexit
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import IO, Any, Final, Self

from bench.rig.errors import BenchError
from tests.support.nodes import NodeProcess, is_joined, spawn, twistd
from tests.support.ports import free_ports

READY_TIMEOUT_S: Final = 150.0
PROBE_INTERVAL_S: Final = 0.01
STOP_TIMEOUT_S: Final = 5.0
PAGE_KIB: Final = os.sysconf("SC_PAGESIZE") // 1024
# A user's router caches its bytecode, and lacks the tests' settings. They would cost time and memory.
_UNSET: Final = dict.fromkeys(("PYTHONDONTWRITEBYTECODE", "PYTHONUNBUFFERED", "PYTHONWARNINGS"), "")
_LISTENING: Final = "0A"


@cache
def _scratch() -> str:
    directory = tempfile.mkdtemp(prefix="wampha-bench-")
    atexit.register(remove_directories)
    return directory


def new_directory() -> Path:
    """Create a directory that lasts until this process exits."""
    return Path(tempfile.mkdtemp(dir=_scratch()))


def remove_directories() -> None:
    shutil.rmtree(_scratch(), ignore_errors=True)


def listening_rss_kib(pid: int) -> int:
    """Return the resident memory of one process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * PAGE_KIB


def cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of all threads of these processes."""
    threads = (path for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/schedstat"))
    return sum(int(path.read_text().split()[0]) for path in threads) / 1e9


def pinning() -> tuple[int | None, int | None]:
    """Choose the first two available CPUs for the router and the load. With only one CPU, do not pin."""
    usable = sorted(os.sched_getaffinity(0))
    return (usable[0], usable[1]) if len(usable) > 1 else (None, None)


@contextmanager
def on_cpu(cpu: int | None) -> Iterator[None]:
    """Pin this thread for a while, unless `cpu` is None. The processes that it starts meanwhile stay pinned."""
    usable = os.sched_getaffinity(0)
    os.sched_setaffinity(0, usable if cpu is None else {cpu})
    try:
        yield
    finally:
        os.sched_setaffinity(0, usable)


class Server(NodeProcess):
    """A node in a directory of its own. It is never a fork, whose start time and memory would differ from a user's."""

    product = "wampha"

    def __init__(self, name: str, port: int, settings: dict[str, Any]) -> None:
        self.directory: Final = new_directory()
        super().__init__(self.directory, name, port, settings)
        self.environment.update(_UNSET)
        self.cpu: int | None = None  # the only one that it may use
        self.start_s = 0.0  # from its launch to its first session
        self._launched_at = 0.0

    def configure(self, **sections: Mapping[str, Any]) -> Self:
        """Extend the sections of its settings, before its start."""
        for name, section in sections.items():
            self.settings[name] = {**(self.settings.get(name) or {}), **section}
        return self

    def write(self) -> Path:
        """Write or replace its file, for a node that runs in this process."""
        file = self.directory / f"{self.name}.yaml"
        file.write_text(json.dumps(self.settings))
        return file

    def _can_fork(self) -> bool:
        return False

    def _command(self, arguments: list[str]) -> list[str]:
        return [*self.prefix, twistd(), *arguments]

    def _spawn(self, arguments: list[str], log: IO[bytes]) -> subprocess.Popen[bytes]:
        self._launched_at = time.monotonic()
        with on_cpu(self.cpu):  # pinning it later would miss the threads that a Go program starts at once
            return spawn(self._command(arguments), self.directory, log, self.environment)

    def _accepts_a_session(self) -> bool:
        return is_joined(lambda: self.session("rawsocket"))

    def wait_until_serving(self) -> None:
        """Wait until it accepts a client. Raises BenchError with the end of the log if it does not."""
        while not self._accepts_a_session():
            if not self.running() or time.monotonic() - self._launched_at > READY_TIMEOUT_S:
                what = f"accepted no session within {READY_TIMEOUT_S:.0f} s" if self.running() else "ended"
                raise BenchError(f"{self.product} {what}; the end of its log:\n{self.log_tail()}")
            time.sleep(PROBE_INTERVAL_S)
        self.start_s = time.monotonic() - self._launched_at

    def pids(self) -> list[int]:
        """Return the processes in its Unix session and their descendants, including a router's workers."""
        if self._process is None:
            return []
        found = {}
        for file in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                state, parent, _, session = (file / "stat").read_text().rpartition(")")[2].split()[:4]
                found[int(file.name)] = (state, int(parent), int(session))
        members = {pid for pid, (_, _, session) in found.items() if session == self._process.pid}
        while children := {pid for pid, (_, parent, _) in found.items() if parent in members} - members:
            members |= children
        return sorted(pid for pid in members if found[pid][0] != "Z")

    def rss_kib(self) -> int:
        """Return the resident memory of all its processes."""
        total = 0
        for pid in self.pids():
            with suppress(OSError):
                total += listening_rss_kib(pid)
        return total

    def cpu_s(self) -> float:
        """Return the CPU time of the process that routes."""
        return cpu_s([self.pid])

    def log_tail(self) -> str:
        return "\n".join(self.log().splitlines()[-15:])

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to all its processes."""
        for pid in self.pids():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        """Kill all its processes, and wait for their exit."""
        while self.running() or self.pids():
            self.signal(signal.SIGKILL)
            time.sleep(PROBE_INTERVAL_S)
        self._process = None  # another process may get its id

    def stop(self) -> None:
        """Send SIGTERM to all its processes, and kill those that do not exit soon."""
        self.signal(signal.SIGTERM)
        limit = time.monotonic() + STOP_TIMEOUT_S
        while self.pids() and time.monotonic() < limit:
            time.sleep(0.05)
        self.kill()


class Peer(Server):
    """Another product's server. Set `command` before its start."""

    def __init__(self, product: str, accepts: Callable[[int], bool] | None = None) -> None:
        """`accepts` is the readiness check for its port. The default opens a WAMP session."""
        super().__init__(product, free_ports(1)[0], {})
        self.product = product
        self.command: list[str] = []
        self._accepts: Final = accepts
        self._listening = 0

    @property
    def pid(self) -> int:
        """The process that listens, which does the routing. It is known once the server is ready."""
        return self._listening

    def _command(self, arguments: list[str]) -> list[str]:
        return self.command

    def _accepts_a_session(self) -> bool:
        return self._accepts(self.port) if self._accepts else super()._accepts_a_session()

    def wait_until_serving(self) -> None:
        super().wait_until_serving()
        tables = Path("/proc/thread-self/net").glob("tcp*")  # IPv4 and IPv6, in this thread's network namespace
        rows = [line.split() for table in tables for line in table.read_text().splitlines()[1:]]
        inodes = {f"socket:[{row[9]}]" for row in rows if row[3] == _LISTENING and row[1].endswith(f":{self.port:04X}")}
        for pid in self.pids():
            with suppress(OSError):
                if any(os.readlink(fd) in inodes for fd in Path(f"/proc/{pid}/fd").iterdir()):
                    self._listening = pid
                    return
        raise BenchError(f"No process of {self.product} listens on port {self.port}.")


def start(stack: ExitStack, servers: Iterable[Server], *, pinned: bool = False) -> list[Server]:
    """Start servers together, and wait until all are ready. `stack` kills them. `pinned` servers share one CPU."""
    started = list(servers)
    for server in started:
        server.cpu = pinning()[0] if pinned else None
        stack.callback(server.kill)
        server.launch()
    for server in started:
        server.wait_until_serving()
    return started


@contextmanager
def running(servers: Iterable[Server], *, pinned: bool = False) -> Iterator[list[Server]]:
    """Run servers during the `with` block, like `start`."""
    with ExitStack() as stack:
        yield start(stack, servers, pinned=pinned)
