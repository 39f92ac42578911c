"""Planned activity during a run: rolling permission changes, tenants that join and leave, and bursts of messages.

`checkers/rights.py` and `checkers/pace.py` check the results. `watch.py` checks realms and configuration mismatches.
"""

from __future__ import annotations

from collections.abc import Callable

from tests.simulation.nodes.client import Client
from tests.simulation.nodes.editions import HASTY, HASTY_PORT, PLAIN, Edition
from tests.simulation.nodes.load import BUSY_MAX, PROCEDURES, TOPICS
from tests.simulation.nodes.world import World

DENIALS: tuple[tuple[tuple[str, str], ...], ...] = (
    (),
    (("subscribe", "t.b"),),
    (("subscribe", "t.a.x"), ("publish", "t.a.x")),
    (("register", "p.b"), ("call", "p.c")),
    (("publish", "t.b"), ("call", "p.a"), ("subscribe", "t.a")),
)
TENANTS = ("tenants.a", "tenants.b", "tenants.c")
CHANGES_PER_S = 0.6
MEETINGS_PER_S = 1.0
BURSTS_PER_S = 0.5  # per rate-limited client
STAY_S = (0.2, 4.0)  # in a tenant's realm


class Operators:
    """Generates the activity until `rest` is called."""

    def __init__(self, world: World) -> None:
        self.world = world
        self._chance = world.chance
        self._active = True
        self._met = 0
        self.hasty = [self._hasty(number) for number in range(2)]
        self._again(CHANGES_PER_S, self._change)
        self._again(MEETINGS_PER_S, self._meet)

    def rest(self) -> None:
        """Stop, and restore the initial configuration on all nodes, or on all but one."""
        self._active = False
        names = self.world.names
        odd = self._chance.choice(names) if self._chance.random() < 0.5 else ""
        for name in names:
            self.world.reload(name, Edition(DENIALS[1]) if name == odd else PLAIN)

    def _again(self, rate: float, act: Callable[[], None]) -> None:
        def go() -> None:
            if self._active:
                act()
                self._again(rate, act)

        self.world.timeline.after(self._chance.expovariate(rate), go)

    # ---- rights

    def _change(self) -> None:
        """Roll out another configuration to some or all nodes, one after the other."""
        gone = (HASTY,) if self._chance.random() < 0.25 else ()
        edition = Edition(self._chance.choice(DENIALS), gone, paced=self._chance.random() < 0.8)
        names = self._chance.sample(self.world.names, self._chance.randint(1, len(self.world.names)))
        at = 0.0
        for name in names:
            self.world.timeline.after(at, self._reload, name, edition)
            at += self._chance.uniform(0.0, 1.5)

    def _reload(self, name: str, edition: Edition) -> None:
        if self._active:
            self.world.reload(name, edition)

    # ---- tenants

    def _meet(self) -> None:
        """Let several clients join one templated realm at once on different nodes, and leave again."""
        realm = self._chance.choice(TENANTS)
        for node in self._chance.sample(self.world.names, self._chance.randint(1, 3)):
            self._met += 1
            client = self.world.client(f"tenant{self._met}", node=node, realm=realm, reconnects=False)
            client.joined = self._tenant_joined
            client.connect(node)

    def _tenant_joined(self, client: Client) -> None:
        client.subscribe(self._chance.choice(TOPICS))
        client.subscribe("t.", "prefix")
        client.register(self._chance.choice(PROCEDURES))
        stay_s = self._chance.uniform(*STAY_S)
        for _ in range(self._chance.randint(1, 6)):
            client.later(self._chance.uniform(0.0, stay_s), lambda: self._speak(client))
        client.later(stay_s, client.leave if self._chance.random() < 0.7 else client.drop)

    def _speak(self, client: Client) -> None:
        if client.session:
            client.publish(self._chance.choice(TOPICS), acknowledge=self._chance.random() < 0.5)
            client.call(self._chance.choice(PROCEDURES))

    # ---- rate-limited clients

    def _hasty(self, number: int) -> Client:
        client = self.world.client(f"hasty{number}", port=HASTY_PORT, role=HASTY)
        client.joined = self._hasty_joined
        client.connect(client.nodes[number])
        self._again(BURSTS_PER_S, lambda: client.process.enter(self._burst, client))
        return client

    def _hasty_joined(self, client: Client) -> None:
        client.subscribe(self._chance.choice(TOPICS))

    def _burst(self, client: Client) -> None:
        topic = self._chance.choice(TOPICS)
        for _ in range(self._chance.randint(5, 25)):
            if client.session and client.busy() < BUSY_MAX:
                client.publish(topic, acknowledge=self._chance.random() < 0.7)
