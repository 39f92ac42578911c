"""A running node frees large tables in steps of its event loop."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Final

from tests.support.nodes import NodeProcess

# Each sweep has one step, which writes where and when it ran.
SWEEPS_AT_START: Final = """
import os, sys
from threading import Thread, current_thread
from twisted.scripts import twistd
from wampha.tap import NodeService
from wampha.state.disposal import DISPOSAL

def sweep(origin):
    from twisted.internet import reactor
    os.write(1, f"{origin} swept in {current_thread().name}, in the event loop: {reactor.running}\\n".encode())
    yield

def start(service, started=NodeService.startService):
    started(service)
    DISPOSAL.run(sweep("node"))
    loader = Thread(target=DISPOSAL.run, args=(sweep("loader"),), name="LoaderThread")
    loader.start()
    loader.join()

NodeService.startService = start
_, *sys.argv = sys.argv
twistd.run()
"""


def test_the_event_loop_runs_only_the_sweeps_of_the_main_thread(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node()
    node.prefix += [sys.executable, "-c", SWEEPS_AT_START]
    node.launch().wait_until_serving()
    node.wait_for_log("node swept in MainThread, in the event loop: True")
    assert "loader swept in LoaderThread, in the event loop: False" in node.log()
