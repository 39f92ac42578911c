"""The two routers that run a program: a standalone node, and a cluster with slow links. No node fails."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import permutations
from typing import Any, ClassVar

from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.network import Path, accepted_link
from tests.simulation.nodes.world import Host, World
from tests.simulation.programs.program import HISTORY_TOPIC
from wampha.auth.steps import CallProcedure, ProcedureResult

SLOW_S = ((0.002, 0.006), (0.001, 0.02), (0.015, 0.02))  # ranges of a slow link's delay
BUSY_S = 0.001  # a busy node's time for each event-loop iteration
DECISION_S = ((0.0, 0.002), (0.001, 0.03), (0.025, 0.03))  # ranges of an authorizer's delay
_AUTHORIZER = "slow.authorize"
_ALL = {"call": True, "register": True, "publish": True, "subscribe": True}
_REALM = {
    "name": REALM,
    "history": [{"uri": HISTORY_TOPIC, "limit": 100}],
    "roles": [
        {
            "name": "anonymous",
            "permissions": [{"uri": uri, "match": "prefix", "allow": _ALL} for uri in ("", "wamp.", "wampha.")],
        }
    ],
}


class Router(World):
    """A world whose realm has an event history, and permits every meta call."""

    realm: ClassVar[dict[str, Any]] = _REALM

    def __init__(self, seed: int, voters: int, observers: int) -> None:
        super().__init__(seed, voters, observers)
        self.conditions: list[str] = []  # for the report
        self.limits = {}
        self.network.reset_loss = 0  # the oracle expects that the router reads all that a client sent before its DROP

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["realms"] = [self.realm]
        return given

    def open(self) -> None:
        """Start the nodes, and return when they serve."""
        self.start_all()
        self.until_serving()

    def node_at(self, place: int) -> str:
        return self.names[place % len(self.names)]


class Standalone(Router):
    def __init__(self, seed: int) -> None:
        super().__init__(seed, voters=1, observers=0)

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        del given["cluster"]
        return given

    def __str__(self) -> str:
        return "a standalone node"


class Cluster(Router):
    """Three voters, and sometimes an observer. The seed decides which nodes get the sessions, and what is slow."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, voters=3, observers=int(seed % 4 == 3))

    def open(self) -> None:
        super().open()
        self.run(2.0, lambda: not self.watch.down)  # the data links may connect later
        self.chance.shuffle(self.names)
        self.conditions.append(f"{self.leader.name} leads")
        pairs = list(permutations(self.names, 2))
        for channel, probability in (("data", 0.6), ("control", 0.25)):
            if self.chance.random() < probability:
                self._slow_down(channel, self.chance.sample(pairs, self.chance.choice((2, 4, len(pairs)))))
        if self.chance.random() < 0.4:
            follower = self.chance.choice([name for name in self.names[:3] if name != self.leader.name])
            self._slow_down("control", [(self.leader.name, follower)])
        if self.chance.random() < 0.15:
            busy = self.chance.choice(self.names)
            self.hosts[busy].process.cost_s = BUSY_S
            self.conditions.append(f"{busy} is busy")

    def _slow_down(self, channel: str, pairs: list[tuple[str, str]]) -> None:
        """Delay the links of one channel, each from the first node of a pair to the second."""
        delay_s = self.chance.choice(SLOW_S)
        slowed = set()
        for socket in self.network.sockets:
            link = accepted_link(socket)
            pair = (socket.here, socket.there)
            if pair in pairs and link.channel.value == channel:
                socket.path = Path(delay_s)
                slowed.add(pair)
        assert slowed == set(pairs), f"found no {channel} link for {set(pairs) - slowed}"
        shown = " ".join(map(">".join, sorted(pairs)))
        self.conditions.append(f"{channel} links {shown} take {delay_s[0] * 1000:g} to {delay_s[1] * 1000:g} ms")

    def __str__(self) -> str:
        return f"a cluster ({'; '.join(self.conditions)})"


class _Authorized(Router):
    """A slow authorizer permits everything, and answers out of order. It runs in each node, so no session sees it."""

    realm: ClassVar[dict[str, Any]] = {**_REALM, "roles": [{"name": "anonymous", "authorizer": _AUTHORIZER}]}

    def open(self) -> None:
        super().open()
        delay_s, cached = self.chance.choice(DECISION_S), self.chance.choice((0, 0.5, 1))

        def authorize(host: Host, _: CallProcedure, answer: Callable[[ProcedureResult], None]) -> None:
            result = ProcedureResult({"allow": True, "cache": self.chance.random() < cached})
            host.reactor.callLater(self.chance.uniform(*delay_s), answer, result)

        for host in self.hosts.values():
            host.node.router.local_procedures.replace(_AUTHORIZER, {"": partial(authorize, host)})
        self.conditions.append(f"decisions take {delay_s[0] * 1000:g} to {delay_s[1] * 1000:g} ms")


class AuthorizedStandalone(_Authorized, Standalone):
    pass


class AuthorizedCluster(_Authorized, Cluster):
    pass
