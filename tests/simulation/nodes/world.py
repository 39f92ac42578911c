"""Simulate whole nodes and their clients in one process, with a virtual clock and a seeded network.

The production class `Node` runs unchanged. It gets a simulated reactor, a seeded random source, a watched state machine
and small limits. A seed always gives the same run, regardless of PYTHONHASHSEED.
"""

from __future__ import annotations

import gc
import hashlib
import math
import random
import tempfile
import traceback
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import patch

from twisted.internet.defer import Deferred
from twisted.logger import LogLevel, formatEvent, globalLogPublisher

from tests.checkers import history as h
from tests.simulation import declined
from tests.simulation.declined import keeps_default
from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.lifelines import LifelineChoice, unsealable_routes
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.disks import FastDirectory
from tests.simulation.nodes.editions import PLAIN, Edition
from tests.simulation.nodes.network import Network
from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.sockets import Socket
from tests.simulation.nodes.timeline import Process, Timeline
from tests.simulation.nodes.transitions import Transitions
from tests.simulation.nodes.watch import Watch, WatchedMachine
from tests.simulation.nodes.wire import SPEECHES
from tests.simulation.plain_links import without_tls
from tests.simulation.silences import FIRST_SEED, Silences
from tests.support.core import StepClock
from tests.support.settings import settings_from
from wampha.admin import monitor
from wampha.config.load import ConfigFile, Loaded
from wampha.config.schema import Settings
from wampha.ledger.consensus.pysyncobj_adapter import Options
from wampha.ledger.disk import incarnation_lock, voter_list_file
from wampha.ledger.timing import RHO
from wampha.links.lifelines import Lifeline
from wampha.node import cluster as cluster_layer
from wampha.node.node import Node
from wampha.routing.meta import death_notices
from wampha.routing.rpc.waiting import absent_callees
from wampha.system import sealed_sockets
from wampha.system.clock import MonotonicClock, ReactorClock
from wampha.transport.output import outbox

LAST_TURNS_S = 0.25  # time for the last, idle timers of a stopped node to expire
READING_S = (0.001, 0.05)  # time to read a configuration in a thread
WRITING_S = 60.0  # real time for the threads that write into `run_dir`; a busy machine may need over a second
LOOK_S = 0.05  # how often the invariants over all nodes are checked


class SimulatedClock(ReactorClock):
    """A node's clock whose wall time is the simulated time."""

    def __init__(self, reactor: SimReactor, world: World) -> None:
        super().__init__(reactor)
        self._timeline = world.timeline

    def wall_ms(self) -> int:
        return int(self._timeline.time * 1000)


