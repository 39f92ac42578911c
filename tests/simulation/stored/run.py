"""Run one seed: clients publish stored events and follow them, while nodes and links fail."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch

from tests.simulation import declined
from tests.simulation.nodes import faults
from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.editions import PLAIN as EDITION
from tests.simulation.nodes.network import Path, accepted_link
from tests.simulation.nodes.run import FoundViolationsError
from tests.simulation.nodes.sockets import Socket
from tests.simulation.nodes.world import World
from tests.simulation.stored.checker import ORDERED, Checker
from tests.simulation.stored.member import PLAIN, RETAINED, UNORDERED, Member
from wampha.routing.order import log_delivery

TOPICS = ("o.a", "o.a", "o.b")
FAULTS = faults.LINKS * 2 + faults.PROCESSES * 2 + faults.RESTARTS * 2 + faults.DISASTERS
RATE = 25.0  # operations per second
RECOVERY_S = 40.0  # after the faults, every client must have all events within this time
_MIX = {"event": 60, "mixed": 12, "burst": 4, "unstorable": 3, "testament": 1, "reconnect": 8, "stall": 0.5, "lag": 0.5}


@dataclass(frozen=True)
class Setting:
    """The parameters of a run, apart from its seed. The seed decides those that are None."""

    seconds: float = 15.0  # of faults
    faults: float = 0.5  # per second
    kinds: tuple[str, ...] | None = None  # of faults
    small_log: bool | None = None  # a node that lags by a second needs a snapshot
    small_history: bool | None = None  # a client that is away for a second has missed events
    lag_s: float = 0.05  # by which one follower lags
    mix: tuple[tuple[str, float], ...] = ()  # other weights for the operations


class Cluster(World):
    def __init__(self, seed: int, *, small_log: bool, small_history: bool) -> None:
        super().__init__(seed, 3, seed % 2, **({"log_entries_max": 16} if small_log else {}))
        self.limits["client_queue_bytes_max"] = 128 * 1024
        self.limits["kept_event_bytes_max"] = 64 * 1024  # below the size of an unstorable event
        self.network.window_bytes = 32 * 1024
        self.watch.check_nothing_left = lambda host: None  # type: ignore[method-assign]  # a migration leaves a timer
        self._history_limit = 12 if small_history else 100_000

    def sections(self, name: str) -> dict[str, Any]:
        sections = EDITION.sections(operated=False)
        realm = {
            **sections["realms"][0],
            "name": REALM,
            "slow_clients": "drop_oldest",
            "resumable_sessions": {"grace_s": 5},
            "history": [
                {"uri": ORDERED, "match": "prefix", "limit": self._history_limit, "ordered": True},
                {"uri": UNORDERED, "limit": self._history_limit},
            ],
        }
        return super().sections(name) | {"realms": [realm]}

    def slow_down(self, lag_s: float) -> None:
        """Make some data and control links slow, so that links and log overtake each other. Make one node busy."""
        one, other = self.chance.sample(self.followers, 2)
        lagging = [(self.leader.name, one, "control"), (self.leader.name, other, "data")]
        for socket, channel in links_of(self):
            if (socket.here, socket.there, channel) in lagging:
                socket.path = Path((0.8 * lag_s, 1.2 * lag_s) if channel == "control" else (0.02, 0.03))
            elif self.chance.random() < 0.15:
                socket.path = Path((0.01, 0.03))
        self.hosts[self.chance.choice(self.names)].process.cost_s = 0.0005


def links_of(world: World) -> Iterator[tuple[Socket, str]]:
    """Yield each end of the connections between nodes, with the name of its channel."""
    for socket in world.network.sockets:
        if socket.here in world.hosts and socket.there in world.hosts:
            link = accepted_link(socket)
            if link and link.channel.value != "lifeline":
                yield socket, link.channel.value


class Load:
    """Two clients for each node. One of each pair has a resumable session."""

    def __init__(self, world: World, checker: Checker, mix: tuple[tuple[str, float], ...]) -> None:
        self._world, self._chance, self._mix = world, world.chance, _MIX | dict(mix)
        self.is_active = True
        self._lag_ends = 0.0
        self.clients = [
            world.client(
                node=name, kind=Member, checker=checker, moves=moves, prefix=self._chance.choice(("o.", "o.a"))
            )
            for name in world.names
            for moves in (False, True)
        ]
        for client in self.clients:
            client.connect(client.nodes[0])

    def operate(self) -> None:
        if not self.is_active:
            return
        self._world.timeline.after(self._chance.expovariate(RATE), self.operate)
        client = self._chance.choice(self.clients)
        act = getattr(self, f"_{self._chance.choices(list(self._mix), list(self._mix.values()))[0]}")
        client.process.enter(lambda: act(client) if client.session else None)

    def _event(self, client: Member) -> None:
        topic = self._chance.choice((*TOPICS, *TOPICS, PLAIN, PLAIN, RETAINED, UNORDERED))
        options: dict[str, Any] = {"acknowledge": True} if self._chance.random() < 0.5 else {}
        if topic == RETAINED or (topic != PLAIN and self._chance.random() < 0.2):
            options["retain"] = True
        client.send_event(topic, exclude_me=self._chance.random() < 0.5, **options)

    def _mixed(self, client: Member) -> None:
        for _ in range(4):
            client.send_event(self._chance.choice((*TOPICS, PLAIN, PLAIN, PLAIN)))
        self._event(client)

    def _burst(self, client: Member) -> None:
        """Fill log entries that take several event-loop iterations, while others ask for their positions."""
        for _ in range(15):
            client.send_event(self._chance.choice(TOPICS), retain=self._chance.random() < 0.3)
        for other in self.clients:
            other.later(self._chance.uniform(0.0, 0.05), other.ask_position)

    def _unstorable(self, client: Member) -> None:
        if self._chance.random() < 0.5:
            client.send_event("o.a", 70_000, acknowledge=True)
        else:
            client.send_event("o.a", acknowledge=True, exclude=[1])

    def _testament(self, client: Member) -> None:
        client.add_testament("o.a")

    def _reconnect(self, client: Member) -> None:
        client.drop()

    def _lag(self, _: Member) -> None:
        """Cut a follower off from the log, but too briefly for its sessions to end."""
        world, now = self._world, self._world.timeline.time
        if now < self._lag_ends or not all(host.serves() for host in world.hosts.values()):
            return
        self._lag_ends = now + 3.0
        name = self._chance.choice(world.followers)
        others = [other for other in world.names if other != name]  # each could offer a detour
        world.note(f"{name} lags")
        world.network.cut("lag", [pair for other in others for pair in ((name, other), (other, name))])
        world.network.reset_between(name, world.leader.name)
        world.timeline.after(0.95, world.network.heal, "lag")

    def _stall(self, client: Member) -> None:
        publisher = self._chance.choice([each for each in self.clients if each is not client])

        def flood() -> None:
            for _ in range(12 if publisher.session else 0):
                publisher.send_event("o.a", 30_000)

        for each in self.clients:
            each.may_drop = True
        client.stall(1.0)
        publisher.later(0.0, flood)


def run(seed: int, setting: Setting | None = None) -> Checker:
    """Run a seed, and return its checker for inspection. Raises `FoundViolationsError`."""
    setting = setting or Setting()
    draw = random.Random(f"stored {seed}")
    drawn = draw.random() < 0.4, draw.random() < 0.3, tuple(draw.sample(FAULTS, draw.randint(2, len(FAULTS))))
    small_log = drawn[0] if setting.small_log is None else setting.small_log
    small_history = drawn[1] if setting.small_history is None else setting.small_history
    with (
        patch.object(log_delivery, "_PORTION_EVENTS_MAX", 2),
        Cluster(seed, small_log=small_log, small_history=small_history) as world,
    ):
        checker = Checker(world, may_overflow=small_history)
        try:
            _play(world, checker, setting, setting.kinds or drawn[2])
        except AssertionError as error:
            if not world.violations:
                world.violated("liveness", str(error))
    checker.counts["snapshots"] = sum(host.node.counters["stored_events_skipped"] for host in world.hosts.values())
    if world.violations:
        raise FoundViolationsError(world, f"python -m tests.simulation.stored --seed {seed} {declined.option()}")
    return checker


def _play(world: Cluster, checker: Checker, setting: Setting, kinds: tuple[str, ...]) -> None:
    world.start_all(certified=world.chance.random() < 0.5)
    world.until_serving()
    world.run(2.0, lambda: not world.watch.down)
    checker.began = world.timeline.time
    world.slow_down(setting.lag_s)
    load = Load(world, checker, setting.mix)
    assert world.run(5.0, lambda: all(client.is_live for client in load.clients)), "the clients could not start"
    load.operate()
    nemesis = faults.Faults(world, load, kinds=kinds, rate=setting.faults or 1e-9)  # type: ignore[arg-type]
    world.run(setting.seconds, lambda: bool(world.violations))
    nemesis.heal()
    world.note("calm")
    world.run(1.0)
    load.is_active = False

    def laggards() -> list[str]:
        epochs = {host.node.ledger.tables.kept.ordering.epoch for host in world.hosts.values()}
        if len(epochs) > 1 or not all(host.serves() for host in world.hosts.values()):
            return ["the cluster"]
        log = checker.log_of(epochs.pop())
        done = [each for each in load.clients if each.session and each.is_live and each.cursor.log is log]
        return [each.name for each in load.clients if each not in done or not checker.has_all(each.cursor)]

    for _ in range(round(RECOVERY_S / 0.25)):
        world.run(0.25)
        if not laggards():
            return
    raise AssertionError(f"{laggards()} did not catch up within {RECOVERY_S} s")
