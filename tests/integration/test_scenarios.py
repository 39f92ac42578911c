"""Short runs of the benchmark scenarios, including interrupts and crashes."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from bench.rig import load
from bench.rig.brokers import REFERENCES, program
from bench.rig.errors import BenchError
from bench.rig.process import running
from bench.rig.routers import REPOSITORY, Router, Wampha
from bench.scenarios.__main__ import NAMES
from tests.chaos.namespaces import why_impossible
from tests.support.nodes import eventually

COMMAND = [sys.executable, "-m", "bench.scenarios", "--short"]


@pytest.mark.benchmark
@pytest.mark.long("make test-bench")
@pytest.mark.parametrize("name", NAMES)
def test_every_scenario_works(name: str) -> None:
    if why := why_impossible():
        pytest.skip(why)
    done = subprocess.run([*COMMAND, name], cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert re.search(r"^[|*] .* \d", done.stdout, re.MULTILINE)
    if name == "availability":
        assert float(re.findall(r"served within 10 s, % \| ([\d.]+)", done.stdout)[0]) > 80


def test_ctrl_c_stops_everything_and_prints_the_figures_so_far() -> None:
    command, pipe = [*COMMAND, "container_size"], subprocess.PIPE
    with subprocess.Popen(command, cwd=REPOSITORY, stdout=pipe, stderr=pipe, text=True) as run:
        assert run.stderr and run.stdout
        first = next(line for line in run.stderr if "packages, unpacked" in line)
        run.send_signal(signal.SIGINT)
        said, table = run.stderr.read(), run.stdout.read()
    assert (run.returncode, "interrupted" in said) == (130, True), first + said
    assert "packages, unpacked" in table


def test_a_router_crash_during_a_run_gives_no_result() -> None:
    with running([Wampha().node()]) as (node,):
        assert load.build().exists()  # otherwise it would be built during the test
        process = Path(f"/proc/{node.pid}")
        killer = threading.Timer(0.5, node.signal, [signal.SIGKILL])
        killer.start()
        with pytest.raises(BenchError, match=r"closed a connection|has ended|cannot connect"):
            load.drive("pubsub", [node], {"seconds": 20})
        killer.join()
    eventually(lambda: not process.exists(), 5, "nothing is left of it")


@pytest.mark.benchmark
@pytest.mark.long("make test-bench")
@pytest.mark.parametrize("broker", REFERENCES, ids=lambda broker: str(broker.name))
def test_the_load_generator_works_with_other_brokers(broker: Router) -> None:
    if program(broker.name) is None:
        pytest.skip(f"{broker.name} is missing; on Debian: make scenario-tools")
    with running([broker.node()]) as (node,):
        for size in (16, 70_000):
            reading = load.drive("pubsub", [node], {"receivers": 3, "payload": size, "seconds": 0.2, "window": 8})
            assert reading.operations >= 3
        assert load.drive("join", [node], {"sessions": 50}).sessions == 100  # includes 50 earlier sessions
