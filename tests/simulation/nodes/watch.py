"""Check the inside of simulated nodes: protocol invariants (section 4), tables, limits and leaked resources."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from tests.checkers import history as h
from tests.checkers.kept import StoredEvent
from tests.support.transports import waiting_bytes
from wampha.base.metrics import Counters
from wampha.messages.payload import Payload
from wampha.messages.values import Family
from wampha.routing.rules.slow_policy import EVENT_RESERVE_QUEUES
from wampha.routing.storage.retention import payload_of
from wampha.state.changes import EventsStored, NodeGone
from wampha.state.commands import EventToStore, Incarnation, Outcome, StoreBatch, decode
from wampha.state.machine import Machine
from wampha.state.tables import Tables

if TYPE_CHECKING:
    from tests.simulation.nodes.world import Host, World

DIGEST_EVERY = 16  # entries
BOUNDS_EVERY = 10  # looks
STANDALONE = {"cluster": None, "term": 0}  # the status of a standalone node lacks these keys
TRANSPORT_BYTES_MAX = 2 * 1024 * 1024  # Twisted's 64 KiB, one piece of a link's queue, and one turn's writes


class WatchedMachine(Machine):
    """A state machine that compares each applied entry with what other nodes applied at that index."""

    def __init__(self, counters: Counters, watch: Watch, host: Host) -> None:
        super().__init__(counters)
        self._watch, self._host = watch, host
        self._cluster: int | None = None
        self._last = 0

    def apply(self, index: int, data: bytes) -> Outcome:
        if self._cluster is None:
            self._cluster = self._host.node.ledger.status()["cluster"]
        watch, host, place = self._watch, self._host, (self._cluster, index)
        watch.check_entry(host, place, self._last, data)
        self._last = index
        known = len(self._apply_context.changes)
        outcome = super().apply(index, data)
        for change in self._apply_context.changes[known:]:
            if isinstance(change, NodeGone):
                watch.check_end(host, place, change.incarnation)
            elif isinstance(change, EventsStored):
                watch.on_stored(self._cluster, change)
        watch.on_applied(self._cluster, index, data, self.tables)
        if index % DIGEST_EVERY == 0:
            watch.check_digest(host, place, self.digest())
        return outcome

    def install(self, tables: Tables) -> None:
        self._watch.before_snapshot[self._host.name] = self._last
        super().install(tables)


class Watch:
    """Checks all nodes. It records violations instead of raising them, because a node would catch the exception."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.log: dict[tuple[int | None, int], bytes] = {}  # (cluster, index) -> command
        self._digests: dict[tuple[int | None, int], bytes] = {}
        self._ends: dict[tuple[int | None, Incarnation], int] = {}  # incarnation -> index of its end
        self._ended_here: dict[tuple[int, Incarnation], int] = {}
        self.buried: dict[Incarnation, None] = {}
        self._leaders: dict[tuple[int, int], str] = {}  # (cluster, term) -> name
        self._claims: dict[int, int] = {}  # cluster -> highest claim
        self._status: dict[str, dict[str, Any]] = {}
        self._open_gaps: dict[tuple[str, str], list[h.Gap]] = {}
        self._breaks: dict[
            tuple[str, str], list[float]
        ] = {}  # (reporting node, peer) -> times at which data links broke
        self.down: dict[
            tuple[str, str], float
        ] = {}  # (reporting node, peer) -> time since which their data link is down
        self._looks = 0
        self._last_look = world.timeline.time
        self._served: set[int | None] = set()  # the clusters that have ever served
        self.before_snapshot: dict[str, int] = {}  # node -> the last entry that it applied before its last snapshot
        self.on_stored: Callable[[int | None, EventsStored], None] = lambda *_: None  # gets the cluster's id
        self.on_applied: Callable[[int | None, int, bytes, Tables], None] = lambda *_: None  # follows `on_stored`

    # ---- the log

    def check_entry(self, host: Host, place: tuple[int | None, int], last: int, data: bytes) -> None:
        """Invariant 1: the same command at the same index; the applied index never falls."""
        if place[1] <= last:
            self._world.violated("state", f"{host.name}: the applied index fell from {last} to {place[1]}")
        if self.log.setdefault(place, data) != data:
            self._world.violated("state", f"{host.name}: another command at {place[1]} than elsewhere")

    def check_digest(self, host: Host, place: tuple[int | None, int], digest: bytes) -> None:
        if self._digests.setdefault(place, digest) != digest:
            self._world.violated("P9", f"{host.name}: other tables at {place[1]} than elsewhere")

    def check_end(self, host: Host, place: tuple[int | None, int], incarnation: Incarnation) -> None:
        """P8: an incarnation ends once, by the same entry everywhere."""
        cluster, index = place
        if self._ends.setdefault((cluster, incarnation), index) != index:
            self._world.violated("P8", f"{host.name}: {incarnation.name} ended at {index} and at another entry")
        self.buried[incarnation] = None

    # ---- all nodes

    def leads(self, host: Host) -> bool:
        return bool(host.node.ledger.status()["leading"])

    def term(self, host: Host) -> int:
        term: int = host.node.ledger.status()["term"]
        return term

    def look(self) -> None:
        """Check invariants 1-3, and that only one cluster serves at a time (rule 54)."""
        world = self._world
        statuses = [(host, STANDALONE | host.node.ledger.status()) for host in world.hosts.values() if host.running]
        served = {status["cluster"] for _, status in statuses if status["serving"]}
        if len(served) > 1:
            world.violated("state", f"{len(served)} clusters are served at once")
        self._record_founding(served)
        for host in world.hosts.values():
            if host.stopping and host.process.alive and host.node.lifecycle.ready:
                world.violated("P7", f"{host.name} stops, and says that it is ready for clients")
        for host, status in statuses:
            self._look_at_leader(host, status)
        for host, status in statuses:
            if status["serving"]:
                self._look_at_lease(host, status)
            known = (status["serving"], status["leading"], status["term"])
            if self._status.get(host.name) != known:
                self._status[host.name] = known
                world.note(f"{host.name} serves: {known[0]}, leads: {known[1]}, term {known[2]}")
        self._looks += 1
        if self._looks % BOUNDS_EVERY == 0:
            self._look_at_bounds()

    def _record_founding(self, served: set[int | None]) -> None:
        if served - self._served:
            self._world.history.add(h.Founding(self._last_look))
        self._served |= served
        self._last_look = self._world.timeline.time

    def _look_at_leader(self, host: Host, status: dict[str, Any]) -> None:
        cluster = status["cluster"]
        if cluster is None:
            return
        self._claims[cluster] = max(self._claims.get(cluster, 0), status["safe"])
        if status["leading"]:
            name = self._leaders.setdefault((cluster, status["term"]), host.name)
            if name != host.name:
                self._world.violated("state", f"two leaders in term {status['term']}: {name}, {host.name}")

    def _look_at_lease(self, host: Host, status: dict[str, Any]) -> None:
        claim = self._claims.get(status["cluster"], 0)
        if status["applied"] < claim:
            self._world.violated(
                "state", f"{host.name} serves and has applied {status['applied']}, but {claim} was claimed"
            )
        if host.node.ledger.incarnation in self.buried:
            self._world.violated("P8", f"{host.name} serves as a dead incarnation")

    def _look_at_bounds(self) -> None:
        world = self._world
        for socket in world.network.sockets:
            host = world.hosts.get(socket.here)
            if host is None or socket.process is not host.process:
                continue
            self._sample(host, "bytes in a transport", socket._out_bytes, TRANSPORT_BYTES_MAX)
            outbox = getattr(socket.protocol, "outbox", None)
            if outbox is not None:
                limits = host.node.settings.limits
                bound = (1 + EVENT_RESERVE_QUEUES) * limits.client_queue_bytes_max + TRANSPORT_BYTES_MAX
                self._sample(host, "bytes that wait for a client", waiting_bytes(outbox), bound)

    def _sample(self, host: Host, what: str, value: float, bound: float) -> None:
        if value > bound:
            self._world.history.add(h.Sample(host.name, self._world.timeline.time, what, value, bound))

    # ---- links

    def born(self, host: Host) -> None:
        """Record a gap from a new process to every other node, which lasts until their link is up."""
        for name in self._world.names:
            if name != host.name:
                self.down[host.name, name] = self._world.timeline.time
                self._gap(host.name, name)

    def logged(self, event: dict[str, Any]) -> None:
        """Record the gaps that nodes announce in their log (P5), and the times at which data links go down and up."""
        process, line = self._world.timeline.current, str(event["log_format"])
        if process is None:
            return
        if line.startswith("fenced"):  # the incarnation's unsent messages are lost
            for name in self._world.names:
                if name != process.name:
                    self._gap(process.name, name)
        elif line.startswith("subscribers may have missed stored events"):
            self._skipped(process.name)
        elif line.startswith("{frames} to {name}"):
            gap = self._gap(process.name, event["name"])
            if "breaks each time" in event["why"]:  # the messages were already waiting two breaks before the last
                gap.begin = self._breaks[process.name, event["name"]][-3:][0]
        elif line.startswith("{frames} from {name}"):
            self._gap(event["name"], process.name)
        elif event.get("channel") == "data" and line.endswith("is down"):
            self.down[process.name, event["name"]] = self._world.timeline.time
            self._breaks.setdefault((process.name, event["name"]), []).append(self._world.timeline.time)
        elif event.get("channel") == "data" and line.endswith("is up"):
            self._up(process.name, event["name"])

    def _skipped(self, name: str) -> None:
        """Record a gap that excuses only the events in the entries that the node's snapshot has replaced."""
        ledger, now = self._world.hosts[name].node.ledger, self._world.timeline.time
        cluster, indexes = ledger.status()["cluster"], range(self.before_snapshot[name] + 1, ledger.applied + 1)
        commands = (decode(self.log[cluster, index]) for index in indexes if (cluster, index) in self.log)
        requests = (each for command in commands if isinstance(command, StoreBatch) for each in command.requests)
        events = [payload_of(each.event).args()[:2] for each in requests if isinstance(each, EventToStore)]
        self._world.history.add(h.Gap(name, name, now, now, events))

    def _gap(self, source: str, target: str) -> h.Gap:
        """Record a gap that starts when the link went down, and ends when it is up again."""
        now = self._world.timeline.time
        gap = h.Gap(source, target, min(self.down.get(pair, now) for pair in ((source, target), (target, source))), now)
        self._world.history.add(gap)
        if (source, target) in self.down:
            gap.end = math.inf
            self._open_gaps.setdefault((source, target), []).append(gap)
        return gap

    def _up(self, source: str, target: str) -> None:
        self.down.pop((source, target), None)
        for gap in self._open_gaps.pop((source, target), []):
            gap.end = self._world.timeline.time

    # ---- the end

    def check_equal_tables(self) -> None:
        """Check that all nodes have the same tables."""
        digests = {}
        for host in self._world.running:
            member = host.node.ledger._member
            digests.setdefault(member.machine.digest() if member else b"", []).append(host.name)
        if len(digests) != 1:
            self._world.violated("P9", f"the tables differ: {list(digests.values())}")

    def retained(self) -> list[list[StoredEvent]]:
        """Return the retained events in log order, for each cluster of the run."""
        logs: dict[int | None, list[StoredEvent]] = {}
        handled: dict[tuple[int | None, Incarnation], int] = {}
        for (cluster, _), data in sorted(self.log.items(), key=lambda entry: entry[0][1]):
            command = decode(data)
            if not isinstance(command, StoreBatch) or command.number != handled.get((cluster, command.owner), 0) + 1:
                continue
            handled[cluster, command.owner] = command.number
            for request in (each for each in command.requests if isinstance(each, EventToStore)):
                event = request.event
                args = Payload(Family(event.family), event.count, event.data).args()
                logs.setdefault(cluster, []).append(StoredEvent(event.topic, args[0], args[1]))
        return list(logs.values())

    def check_empty_tables(self) -> None:
        """Check that no route, registration, session or call is left after all clients have left."""
        for host in self._world.running:
            node, tables = host.node, host.node.ledger.tables
            rows = sum(len(routes) for routes in tables.routes.values())
            rows += sum(len(registrations) for registrations in tables.registrations.values())
            if rows or node.router.sessions() or any(node.router._rpc.calls._outgoing.values()):
                self._world.violated(
                    "left over", f"{host.name}: {rows} rows, {node.router.sessions()} sessions, or calls"
                )

    def check_realms(self) -> None:
        """Check that no node still has a templated realm."""
        for host in self._world.running:
            realms = host.node.router.realms()
            if realms != {"open": 1, "dynamic": 0}:
                self._world.violated("left over", f"{host.name}: {realms} realms")

    def check_config_check(self) -> None:
        """Check that each node knows which other nodes have a different configuration."""
        world = self._world
        for host in world.running:
            mine = world.editions.get(host.name)
            expected = {each.name for each in world.running if world.editions.get(each.name) != mine}
            differing = set(host.node.router.configuration_check.differing())
            if differing != expected:
                sentence = (
                    f"{host.name} says that {sorted(differing)} run another configuration, not {sorted(expected)}"
                )
                world.violated("P9", sentence)

    def check_nothing_left(self, host: Host) -> None:
        """Check that a stopped node has no timer, connection or port left."""
        world = self._world
        timers = [timer._call for timer in host.reactor.timers]
        # On a slow link, the kernel can still be in a handshake that the process has never seen.
        known = [socket for socket in world.network.sockets if socket.protocol or socket.connector]
        sockets = [socket for socket in known if socket.process is host.process]
        ports = [port for name, port in world.network.ports if name == host.name]
        if timers or sockets or ports or host.node.router.sessions():
            world.violated(
                "left over", f"{host.name} has stopped with timers {timers}, {len(sockets)} connections, ports {ports}"
            )
