"""Run a real node inside the benchmark's process, which steps its reactor and so can time each iteration."""

from __future__ import annotations

import gc
import os
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn

import txaio

txaio.use_twisted()

from twisted.internet import reactor as installed  # noqa: E402

from bench.rig.command import Report, run_benchmark  # noqa: E402
from bench.rig.process import Server, remove_directories  # noqa: E402
from wampha import tap  # noqa: E402
from wampha.node.node import Node  # noqa: E402

GOAL_MS: Final = 100  # for the CPU time of an iteration

reactor: Final[Any] = installed


def start(server: Server) -> Node:
    """Start a node as `twistd` would, but with a Unix socket for clients, and only errors in its log."""
    server.configure(log={"level": "error"}).settings["listeners"][0]["endpoint"] = f"unix:{server.directory}/clients"
    options: Any = tap.Options()
    options.parent = {}  # the options of `twistd` itself
    options["config"] = str(server.write())
    service: Any = tap.makeService(options)
    service.startService()
    reactor.startRunning(installSignalHandlers=False)
    gc.unfreeze()
    (node,) = (each for each in gc.get_objects() if type(each) is Node)
    gc.freeze()
    return node


def run_and_exit(run: Callable[[Sequence[str], Report], int]) -> NoReturn:
    """Run a benchmark and exit with its status, without waiting for the node's threads."""
    status = 2
    try:
        run_benchmark(run)
    except SystemExit as ended:
        status = int(ended.code or 0)
    except Exception:
        traceback.print_exc()
    remove_directories()
    sys.stdout.flush()
    os._exit(status)
