"""The case `--starts` of `pair.py`: the CPU time of short commands and of a node's start."""

import os
import resource
import subprocess
import sys
from pathlib import Path
from typing import Final

from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Server, new_directory, running
from bench.rig.routers import REPOSITORY, Wampha
from tests.support import releases
from tests.support.nodes import REALM

RELEASE: Final = "0.10.0"
# name -> the highest ratio to RELEASE
_GOALS: Final = {"`wampha status`": 0.4, "`wampha status -c`": 0.4, "`wampha pub`": 0.7, "a node's start": 0.8}


def release_checkout(release: str = RELEASE) -> Path:
    """Unpack a release from the Git history."""
    commit = releases.COMMITS[release]
    if releases.short_id(commit) is None:
        raise BenchError(f"This clone lacks release {release}. Run `git fetch --unshallow`, or name another checkout.")
    return releases.unpacked(commit, new_directory() / release)


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _command_cpu_s(node: Server, *arguments: str) -> float:
    """Run a command of the node's version, and return the command's CPU time."""
    command = [sys.executable, "-m", "wampha", *arguments]
    environment = {**os.environ, **node.environment}
    before = _children_cpu_s()
    done = subprocess.run(command, cwd=node.directory, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"`wampha {arguments[0]}` failed: {done.stdout}{done.stderr}")
    return _children_cpu_s() - before


def _round(version: Wampha) -> dict[str, float]:
    """Start a node, run each command once, and return the CPU times in seconds."""
    with running([version.node()]) as (node,):
        monitoring_port = node.settings["monitoring"]["endpoint"].split(":")[1]
        url = f"ws://127.0.0.1:{node.port}/ws"
        return {
            "a node's start": node.cpu_s(),
            "`wampha status`": _command_cpu_s(node, "status", "--url", f"http://127.0.0.1:{monitoring_port}"),
            "`wampha status -c`": _command_cpu_s(node, "status", "-c", f"{node.name}.yaml"),
            "`wampha pub`": _command_cpu_s(node, "pub", "--url", url, "--realm", REALM, "com.example.hello"),
        }


def compare(checkout: Path, pairs: int, report: Report) -> None:
    """Measure this version and the one in `checkout`, in alternating order. An extra first pair compiles bytecode."""
    versions = [Wampha(each, monitored=True, in_memory=True) for each in (REPOSITORY, checkout)]
    rounds: list[list[dict[str, float]]] = [[], []]
    for number in range(pairs + 1):
        for which in (0, 1) if number % 2 else (1, 0):
            rounds[which].append(_round(versions[which]))
    peer = checkout.resolve().name
    for name, goal in _GOALS.items():
        ours = [each[name] for each in rounds[0][1:]]
        theirs = [each[name] for each in rounds[1][1:]]
        report.add(f"{name}: CPU, s", ours, peer, theirs, goal=goal if peer == RELEASE else None)
