"""A cluster with a stream, whose caller's queue the test fills."""

from __future__ import annotations

import pytest

from tests.support.core import EVERYTHING, Cluster
from wampha.limits import KIB, MIB
from wampha.messages.model import Error, Interrupt
from wampha.messages.payload import Payload

PIECE = Payload.of(["x" * (512 * KIB)])
FULL = 16 * MIB
CAN_PAUSE = {"callee": [*EVERYTHING["callee"], "x_stream_pause"]}
PLACES = pytest.mark.parametrize("home", ["a", "b"], ids=["one node", "two nodes"])


class Download:
    """A caller on node `a`, and a callee with its streams."""

    def __init__(self, home, features=CAN_PAUSE, register=None, **cluster):
        self.cluster = Cluster("a", "b", "c", **cluster)
        self.callee = self.cluster[home].join(features=features)
        self.callee.register("file", **(register or {}))
        self.cluster.settle()
        self.registration = self.callee.one().registration
        self.caller = self.cluster["a"].join(features=EVERYTHING)

    def start(self, caller=None, **options):
        (caller or self.caller).call("file", receive_progress=True, **options)
        self.cluster.settle()
        return self.callee.one().request

    def send(self, stream, count=2, payload=PIECE):
        for _ in range(count):
            self.callee.result(stream, payload, progress=True)
            self.cluster.settle()

    def paused(self, **options):
        stream = self.start(**options)
        self.caller.client.result_bytes = FULL
        self.send(stream)
        assert self.signals() == [(stream, "pause")]
        return stream

    def run(self, seconds=0.2, step_s=0.1):
        for _ in range(round(seconds / step_s)):
            for node in self.cluster.nodes.values():
                node.tick(step_s)
            self.cluster.settle()

    def signals(self):
        names = {True: "pause", False: "resume", None: "stop"}
        interrupts = [each for each in self.callee.take() if isinstance(each, Interrupt)]
        return [(each.request, names[each.options.get("x_pause")]) for each in interrupts]

    def errors(self):
        return [each.payload.args()[0] for each in self.caller.take() if isinstance(each, Error)]
