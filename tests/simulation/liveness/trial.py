"""One attempt to see the cluster do everything that its lasting faults allow.

Three kinds of failure are excused, and `diagnosis.py` checks that the status shows each:

* A member that does not reach the leader, directly or through one other member, need not serve.
* Nor need an observer or worker that has not joined, if it and each possible node in between have no link, and
  neither has the other's address (protocol rule 183).
* Two members that do not reach each other in that way need not exchange plain events, calls, users or sessions. An
  MQTT session in memory that moves from or to one of them may get "session present: 0", but must
  still get its letter. The calls to a shared procedure are checked at the members that reach all its copies.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator

from tests.simulation.liveness import diagnosis
from tests.simulation.liveness.backends import Backends, BackendTrial, Findings
from tests.simulation.liveness.clients import JOBS, LOBBY, PLAIN, Mover, MqttMover, Resident, ResumingMover, Writer
from tests.simulation.liveness.cluster import ORDERED, ROOMS, Cluster
from tests.simulation.liveness.lasting import Lasting

ANSWER_S = 5.0  # for a request, an event or a change of presence
MOVE_S = 8.0
LOOK_S = 0.1
_AWAY_S = 0.2  # a mover is offline for this long, and gets a letter meanwhile


class TrialFailedError(Exception):
    """The arguments are the broken rule and a sentence."""


class Clients:
    """The whole load: one writer, the backends, and for each member one resident and two movers."""

    def __init__(self, world: Cluster, core: list[str], entry_s: float, frozen: Iterable[str] = ()) -> None:
        self.writer = Writer(world, world.chance.choice(core), entry_s)
        self.residents = {name: Resident(world, name) for name in world.names}
        self.movers: list[list[Mover]] = [
            [kind(world, f"{prefix}{number}", name) for number, name in enumerate(world.names)]
            for kind, prefix in ((ResumingMover, "resuming"), (MqttMover, "mqtt"))
        ]
        self.backends = Backends(world, core, sorted(frozen))
        self.trials = 0


class Trial:
    """`run` raises `TrialFailedError` at the first thing that does not work."""

    def __init__(self, world: Cluster, lasting: Lasting, clients: Clients) -> None:
        self._world, self._lasting, self._clients = world, lasting, clients
        clients.trials += 1
        self._number = clients.trials
        self._began = world.timeline.time
        leaders = [host for host in world.running if lasting.runs(host.name) and world.watch.leads(host)]
        if not leaders:
            raise TrialFailedError("leader", f"no leader; {diagnosis.reasons(world, world.voters)}")
        self._leader = max(leaders, key=world.watch.term)
        reaching = [name for name in world.names if lasting.reaches(name, self._leader.name)]
        self.strangers = [name for name in reaching if self._is_stranger(name)]
        self._members = [name for name in reaching if name not in self.strangers]
        self._residents = [clients.residents[name] for name in self._members]
        self._joins = [resident.joins for resident in self._residents]
        self._pairs = [
            (one, two)
            for one, two in itertools.product(self._residents, repeat=2)
            if lasting.reaches(one.node, two.node)
        ]

    def _is_stranger(self, name: str) -> bool:
        """Return True if `name` is no member, and cannot find any of the nodes through which it reaches the leader."""
        world, leader, is_whole = self._world, self._leader.name, self._lasting.is_whole
        if self._knows(leader, name) or is_whole(name, leader):
            return False
        between = [each for each in world.names if is_whole(name, each) and is_whole(each, leader)]
        linked = world.hosts[name].node.status()["links"]
        return not any(self._knows(name, each) or self._knows(each, name) or each in linked for each in between)

    def _knows(self, one: str, two: str) -> bool:
        """Return True if the configuration or the tables of `one` have the address of `two`."""
        members = self._world.hosts[one].node.ledger.tables.up
        return two in self._world.voters or any(incarnation.name == two for incarnation in members)

    def run(self, seconds: float, *, moves: bool) -> None:
        """Watch the load for at least `seconds`. With `moves`, move a session of each kind out of each member."""
        self._wait(0.0, self._unready)
        backends, hit_by = self._backend_trial(), self._lasting.hit_by
        self._wait(0.0, lambda: backends.unready(hit_by("frozen_copy")))
        first = {resident: resident.number + 1 for resident in self._residents}
        room = f"{ROOMS}{self._number}"
        for resident in self._residents:
            resident.enter(room)
        for caller, callee in self._pairs:
            caller.ask(48, {}, callee.procedure)
        if moves:
            self._move()
        self._wait(seconds, lambda: [("", "")] * (self._world.timeline.time < self._began + seconds - LOOK_S))
        rounds = {resident: range(number, resident.number + 1) for resident, number in first.items()}
        ended = self._world.timeline.time
        self._wait(ANSWER_S, lambda: (*self._undelivered(rounds), *self._unanswered(ended), *self._unlisted(room)))
        self._wait(0.0, self._refused)
        backends.run(is_slow=bool(hit_by("far", "regions", "stutter")))
        self._check_status()

    def _wait(self, seconds: float, findings: Findings) -> None:
        """Run until `findings` yields nothing. Meanwhile, all members must keep their leases and their clients."""
        end = self._world.timeline.time + seconds
        while True:
            for finding in self._unsteady():
                raise TrialFailedError(*finding)
            found = list(findings())
            if not found:
                return
            if self._world.timeline.time >= end:
                raise TrialFailedError(found[0][0], "; ".join(sentence for _, sentence in found[:4]))
            self._world.run(LOOK_S)

    def _unsteady(self) -> Iterator[tuple[str, str]]:
        world = self._world
        for resident, joins in zip(self._residents, self._joins, strict=True):
            host = world.hosts[resident.node]
            if not (host.process.alive and not host.leaving and host.node.ledger.serving()):
                said = diagnosis.reasons(world, [host.name])
                yield "serving", f"{host.name} reaches the leader {self._leader.name}, but does not serve; {said}"
            elif resident.joins != joins or not resident.is_joined:
                yield "serving", f"{host.name} serves, but its client has no steady session"

    def _unready(self) -> Iterator[tuple[str, str]]:
        for client in (*self._residents, self._clients.writer):
            if not client.is_ready:
                yield "answer", f"{client.name} waits for {[uri for _, uri in client.pending.values()] or 'its users'}"

    # ---- messages

    def _undelivered(self, rounds: dict[Resident, range]) -> Iterator[tuple[str, str]]:
        everyone = itertools.product(self._residents, repeat=2)
        for topic, pairs in ((PLAIN, self._pairs), (ORDERED, everyone)):
            for publisher, subscriber in pairs:
                sent = rounds[publisher]
                got = [number for number in subscriber.got[topic, publisher.node] if number in sent]
                if got != list(sent):
                    yield "messages", f"{subscriber.node} got {got} of the {topic} events {sent} of {publisher.node}"

    def _unanswered(self, before: float) -> Iterator[tuple[str, str]]:
        for client in (*self._clients.residents.values(), self._clients.writer):
            for asked, uri in client.pending.values() if self._lasting.runs(client.node) else ():
                if asked < before:
                    yield "answer", f"{client.name} has no answer to its request for {uri} of {asked:.2f}"

    def _refused(self) -> Iterator[tuple[str, str]]:
        callable_ = {(caller, callee.procedure) for caller, callee in self._pairs}
        for client in (*self._residents, self._clients.writer):
            for asked, uri, error in client.errors:
                if asked >= self._began and (not uri.startswith("echo.") or (client, uri) in callable_):
                    yield "messages", f"{client.name} got {error} for {uri}, which it asked for at {asked:.2f}"

    def _unlisted(self, room: str) -> Iterator[tuple[str, str]]:
        members = {incarnation.name for incarnation in self._leader.node.ledger.tables.up}
        for watcher in self._residents:
            present = {other.node for one, other in self._pairs if one is watcher}
            for topic in (LOBBY, room):
                users = watcher.rooms.get(topic, set())
                if not present <= users <= members:
                    yield "presence", f"{watcher.node} lists {sorted(users)} in {topic}, not {sorted(present)}"

    def _backend_trial(self) -> BackendTrial:
        backends, reaches = self._clients.backends, self._lasting.reaches
        copies = [copy for copy in backends.copies if copy.node in self._members]
        near = [name for name in self._members if all(reaches(name, copy.node) for copy in copies)]
        callers = [each for each in backends.callers if each.node in near and backends.copies[0] in copies]
        return BackendTrial(self._world, copies, callers, self._wait)

    # ---- moves

    def _move(self) -> None:
        trips = [trip for movers in self._clients.movers for trip in self._plan(movers)]
        members = [incarnation.name for incarnation in self._leader.node.ledger.tables.up]
        apart = {one for one, two in itertools.permutations(members, 2) if not self._lasting.reaches(one, two)}
        for mover, source, _ in trips:
            if source in apart:  # the mover's session may be at a member that `source` does not reach
                mover.start_over()
            mover.move(source)
        self._wait(MOVE_S, lambda: self._not_arrived(mover for mover, _, _ in trips))
        sessions = {mover: mover.sessions for mover, _, _ in trips}
        for mover, _, target in trips:
            mover.move(target, _AWAY_S)
        self._world.run(_AWAY_S / 2)
        for mover, source, target in trips:
            reaches = self._lasting.reaches
            senders = [each for each in self._residents if reaches(each.node, source) and reaches(each.node, target)]
            self._world.chance.choice(senders).ask(16, {"acknowledge": True}, mover.topic, [self._number])

        jobs = {-100 * self._number - place for place in range(len(self._residents) * self._world.is_durable)}
        for resident, job in zip(self._residents, sorted(jobs), strict=False):
            resident.ask(16, {"acknowledge": True}, JOBS, [job])

        def unfinished() -> Iterator[tuple[str, str]]:
            for mover, source, target in trips:
                is_in_memory = isinstance(mover, MqttMover) and not self._world.is_durable
                may_be_told = is_in_memory and not apart.isdisjoint((source, target))
                if mover.sessions != sessions[mover] and not may_be_told:
                    yield "move", f"{mover.name} lost its session on the way from {source} to {target}"
                elif not mover.is_ready:
                    yield "move", f"{mover.name} cannot move from {source} to {target}"
                elif self._number not in mover.letters:
                    yield "move", f"{mover.name} lost its letter on the way from {source} to {target}"
            if lost := jobs.difference(*(mover.letters for mover in self._clients.movers[1])):
                yield "move", f"no member of the group got the jobs {sorted(lost)}"

        self._wait(MOVE_S, unfinished)

    def _plan(self, movers: list[Mover]) -> Iterator[tuple[Mover, str, str]]:
        """Yield (mover, source, target) for each member as a source. A mover begins where it is, if it can."""
        for source in self._members:
            targets = [name for name in self._members if name != source and self._lasting.reaches(source, name)]
            if targets:  # a leader may have only control links
                yield movers[self._world.names.index(source)], source, self._world.chance.choice(targets)

    @staticmethod
    def _not_arrived(movers: Iterable[Mover]) -> Iterator[tuple[str, str]]:
        return (("move", f"{mover.name} cannot log in at {mover.node}") for mover in movers if not mover.is_ready)

    # ---- the status

    def _check_status(self) -> None:
        world, reports = self._world, []
        self._wait(0.0, lambda: diagnosis.check_strangers(world, self.strangers, self._leader.name))
        host = world.hosts[world.chance.choice(self._members)]
        host.process.enter(host.node.monitor._cluster_status.ask, reports.append)
        self._wait(ANSWER_S, lambda: [("status", f"{host.name} gives no status")] * (not reports))
        self._wait(0.0, lambda: diagnosis.check(world, self._lasting, self._members, host.name, reports[0]))
