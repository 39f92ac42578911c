"""A component with `run: one`. After the first event of a new instance, none may come from an old one."""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from typing import Final, NamedTuple

from tests.chaos.nodes import HostNode
from tests.chaos.probes import Listener
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support.nodes import ALL_RIGHTS, REALM, eventually
from tests.support.wampclient import EVENT, SUBSCRIBE

_WITHIN_S: Final = 60.0  # for a new instance to run, on a busy machine
_AFTER_S: Final = 1.0  # a node that resumes still has its instance's events in its sockets
_BEATING: Final = """
import os, time, uuid
from autobahn.twisted.wamp import ApplicationSession
from twisted.internet.task import LoopingCall

class Beating(ApplicationSession):
    def onJoin(self, details):
        who = [os.environ["WAMPHA_NODE"], uuid.uuid4().hex, os.getpid()]
        LoopingCall(lambda: self.publish("test.beat", *who, time.monotonic())).start(0.02)
"""


class _Beat(NamedTuple):
    arrived: float
    node: str
    instance: str
    pid: int
    sent: float


class OneInstance(Feature):
    """Aims each fault at the component's node."""

    def __init__(self, settle_s: float) -> None:
        """Wait `settle_s` before each fault, so that the other nodes have a spare process."""
        self._settle_s: Final = settle_s

    def prepare(self, cluster: FeatureCluster) -> None:
        (cluster.folder / "beating.py").write_text(_BEATING)
        for node in cluster:
            component = {"name": "beating", "class": "beating.Beating", "realm": REALM, "run": "one"}
            node.settings["components"] = [{**component, "role": ALL_RIGHTS["name"]}]
            node.expect_log("beating ")

    def watch(self, trial: Trial) -> Watching:
        time.sleep(self._settle_s)
        with _Ears(*trial.cluster) as ears:
            old = ears.first()
        trial.nodes = [trial.cluster[old.node]]
        with _Ears(*trial.survivors) as ears:
            ears.first()
            yield Phase.BROKEN
            new = ears.first(other_than=old.instance)
            trial.none("times that the former process still ran, unheard", Path(f"/proc/{old.pid}/exe").exists())
            yield Phase.REMOVED
            if trial.step.kind in ("kill", "restart"):
                trial.node.wait_until_serving()
                ears.listen(trial.node)
            time.sleep(_AFTER_S)
            yield Phase.HEALED
            beats = ears.beats()
        began: dict[str, float] = {}  # instance -> when it sent the first beat that arrived
        overlap = any(began.setdefault(beat.instance, beat.sent) < max(began.values()) for beat in beats)
        trial.times(f"another one acts after its node was {trial.case}", new.arrived - trial.began)
        trial.none("times that two acted", overlap)
        trial.total("events of the component that were looked at", len(beats))
        if overlap:
            trial.broken("two act: an instance was heard after another one had begun")
        if new.node == old.node or len(began) > 2:
            trial.broken(f"it went from {old.node} to {new.node}, and had {len(began)} instances after one fault")


class _Ears(contextlib.ExitStack):
    """Sessions that record the component's events on several nodes."""

    def __init__(self, *nodes: HostNode) -> None:
        super().__init__()
        self._listeners: Final[list[Listener]] = []
        for node in nodes:
            self.listen(node)

    def listen(self, node: HostNode) -> None:
        self._listeners.append(self.enter_context(Listener(node)))
        self._listeners[-1].ask(SUBSCRIBE, {}, "test.beat")

    def beats(self) -> list[_Beat]:
        """Return all beats in the order of their arrival."""
        messages = (each for listener in self._listeners for each in listener.received(EVENT))
        return sorted(_Beat(arrived, *message[4]) for arrived, message in messages)

    def first(self, other_than: str = "") -> _Beat:
        def found() -> _Beat | None:
            return next((beat for beat in self.beats() if beat.instance != other_than), None)

        return _Beat(*eventually(found, _WITHIN_S, "a new instance of the component"))
