"""Run one seed: nodes change between two files under faults, then without faults, and finally all get the same."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from tests.simulation.nodes import faults
from tests.simulation.nodes.client import ERROR, REALM
from tests.simulation.outdated.clients import FOLLOWED, TOPICS, Load, Resident
from tests.simulation.outdated.cluster import MixedCluster
from tests.simulation.outdated.files import LETTERS, PROBE, File, draw_files
from tests.simulation.outdated.oracle import Oracle, Sent, is_numbered
from tests.simulation.outdated.stores import INBOX, Store, fits, is_expired, is_ordered, size_of, stores_for

if TYPE_CHECKING:
    from tests.simulation.nodes.run import Setting

RECOVERY_S = 40.0
LIVE_S = 0.25  # without faults, an event reaches all subscribers within this time
FOLLOW_S = 1.5  # after the last node's change, the lower settings apply within this time
_CHANGE_S = (0.1, 1.6)  # between two changes of a file
_CONNECT_S = 3.0
_STEP_S = 0.25
_SHARE = 0.4  # of a plain run's seconds and rate, because nearly every operation takes the log


class Changes(faults.Faults):
    """The random faults, and an operator who gives one node after the other the file that it lacks."""

    world: MixedCluster

    def roll(self, files: tuple[File, File]) -> None:
        """Give a node the first file. Turn back when all have it, and sometimes earlier."""
        world = self.world
        if not self._active:
            return
        outdated = [name for name in world.names if world.files[name] != files[0]]
        if outdated:
            self._change(self._chance.choice(outdated), files[0])
        if len(outdated) <= 1 or self._chance.random() < 0.15:
            files = files[::-1]
        world.timeline.after(self._chance.uniform(*_CHANGE_S), self.roll, files)

    def _change(self, name: str, file: File) -> None:
        world = self.world
        if not world.tenures[name].is_loaded:
            return
        world.give(name, file)
        if not world.can_reload(name):  # it stays outdated until its next start
            return
        are_ready = all(host.running and host.node.lifecycle.ready for host in world.hosts.values())
        if are_ready and self._chance.random() < 0.25:
            self._restart(name)
        else:
            world.reload_file(name)


class Trial:
    """A running cluster with its load and oracle. Each method is a step of a seed or scene."""

    def __init__(self, world: MixedCluster, rate: float = 20.0, qos: int = 1) -> None:
        self.world = world
        self.oracle = Oracle(world)
        world.start_all(certified=True)
        self.wait("the start", lambda: all(host.serves() for host in world.running))
        self.load = Load(world, self.oracle, rate)
        self.load.device.qos = qos
        self.settle()

    def wait(self, what: str, is_done: Callable[[], bool], seconds: float = RECOVERY_S) -> None:
        for _ in range(round(seconds / _STEP_S)):
            if is_done():
                return
            self.world.run(_STEP_S)
        raise AssertionError(f"waited {seconds} s for {what}")

    def settle(self) -> None:
        """Wait until all running nodes serve their clients, and their files bind."""
        world = self.world
        probes: dict[Resident, Sent] = {}

        def is_settled() -> bool:
            residents = self.load.admitted()
            is_served = all(each in probes and probes[each].answer == "published" for each in residents)
            if is_served and all(each.is_ready and world.tenures[each.node].binds for each in residents):
                return all(host.serves() for host in world.running)
            probes.clear()
            for resident in residents:
                if resident.is_ready:
                    probes[resident] = resident.publish(PROBE)
                else:
                    resident.ping()
            return False

        self.wait("all nodes to store events", is_settled)

    def restart(self, name: str) -> None:
        self.world.kill(name)
        self.world.run(0.1)
        self.world.start(name, certified=True)
        self.wait(f"{name} to be ready", lambda: self.world.hosts[name].node.lifecycle.ready)

    def restart_all(self, late: str) -> None:
        """Kill all nodes, and let the others serve for a while before this voter returns."""
        world = self.world
        for name in world.names:
            world.kill(name)
        world.run(0.1)
        for name in world.names:
            if name != late:
                world.start(name, certified=True)
        self.settle()
        world.run(1.5)
        world.start(late, certified=True)
        self.settle()

    # ---- live events

    def check_live_events(self, changed: str, file: File) -> None:
        """Reload one node. The clients of the others must keep their sessions, and get positions and events."""
        world = self.world
        joins = {each: each.joins for each in self.load.admitted() if each.node != changed}
        self._exchange_events(list(joins))
        world.give(changed, file)
        world.reload_file(changed)
        self._exchange_events(list(joins))
        self._exchange_events(list(joins))
        for resident, count in joins.items():
            if resident.joins != count or not resident.is_ready:
                world.violated("live", f"{resident.name} lost its session when {changed} reloaded")

    def _exchange_events(self, residents: list[Resident]) -> None:
        world = self.world
        first = len(self.oracle.sent)
        positions: dict[str, Any] = {}  # resident -> the answer to its call
        for resident in residents:
            resident.publish(f"{FOLLOWED}y")
            if is_ordered(world.tenures[resident.node].file, resident.realm, FOLLOWED):
                positions[resident.name] = None
                resident.resume(partial(positions.__setitem__, resident.name))
        events = self.oracle.sent[first:]
        world.run(LIVE_S)
        for name, answer in positions.items():
            if answer is None or answer[0] == ERROR:
                world.violated("live", f"{name} got no position: {answer}")
        for sent in events:
            missed = [each.name for each in residents if each.realm == sent.realm and each.node not in sent.receivers]
            if missed or sent.answer != "published":
                world.violated("live", f"{sent} got the answer {sent.answer!r}, and did not reach {missed}")

    def check_device_connects(self) -> None:
        """Check that each running node serves the device, whichever of its filters the files disagree on."""
        for host in self.world.running:
            file = self.world.tenures[host.name].file
            if self.load.device.qos == 2 and not all(map(file.lets_devices_read, LETTERS)):
                continue  # a begun delivery cannot be withheld
            room = file.at_start.queues_bytes_max
            if 2 * size_of(self.oracle.contents.events[INBOX]) > room:
                continue  # the device acknowledges nothing, so this node's own limit may disconnect it
            self.load.move(self.load.device, host.name)
            self.wait(f"{host.name} to serve the device", lambda: self.load.device.is_joined, _CONNECT_S)

    def check_absent_voter(self, voter: str, files: tuple[File, File]) -> None:
        """Stop the only voter with the first file, while the device has its messages and visits the other nodes."""
        world = self.world
        for name in world.names:
            world.give(name, files[0] if name == voter else files[1])
            world.reload_file(name)
        world.run(_STEP_S)
        self.settle()
        self._send_letters(voter)
        world.hosts[voter].stop()
        self.wait(f"{voter} to stop", lambda: world.hosts[voter].gone)
        self.settle()
        self._send_letters(world.running[0].name)
        self.check_device_connects()
        world.start(voter, certified=True)
        self.settle()

    def _send_letters(self, node: str) -> None:
        """Move the device to a node, and publish to its topics there."""
        self.load.move(self.load.device, node)
        self.world.run(LIVE_S)
        (resident,) = (each for each in self.load.residents if (each.node, each.realm) == (node, REALM))
        for topic in LETTERS:
            resident.publish(topic)
        self.world.run(LIVE_S)

    # ---- the end

    def agree(self, file: File) -> None:
        """Make all running nodes use the file, one after the other."""
        world = self.world
        for host in world.running:
            world.give(host.name, file)
            if world.tenures[host.name].file.at_start == file.at_start:
                world.reload_file(host.name)
            else:
                self.restart(host.name)
            world.run(_STEP_S)
        self.settle()

    def check_followed(self, file: File) -> None:
        """Write to each store, and check that only this file applies. Then let all its jobs run."""
        world = self.world
        load = self.load
        load.is_active = False
        world.run(FOLLOW_S)
        node = world.chance.choice(world.running).name
        load.move(load.device, node)
        load.move(load.browser, node)
        world.run(LIVE_S)
        residents = [each for each in load.admitted() if each.node == node]
        topics = [f"{topic}last" if topic.endswith(".") else topic for topic in (*TOPICS, *LETTERS)]
        events = []
        for topic in topics:
            events += [resident.publish(topic) for resident in residents]
            world.run(0.02)  # only a history's first event in a log entry drops all the excess
        world.run(LIVE_S)
        for sent in events:
            self._check_last_event(file, sent)
        self._check_sessions(file)
        for resident in residents:
            resident.work_on("slow")
        queues = [Store("queue", each.realm, name) for each in residents for name in file.queues(each.realm)]
        self.wait("all jobs to run", lambda: not any(self.oracle.contents.events[each] for each in queues))
        self.wait("one log index", lambda: len({host.node.ledger.applied for host in world.running}) == 1)
        world.watch.check_equal_tables()
        world.check()

    def _check_last_event(self, file: File, sent: Sent) -> None:
        world = self.world
        wanted = stores_for(file, sent.realm, sent.topic, LETTERS)
        may_be_full = any(store.kind in ("queue", "retained") for store in wanted)
        if sent.answer != "published" and not (sent.answer and may_be_full):
            world.violated("followed", f"{sent} got the answer {sent.answer!r}")
        for store in sent.stores:
            if store not in wanted:
                world.violated("followed", f"{sent} entered the {store}, against all files")
            elif not fits(file, store, self.oracle.contents.events[store]):
                world.violated("followed", f"the {store} exceeds the limits of all files")
            elif store.kind == "history":
                self._check_history(file, store, sent.topic)

    def _check_history(self, file: File, store: Store, topic: str) -> None:
        world = self.world
        history = file.histories(store.realm)[store.name]
        events = [each for each in self.oracle.contents.events[store] if each.event.topic == topic]
        if history.topic_limit and len(events) > history.topic_limit:
            world.violated("followed", f"the {store} has {len(events)} events of {topic}")
        if is_expired(history, events[0], world.timeline.time - FOLLOW_S):
            world.violated("followed", f"the {store} has expired events")
        if is_numbered(events[-1]) != is_ordered(file, store.realm, topic):
            world.violated("followed", f"the {store} ignores `ordered` of all files")

    def _check_sessions(self, file: File) -> None:
        contents = self.oracle.contents
        if len(contents.cookies) > file.at_start.cookies_max:
            self.world.violated("followed", f"{len(contents.cookies)} cookies exceed the limit of all files")
        if not self.load.device.is_joined or sorted(contents.filters) != list(filter(file.lets_devices_read, LETTERS)):
            self.world.violated("followed", f"the device is not served by its role; its filters: {contents.filters}")


def run_outdated(seed: int, setting: Setting) -> MixedCluster:
    """Run a seed, and return its closed world with the violations."""
    draw = Random(f"outdated {seed}")
    files = draw_files(draw)
    kinds = [kind for kind in setting.kinds if kind not in faults.CLIENTS]
    if setting.kinds == faults.EVERYTHING:
        kinds = draw.sample(kinds, draw.randint(2, len(kinds)))
    is_small = draw.random() < 0.4 if setting.small is None else setting.small
    chosen = replace(setting, kinds=tuple(kinds), faults=setting.faults * draw.choice((0.2, 0.6, 1.2)))
    with MixedCluster(seed, files[0], voters=setting.voters, observers=draw.randint(0, setting.observers)) as world:
        if is_small:
            world.options = replace(world.options, log_entries_max=60)
        for file in files:
            world.note(str(file))
        for name in world.names:
            world.give(name, draw.choice(files))
        try:
            _play(world, files, chosen, qos=draw.choice((1, 2)))
        except AssertionError as error:
            if not world.violations:
                world.violated("liveness", str(error))
    return world


def _play(world: MixedCluster, files: tuple[File, File], setting: Setting, qos: int) -> None:
    trial = Trial(world, setting.rate * _SHARE, qos)
    changes = Changes(world, trial.load, kinds=setting.kinds, rate=setting.faults)
    changes.roll(files)
    world.run(setting.seconds * _SHARE, lambda: bool(world.violations))
    changes.heal()
    world.note("calm")
    trial.wait("all nodes to serve", lambda: all(host.serves() for host in world.hosts.values()))
    trial.wait("all links", lambda: not world.watch.down)
    trial.settle()
    changed = world.chance.choice(world.names)
    (other,) = (file for file in files if file.name != world.tenures[changed].file.name)
    trial.check_live_events(changed, other)
    if world.chance.random() < 0.15:
        trial.settle()
        trial.restart_all(late=world.chance.choice(world.voters))
    last = world.chance.choice(files)
    trial.load.is_active = False
    trial.check_device_connects()
    is_contested = any(files[0].lets_devices_read(each) and not files[1].lets_devices_read(each) for each in LETTERS)
    if is_contested and len(world.voters) > 1:
        trial.check_absent_voter(world.chance.choice(world.voters), files)
    trial.agree(last)
    trial.check_followed(last)
