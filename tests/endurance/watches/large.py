"""The wait of other clients while a caller and a callee exchange a large message."""

from __future__ import annotations

import contextlib
import json
import multiprocessing
import socket
import time
from concurrent.futures import ProcessPoolExecutor
from typing import Any, Final

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.chaos.probes import Loop
from tests.endurance.cluster import FeatureCluster
from tests.endurance.connections import Link, Way, WebSocketLink
from tests.endurance.feature import Feature
from tests.endurance.raw import ask, log_in
from tests.endurance.trial import Phase, Trial, Watching
from tests.support import wampclient as wamp
from tests.support.nodes import REALM

_RECORD: Final = {"id": 1000000, "name": 'the "north" sensor', "values": [20.5, 21.25], "note": "n" * 250}
_OVERHEAD: Final = 4096  # bytes reserved per message, so that 16 MB just fit the limit
_PATIENCE_S: Final = 60.0
_QUIET_S: Final = 0.3


class LargeMessages(Feature):
    """The caller is on the first node and the callee on the last. On each node, a session calls itself every 10 ms."""

    def __init__(self, caller: Way, callee: Way, megabytes: tuple[int, ...], tries: int) -> None:
        self._ways, self._megabytes, self._tries = (caller, callee), megabytes, tries

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["listeners"][0]["compression"] = True

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        nodes = list(trial.cluster)
        ends = list(zip((nodes[0].host.address, nodes[-1].host.address), self._ways, strict=True))
        with contextlib.ExitStack() as stack, trial.cluster.clients.inside():
            loops = [stack.enter_context(_self_caller(node)) for node in nodes]
            # In this process, the decoding of a large message would delay the other sessions.
            process = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
            windows = process.submit(_exchange, ends, self._megabytes, self._tries).result()
        for name, first, last in windows:
            waits = (end - began for loop in loops for began, end in loop.spans if began < last and first < end)
            trial.times(f"longest wait {name}", max(waits, default=0.0))
        trial.total("suspensions", sum(node.status()["counters"].get("leases_lost", 0) for node in nodes))


def _self_caller(node: HostNode) -> Loop:
    session = node.session()
    session.register(procedure := f"test.probed.{node.name}")

    def call() -> None:
        request = session.start(wamp.CALL, {}, procedure)
        session.answer_invocation(timeout_s=_PATIENCE_S)
        session.answer(request, _PATIENCE_S)

    return Loop(call, 0.01, session)


def _exchange(ends: list[tuple[str, Way]], megabytes: tuple[int, ...], tries: int) -> list[tuple[str, float, float]]:
    """Send large calls and results. Return the name, beginning and end of each exchange and each quiet time."""
    caller, callee = (_joined(*each) for each in ends)
    assert ask(callee, wamp.REGISTER, 1, {}, "test.large")[0] == wamp.REGISTERED
    values: dict[str, Any] = {}
    for each in megabytes:
        size = (each << 20) - _OVERHEAD
        values[f"with {each} MB of text"] = "x" * size
        values[f"with {each} MB of records"] = [_RECORD] * (size // len(json.dumps([_RECORD])))
    windows = []
    for request, (name, value) in enumerate([*values.items()] * tries, 1):
        quiet = time.monotonic()
        time.sleep(_QUIET_S)
        began = time.monotonic()
        caller.send([wamp.CALL, request, {}, "test.large", [value]])
        callee.send([wamp.YIELD, callee.receive(_PATIENCE_S)[1], {}, [value]])
        assert caller.receive(_PATIENCE_S)[3] == [value], "the result differs"
        windows += [("without a large message", quiet, began), (name, began, time.monotonic())]
    caller.close()
    callee.close()
    return windows


def _joined(address: str, way: Way) -> Link:
    connected, is_raw = socket.create_connection((address, CLIENT_PORT), _PATIENCE_S), way.transport == "rawsocket"
    link = wamp.connect(0, way.transport, way.serializer, connected) if is_raw else WebSocketLink(connected, way, "")
    assert log_in(link, REALM, {})[0] == wamp.WELCOME
    return link
