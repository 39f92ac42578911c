"""Let devices reconnect under faults, and check that their stored states end up true."""

from __future__ import annotations

import random
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from tests.simulation.declined import keeps_default
from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.network import links_of
from tests.simulation.online.cluster import HOME, OnlineCluster
from tests.simulation.online.connections import LostError, MqttConnection, WampConnection
from tests.simulation.online.devices import Device
from wampha.names.workers import node_of
from wampha.routing.storage.retention import payload_of

DEVICES = 8
FAULTS = ("none", "distance", "distance", "lag", "lag", "lag", "kill", "crash")
DEADLINE_S = 30.0
_STEP_S = 0.1


class Trial:
    """The devices, a WAMP subscriber that stays, and an MQTT subscriber that is absent during each round."""

    def __init__(self, world: OnlineCluster) -> None:
        self._world = world
        self._devices = [Device(world, number) for number in range(DEVICES)]
        self._beliefs: dict[str, dict[str, str]] = {"WAMP": {}, "MQTT": {}}  # subscriber -> topic -> its last state
        self._page: WampConnection | None = None
        self._panel: MqttConnection | None = None
        self._running = 0  # coroutines
        world.start_all()
        world.until_serving()
        self._start(self._subscribe())
        self._finish("the subscribers cannot subscribe")

    def play_round(self, fault: str) -> None:
        world = self._world
        world.note(f"round with the fault {fault}")
        assert self._panel is not None
        world.process.enter(self._panel.abort)
        victim = world.chance.choice([name for name in world.names if name != HOME] or [HOME])
        if fault == "distance":
            for link in links_of(victim, world.names):
                world.network.path(*link).delay_s = (0.005, 0.02)
        for device in self._devices:
            self._start(device.play())
        world.run(world.chance.uniform(0.03, 0.3))
        if fault == "lag":
            self._lag(victim)
        elif fault == "kill":
            self._restart([name for name in world.names if node_of(name) == node_of(victim)])
        elif fault == "crash":
            self._restart(world.names)
        self._finish("a device cannot finish")
        self._check()
        world.counts["snapshots"] += any(world.watch.before_snapshot.values())  # a node that starts has applied nothing
        world.watch.before_snapshot.clear()

    def _lag(self, victim: str) -> None:
        """Keep the log from a node for so long that it needs a snapshot, but stays a member."""
        world = self._world
        links = links_of(victim, world.names)
        world.network.cut(
            "lag", links if world.chance.random() < 0.5 else [each for each in links if each[1] == victim]
        )
        world.run(world.chance.uniform(0.3, 0.6))
        for other in world.names:
            if other != victim:
                world.network.reset_between(victim, other)
        world.network.heal("lag")

    def _restart(self, names: list[str]) -> None:
        for name in names:
            self._world.kill(name)
        self._world.run(self._world.chance.uniform(0.05, 0.3))
        for name in names:
            self._world.start(name)

    # ---- the clients

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> None:
        def ended(result: Failure | None) -> None:
            self._running -= 1
            if result is not None:
                self._world.violated("client", result.getTraceback())

        self._running += 1
        self._world.process.enter(lambda: Deferred.fromCoroutine(coroutine).addBoth(ended))

    def _finish(self, problem: str) -> None:
        assert self._world.run(DEADLINE_S, lambda: not self._running), problem

    async def _subscribe(self) -> None:
        """Connect each subscriber that is away. The MQTT subscriber relies on its queue, if it still has one."""
        while not (self._page and self._page.is_open and self._panel and self._panel.is_open):
            with suppress(LostError):
                if not (self._page and self._page.is_open):
                    self._beliefs["WAMP"].clear()
                    self._page = WampConnection(self._world, HOME, self._beliefs["WAMP"].__setitem__)
                    await self._page.join()
                    await self._page.subscribe()
                if not (self._panel and self._panel.is_open):
                    self._panel = MqttConnection(self._world, HOME, self._beliefs["MQTT"].__setitem__)
                    if not await self._panel.connect("panel", 5, clean=False, session_expiry=600):
                        self._beliefs["MQTT"].clear()
                        await self._panel.subscribe()
                continue
            await self._world.sleep(_STEP_S)

    # ---- the check

    def _check(self) -> None:
        """Wait until all old sessions have ended, and all views are true. They must then stay true."""
        world = self._world
        for _ in range(int(DEADLINE_S / _STEP_S)):
            self._start(self._subscribe())
            self._finish("the subscribers cannot return")
            world.run(_STEP_S)
            if self._is_calm() and not self._wrong_states():
                world.run(3 * _STEP_S)
                if not self._wrong_states():
                    world.counts["states"] += len(self._devices)
                    return
        for problem in self._wrong_states() or ["a node does not serve, or keeps the testament of an old session"]:
            world.violated("G12", problem)
        world.check()

    def _is_calm(self) -> bool:
        online = sum(device.is_online for device in self._devices)
        hosts = self._world.hosts.values()
        return all(
            host.serves() and host.node.ledger.tables.session_table.load(REALM).count == online for host in hosts
        )

    def _wrong_states(self) -> list[str]:
        views = {f"the {name} subscriber": states for name, states in self._beliefs.items()}
        views |= {f"node {name}": self._retained_at(name) for name in self._world.names}
        if not keeps_default("listeners[].mqtt.durable_sessions"):  # its queue is then only in memory
            del views["the MQTT subscriber"]
        return [
            f"{device} is {truth}, but {view} has {states.get(device.topic)!r}"
            for device in self._devices
            for truth in ["online" if device.is_online else "offline"]
            for view, states in views.items()
            if (states.get(device.topic) or "offline") != truth
        ]

    def _retained_at(self, name: str) -> dict[str, str]:
        archive = self._world.hosts[name].node.ledger.tables.kept.of(REALM)
        events = [each.event for each in archive.retained.view()] if archive else []
        return {each.topic: _text(payload_of(each).readable(takes_binary=False).args()[0]) for each in events}


def _text(value: str | bytes) -> str:
    return value.decode() if isinstance(value, bytes) else value


def run_online(seed: int) -> OnlineCluster:
    """Run a seed, and return its closed world."""
    draw = random.Random(f"online {seed}")
    voters = draw.choice((1, 3, 3, 3, 3, 3, 3, 3))
    faults = [draw.choice(FAULTS if voters > 1 else ("none", "crash")) for _ in range(2)]
    if not (keeps_default("node.data_dir") and keeps_default("limits.acknowledge_on_disk")):
        faults = ["none" if fault == "crash" else fault for fault in faults]  # it could lose any state
    with OnlineCluster(seed, voters=voters, has_worker=voters > 1 and draw.random() < 0.25) as world:
        try:
            trial = Trial(world)
            for fault in faults:
                trial.play_round(fault)
        except AssertionError as error:
            if not world.violations:
                world.violated("liveness", str(error))
    return world