class Host:
    """The process of one node."""

    def __init__(self, world: World, name: str, certified: bool) -> None:
        self.world, self.name = world, name
        self.process = Process(world.timeline, world.chance, name)
        self.process.failed = self._failed
        self.born = world.timeline.time
        rate = 1.0 + world.chance.uniform(-RHO, RHO)
        self.reactor = SimReactor(world.network, self.process, rate, origin=world.chance.uniform(10.0, 1e6))
        self.leaving = False
        self.stopping = False  # the node has begun its shutdown
        self.gone = False  # stopped, with everything closed
        settings = world.settings(name, certified)
        self.dead_after_s = world.silences.draw(settings.cluster.election_timeout_s) if settings.cluster else None
        world.without_lifelines.discard(name)
        if not world.draw_lifelines(name):
            world.without_lifelines.add(name)
            world.note(f"{name} has no lifelines")
        self.node = Node(
            settings=self._with_drawn(settings),
            reactor=self.reactor,
            rng=random.Random(world.chance.getrandbits(64)),
            machine=lambda counters: WatchedMachine(counters, world.watch, self),
            options=world.options,
            fresh_ids=world.fresh_ids,
            clock=SimulatedClock(self.reactor, world),
            config_file=ConfigFile(name, lambda _: Loaded(self._with_drawn(world.settings(name, certified))))
            if world.operated
            else None,
        )
        self.node._threads.run = self._work
        if world.step_s:
            self.node.work._clock = StepClock(self.node.work._clock, world.step_s)

    def _with_drawn(self, settings: Settings) -> Settings:
        if not self.dead_after_s or settings.cluster is None:
            return settings
        self.world.note(f"{self.name} has dead_after_s {self.dead_after_s}")
        cluster = settings.cluster.model_copy(update={"dead_after_s": self.dead_after_s})
        return settings.model_copy(update={"cluster": cluster})

    @property
    def running(self) -> bool:
        return self.process.alive and not self.process.stopped and not self.leaving

    def serves(self) -> bool:
        return self.running and self.node.ledger.serving()

    def _failed(self, exception: Exception) -> None:
        lines = "".join(traceback.format_exception(exception))
        self.world.violated("log", f"{self.name} raised in a reactor turn:\n{lines}")

    def stop(self) -> Deferred[None]:
        """Shut the node down cleanly. The process ends when everything is closed."""
        self.leaving = True
        done: Deferred[None] = Deferred()
        self.process.enter(self._stop, done)
        return done

    def _work(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        """Replace the thread pool: do the work now, and deliver its result a little later."""
        self.reactor.callLater(self.world.chance.uniform(*READING_S), self._worked, work(), done)
        return True

    def _worked(self, result: Any, done: Callable[[Any], None]) -> None:
        if not self.gone and not self.node._threads._stopped:
            done(result)

    def reload(self, record: h.Reload) -> None:
        """Reload the configuration as SIGHUP does, and set `record.end` when the reload is complete."""
        if self.running:
            self.node.reload().addCallback(self._reloaded, record)

    def _reloaded(self, reloaded: Any, record: h.Reload) -> None:
        record.end = self.world.timeline.time
        self.world.note(f"{self.name} has read its file again: {', '.join(reloaded.changed)}")
        if not reloaded.done or reloaded.restart:
            self.world.violated("reload", f"{self.name}: {reloaded}")

    def _stop(self, done: Deferred[None]) -> None:
        self.stopping = True
        self.node.stop().addCallback(self._stopped).chainDeferred(done)

    def _stopped(self, _: object) -> None:
        self.reactor.callLater(LAST_TURNS_S, self._end)

    def _end(self) -> None:
        self.world.watch.check_nothing_left(self)
        self.gone = True
        self.world.network.kill(self.process)


class World:
    """The nodes, their clients and the network."""

    network_kind = Network
    draws_silences = True
    encrypts_links = False  # True for all seeds; otherwise only those from FIRST_SEED on have TLS
    step_s = 0.0  # the time that each step of a job seems to take, so that slices end

    def __init__(self, seed: int, voters: int = 3, observers: int = 1, **options: Any) -> None:
        self.chance = random.Random(seed)
        self.silences = Silences(seed if self.draws_silences else 0)
        self.lifelines = LifelineChoice(seed if self.draws_silences else 0)
        self.without_lifelines: set[str] = set()  # the nodes whose current process has none
        self.timeline = Timeline()
        self.network = self.network_kind(self.timeline, self.chance)
        self.history = h.History()
        self.options = Options(**options)
        self.voters = [f"v{number}" for number in range(voters)]
        self.names = [*self.voters, *(f"w{number}" for number in range(observers))]
        # Detect vanished and unresponsive clients quickly.
        self.limits: dict[str, Any] = {"ping_interval_s": 3.0, "ping_timeout_s": 5.0, "busy_timeout_s": 0.0}
        self.fresh_ids = False  # start ids at a random number, as a cluster of workers does
        self.operated = False  # enables reloads, tenants and rate-limited clients
        self.editions: dict[str, Edition] = {}  # node -> its configuration, unless that is PLAIN
        self.hosts: dict[str, Host] = {}
        self.disks: dict[str, Disk] = {}  # machine -> its disk
        self._directories: dict[str, SimulatedDirectory] = {}  # machine -> its process's view of that disk
        self.clients: dict[str, Client] = {}
        self.violations: list[h.Violation] = []
        self.trace: list[str] = []
        self.counts = Counter[str]()  # for the summary of a run that records no operations in `history`
        self.watch = Watch(self)
        self._folder = tempfile.TemporaryDirectory(prefix="wampha-simulation-")
        self._looking = True
        self._transitions = Transitions(self.violated)
        self._systems = ExitStack()
        self._systems.enter_context(self._transitions.watching())
        self._systems.enter_context(patch.object(outbox, "has_been_closed", Socket.has_been_closed))  # else polled
        # The measured time ends a batch of log entries, so a busy machine would change the run.
        self._systems.enter_context(patch.object(MonotonicClock, "now", lambda _: self.timeline.time))
        for writer in (incarnation_lock, voter_list_file):
            self._systems.enter_context(patch.object(writer, "_CLOSE_S", WRITING_S))
        self._systems.enter_context(patch.object(cluster_layer, "DataDirectory", self._open_directory))
        self._systems.enter_context(patch.object(monitor, "HistoryFile", lambda _: None))  # it needs a real thread
        self._simulate_lifelines()
        if not self.encrypts_links and not (self.draws_silences and seed >= FIRST_SEED):
            self._systems.enter_context(without_tls())
        globalLogPublisher.addObserver(self._logged)
        for name in self.names:
            self.network.boot(name)
        self.timeline.after(LOOK_S, self._look)

    def draw_lifelines(self, name: str) -> bool:
        """Return True if the node's new process has lifelines."""
        return self.lifelines.draw()

    def _simulate_lifelines(self) -> None:
        """Replace the kernel's part, and fail the run if a lifeline proves the exit of a running process."""
        on_lost = Lifeline.connectionLost

        def check_proof(line: Lifeline, reason: Any) -> None:
            if line.proves_exit and line.transport.peer.process.alive:
                self.violated("G2", f"the exit of {line.peer.name} is proved, but its process runs")
            on_lost(line, reason)

        self._systems.enter_context(patch.multiple(sealed_sockets, route=Socket.route, seal=Socket.seal))
        self._systems.enter_context(patch.object(Lifeline, "connectionLost", check_proof))
        self._systems.enter_context(unsealable_routes(self.without_lifelines))
        if self.lifelines.ignores_watchers:
            self._systems.enter_context(patch.object(death_notices, "would_be_missed", lambda *_: False))
            self._systems.enter_context(patch.object(absent_callees, "would_miss_calls", lambda *_, **__: False))

    def close(self) -> None:
        """Remove the log observer, the patches and the temporary directory."""
        self._looking = False
        gc.collect()  # an unhandled failure of a Deferred is logged when it is collected
        globalLogPublisher.removeObserver(self._logged)
        for host in self.hosts.values():
            self._unlock(host)
        self._systems.close()
        self._folder.cleanup()

    def __enter__(self) -> World:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def sections(self, name: str) -> dict[str, Any]:
        """Return the keys that the node's file states now. A subclass may change the result."""
        return {
            "node": {"name": name},
            "cluster": {
                "name": "simulated",
                "listen": "tcp:8071",
                "advertise": f"{name}:8071",
                "secret": "a secret of the simulation",
                "voters": [{"name": voter, "address": f"{voter}:8071"} for voter in self.voters],
            },
            **self.editions.get(name, PLAIN).sections(self.operated),
            "monitoring": None,
            "limits": dict(self.limits),
        }

    def settings(self, name: str, certified: bool) -> Settings:
        """Return the node's `sections` with the defaults that the run has not declined."""
        given = self.sections(name)
        if certified:
            given["node"]["run_dir"] = str(self.run_dir(name))
        return settings_from(declined.with_declined(given), self.config_path(name))

    def config_path(self, name: str) -> Path:
        return Path(self._folder.name, f"{name}.yaml")

    def run_dir(self, name: str) -> Path:
        return self.config_path(name).with_suffix(".run")

    def data_dir(self, name: str) -> Path:
        """Return the node's data directory. Only NAME.voters is really there; the journal is in `disks`."""
        return self.config_path(name).with_suffix(".data")

    # ---- disks

    def _open_directory(self, path: Path) -> SimulatedDirectory:
        name = path.stem
        self._stop_disk(name, power=False)
        self.disks.setdefault(name, Disk())
        self._directories[name] = self._new_directory(name)
        return self._directories[name]

    def _new_directory(self, name: str) -> SimulatedDirectory:
        return FastDirectory(self.disks[name], self.timeline, self.chance)

    def _stop_disk(self, name: str, power: bool) -> None:
        """Drop a process's queued writes. With `power`, also lose a part of the unsynced data."""
        if name in self._directories:
            self._directories.pop(name).kill()
        if power and name in self.disks:
            self.disks[name].cut_power(self.chance)

    # ---- processes

    def start(self, name: str, *, certified: bool | None = None, new_address: bool = False) -> Host:
        """Start a node. With `certified`, it keeps the lock file that lists its dead incarnations.

        By default, it keeps that file unless the run declines `run_dir`.
        """
        former = self.hosts.get(name)
        assert former is None or not former.process.alive, f"{name} runs already"
        self.network.boot(name, new_address)
        self.run_dir(name).mkdir(exist_ok=True)
        if certified is None:
            certified = keeps_default("node.run_dir")
        if not certified:
            Path(self.run_dir(name), f"{name}.incarnations").unlink(missing_ok=True)
        host = self.hosts[name] = Host(self, name, certified)
        self.note(f"{name} starts")
        for reload in self.history.reloads:
            if reload.node == name:
                reload.end = min(reload.end, self.timeline.time)  # a new process reads the current file
        self.watch.born(host)
        host.process.enter(host.node.start)
        return host

    def start_all(self, certified: bool | None = None) -> None:
        for name in self.names:
            self.start(name, certified=certified)

    def kill(self, name: str, power: bool = False) -> None:
        """Kill a node, or power off its machine."""
        host = self.hosts[name]
        self.note(f"{name} is killed" + " without FIN" * power)
        if power:
            self.network.power_off(host.process)
        else:
            self.network.kill(host.process)
        self._unlock(host)
        self._stop_disk(name, power)

    def reload(self, name: str, edition: Edition) -> None:
        """Change a node's configuration file, and make the node reload it if it is running."""
        record = h.Reload(name, self.timeline.time, math.inf, edition.denied, edition.roles, edition.paced)
        self.history.add(record)
        self.editions[name] = edition
        self.note(f"{name} has another file: {edition}")
        host = self.hosts[name]
        host.process.enter(host.reload, record)

    def pause(self, name: str) -> None:
        self.note(f"{name} is stopped")
        self.hosts[name].process.stop()

    def wake(self, name: str) -> None:
        if self.hosts[name].process.stopped:
            self.note(f"{name} goes on")
            self.hosts[name].process.wake()

    def _unlock(self, host: Host) -> None:
        """Release a dead process's file lock, as the kernel would, and wait for its real threads that write files."""
        cluster = host.node.cluster
        if cluster.files.incarnation_lock is not None:
            cluster.files.incarnation_lock.close()
        if cluster.raft is not None:
            cluster.raft._roster.stop()

    def client[Kind: Client](
        self, name: str = "", node: str = "", speech: Any = None, kind: type[Kind] = Client, **changes: Any
    ) -> Kind:
        """Create an unconnected client that tries `node` first."""
        order = list(self.names)
        if node:
            place = order.index(node)
            order = order[place:] + order[:place]
        client = kind(
            network=self.network,
            chance=self.chance,
            history=self.history,
            name=name or f"c{len(self.clients)}",
            nodes=order,
            speech=speech or self.chance.choice(SPEECHES),
        )
        if node:
            client._at = 0
        client.process.failed = lambda exception: self.violated(
            "client", f"{client.name}: {''.join(traceback.format_exception(exception))}"
        )
        client.revocable = self.operated
        for key, value in changes.items():
            setattr(client, key, value)
        self.clients[client.name] = client
        return client

    # ---- time

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """Advance the time, then fail if any violation was recorded."""
        met = self.timeline.run(seconds, until)
        self.check()
        return met

    def check(self) -> None:
        assert not self.violations, "\n".join(map(str, self.violations[:20]))

    def until_serving(self, names: Iterable[str] | None = None, seconds: float = 15.0) -> float:
        """Run until these nodes (default: all that run) serve and listen; returns how long it took."""
        began = self.timeline.time
        wanted = list(names or self.names)

        def serve() -> bool:
            return all(self.hosts[name].serves() and (name, 8080) in self.network.ports for name in wanted)

        assert self.run(seconds, serve), "\n".join(str(self.hosts[name].node.ledger.status()) for name in wanted)
        return self.timeline.time - began

    def _look(self) -> None:
        if self._looking:
            self.watch.look()
            self._transitions.look()
            self.timeline.after(LOOK_S, self._look)

    # ---- inspection

    @property
    def running(self) -> list[Host]:
        return [host for host in self.hosts.values() if host.process.alive and not host.leaving]

    @property
    def leader(self) -> Host:
        """The leader of the highest term."""
        return max((host for host in self.running if self.watch.leads(host)), key=self.watch.term)

    @property
    def followers(self) -> list[str]:
        leader = self.leader.name
        return [name for name in self.voters if name != leader]

    def note(self, line: str) -> None:
        """Add a line to the trace, which is used to compare runs of the same seed."""
        self.trace.append(f"{self.timeline.time:.6f} {line}")

    def violated(self, rule: str, sentence: str) -> None:
        self.violations.append(h.Violation(self.timeline.time, rule, sentence))
        self.note(f"VIOLATED {rule}: {sentence}")

    def digest(self) -> str:
        """Return a hash of everything that happened in the run."""
        lines = [*self.trace, *self.history.lines(), str(self.timeline.steps)]
        return hashlib.sha256("\n".join(lines).encode()).hexdigest()

    def _logged(self, event: dict[str, Any]) -> None:
        """Trace a log event of any node. Errors and failures count as violations."""
        failure, level = event.get("log_failure"), event.get("log_level")
        if failure is not None:
            self.violated("log", f"{formatEvent(event)}\n{failure.getTraceback()}")
        elif level in (LogLevel.critical, LogLevel.error):
            self.violated("log", formatEvent(event))
        elif str(event.get("log_namespace", "")).startswith("wampha"):
            self.note(f"log {formatEvent(event)}")
            self.watch.logged(event)
