"""Measure the cost of a metrics scrape on a node with many sessions: `python -m bench.scrape --sessions 5000`.

The node uses the benchmark configuration. The results are the scrape's CPU time and the length of its event-loop
iterations, during which clients wait. On a busy machine, iterations last longer than their CPU time.
"""

import argparse
import json
import resource
import statistics
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

from bench.process import RouterProcess
from bench.routers import Wampha
from tests.support.ports import free_ports
from tests.support.wampclient import Session

TURNS_S = 0.01  # longer event-loop iterations are reported


def get(port: int, path: str) -> bytes:
    """Return the response from the monitoring port."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as answer:
        body: bytes = answer.read()
        return body


def long_turns(port: int) -> dict[str, int]:
    """Return the number of long event-loop iterations, by duration range."""
    lasting: dict[str, int] = json.loads(get(port, "/status"))["nodes"][0]["turns"]["lasting_s"]
    return {name: count for name, count in lasting.items() if float(name.split("-")[0]) >= TURNS_S}


def processor_s(pid: int) -> float:
    """Return the process's CPU time since its start."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def measure(port: int, pid: int, path: str, times: int) -> dict[str, Any]:
    """Request `path` repeatedly, and measure the event-loop iterations meanwhile."""
    before, took, worked, length = long_turns(port), [], [], 0
    for _ in range(times):
        began, cpu = time.perf_counter(), processor_s(pid)
        length = len(get(port, path))
        took.append(time.perf_counter() - began)
        worked.append(processor_s(pid) - cpu)
        time.sleep(0.05)
    after = long_turns(port)
    more = {name: count - before[name] for name, count in after.items() if count - before[name]}
    return {
        "path": path,
        "bytes": length,
        "median_ms": round(statistics.median(took) * 1000, 1),
        "median_cpu_ms": round(statistics.median(worked) * 1000, 2),
        "long turns": more,
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sessions", type=int, default=5000)
    parser.add_argument("--times", type=int, default=40)
    wanted = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    (port,) = free_ports(1)
    with tempfile.TemporaryDirectory() as folder:
        launch = Wampha(Path(sys.executable)).launch(Path(folder))
        file = Path(folder, "wampha.yaml")
        settings = json.loads(file.read_text())
        file.write_text(json.dumps({**settings, "monitoring": {"endpoint": f"tcp:{port}:interface=127.0.0.1"}}))
        with RouterProcess(launch, None) as node:
            node.wait_until_ready()
            sessions = [Session(launch.port, "rawsocket") for _ in range(wanted.sessions)]
            print(f"{len(sessions)} sessions")
            for path in ("/livez", "/metrics", "/status"):
                print(measure(port, node.pid, path, wanted.times))
    return 0


if __name__ == "__main__":
    sys.exit(main())
