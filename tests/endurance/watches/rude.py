"""Clients that vanish without closing, and frames that announce oversized messages."""

from __future__ import annotations

import contextlib
import struct
import time
from typing import Final

from tests.chaos.mass import dial
from tests.chaos.nodes import CLIENT_PORT, PEER_PORT, HostNode
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support.nodes import eventually
from tests.support.rawclients import RawClient, RawSocketClient, WebSocketClient
from tests.support.wampclient import REGISTER, Session

_WANTED: Final = 20  # procedures that another client claims; as many stay unclaimed
_NOTICED_S: Final = 90.0  # three times the default of `ping_interval_s` and `ping_timeout_s` together
_OVERSIZED: Final[dict[str, tuple[type[RawClient], int, bytes]]] = {
    "WebSocket frames of an exabyte": (WebSocketClient, CLIENT_PORT, struct.pack(">BBQ4x", 0x81, 0xFF, 1 << 60)),
    "RawSocket messages of 16 MiB": (RawSocketClient, CLIENT_PORT, struct.pack(">I", 0xFFFFFF)),
    "peer frames of 2 GiB": (RawClient, PEER_PORT, struct.pack(">I", 0x7FFFFFFF)),
}


class Limits(Feature):
    """Sets limits on all nodes."""

    def __init__(self, **limits: float) -> None:
        self._limits: Final = limits

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["limits"] |= self._limits


class HalfOpen(Feature):
    """All packets of the callees' host are dropped, so neither side sees a close."""

    def watch(self, trial: Trial) -> Watching:
        cluster, node = trial.cluster, trial.node
        with contextlib.ExitStack() as stack:
            for number in range(2 * _WANTED):
                callee = stack.enter_context(Session(CLIENT_PORT, "rawsocket", connected=dial(cluster.clients, node)))
                callee.register(f"test.silent{number}")
            successor = stack.enter_context(trial.other.session())
            cluster.network.unplug("clients")
            stack.callback(cluster.network.plug, "clients")
            yield Phase.REMOVED
            for request in [successor.start(REGISTER, {}, f"test.silent{number}") for number in range(_WANTED)]:
                successor.answer(request)
            taken_s = time.monotonic() - trial.began
            trial.most(f"others have the procedures of {_WANTED} half-open clients after", taken_s, "s")
            eventually(lambda: not node.status()["sessions"], _NOTICED_S, "P6: the end of all sessions", poll_s=0.1)
            noticed_s = time.monotonic() - trial.began
            trial.most("half-open clients are noticed of whom nobody wants anything after", noticed_s, "s")


class Oversized(Feature):
    """Connections to each port of a node send the start of a huge frame. The node must close them."""

    def __init__(self, count: int) -> None:
        self._count: Final = count

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        for what in _OVERSIZED:
            with contextlib.ExitStack() as stack, trial.cluster.clients.inside():
                stack.enter_context(_announce(trial.node, what)).at_end()  # the first one triggers imports
                before = trial.node.resident_bytes()
                senders = [stack.enter_context(_announce(trial.node, what)) for _ in range(self._count)]
                time.sleep(0.1)
                growth = (trial.node.resident_bytes() - before) / 2**20
                trial.most(f"memory while {self._count} {what} are open", growth, "MiB more")
                if not all(sender.at_end() for sender in senders):
                    trial.broken(f"P10: a sender of {what} was not closed")
        trial.none("sessions left", trial.node.status()["sessions"])


def _announce(node: HostNode, what: str) -> RawClient:
    kind, port, header = _OVERSIZED[what]
    client = kind(port, node.host.address)
    if isinstance(client, WebSocketClient | RawSocketClient):
        client.shake_hands()
    client.send(header + b"x" * 1000)
    return client
