"""Check invariants 1-8 of the cluster protocol (section 4). Violations are recorded, not raised."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from wampha.ledger.timing import RHO, Timing
from wampha.routing.proposals.reconciler import REGISTRATIONS, ROUTES, RowKey
from wampha.state.commands import (
    AddRegistration,
    AddRoute,
    Incarnation,
    Outcome,
    RemoveRegistration,
    RemoveRoute,
    UnreadableError,
    Up,
    decode,
)

if TYPE_CHECKING:
    from tests.simulation.world import Host, Want, World

TIMING: Final = Timing.of()
LEASE_S: Final = TIMING.lease_s / (1 - RHO) + 1e-3  # the longest that a lease lasts, on any clock
LEADER_LEASE_S: Final = TIMING.leader_lease_s / (1 - RHO) + 1e-3
VIOLATIONS_MAX: Final = 50
ROWS: Final = (AddRoute, RemoveRoute, AddRegistration, RemoveRegistration)


class Knowledge:
    """The latest time at which each voter was in this node's cluster, as far as any chain of messages can show.

    A serving node must have heard of a majority within the longest lease (invariant 8). Recovering voters pass on what
    they know, but don't count themselves (rule 41).
    """

    def __init__(self) -> None:
        self._cluster: int | None = None
        self._at: dict[str, float] = {}  # voter -> time

    def told(self, host: Host) -> tuple[int | None, dict[str, float]]:
        self._refresh(host)
        return self._cluster, dict(self._at)

    def learned(self, host: Host, knowledge: tuple[int | None, dict[str, float]]) -> None:
        self._refresh(host)
        cluster, at = knowledge
        if cluster is not None and cluster == self._cluster:
            for voter, time in at.items():
                if time > self._at.get(voter, 0.0):
                    self._at[voter] = time

    def quorum_at(self, host: Host) -> float:
        """Return the latest time at which a majority is known to have been in the cluster."""
        self._refresh(host)
        lists = host.world.voter_lists.get(host.cluster or 0, [host.world.voters])
        return max(sorted(self._at.get(voter, 0.0) for voter in each)[(len(each) - 1) // 2] for each in lists)

    def _refresh(self, host: Host) -> None:
        cluster = host.cluster
        if cluster != self._cluster:
            self._cluster, self._at = cluster, {}
        if host.remembers:
            self._at[host.name] = host.world.clock.time


@dataclass
class Acknowledged:
    """A row whose SUBSCRIBED or REGISTERED was sent."""

    want: Want
    cluster: int
    index: int


class Invariants:
    """Checks the invariants at every applied entry, claim, acknowledgement, publication and tick."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.violations: list[str] = []
        self._log: dict[tuple[int, int], bytes] = {}  # (cluster, index) -> command
        self._leaders: dict[tuple[int, int], str] = {}  # (cluster, term) -> name
        self._claims: dict[int, int] = {}  # cluster -> highest claim
        self._ends: dict[int, int] = {}  # cluster -> the last index that anybody applied
        self._numbers: dict[tuple[int, Incarnation], int] = {}  # (cluster, owner) -> highest number that took effect
        self._applied: dict[tuple[str, int, int], int] = {}  # (name, life, cluster) -> applied index
        self._clusters: list[int] = []  # oldest first
        self._ended: set[int] = set()  # clusters that a later, serving cluster has replaced
        self._rows: dict[RowKey, dict[Incarnation, Acknowledged]] = {}  # key -> owner -> row
        self.buried: set[Incarnation] = set()  # incarnations whose death some node has applied

    def violated(self, sentence: str) -> None:
        if len(self.violations) < VIOLATIONS_MAX:
            self.violations.append(f"{self._world.clock.time:.4f} {sentence}")

    def commands(self) -> list[bytes]:
        return [self._log[place] for place in sorted(self._log)]

    # ---- the log: 1, 6

    def check_applied(self, host: Host, last: int, index: int, data: bytes) -> None:
        """Invariant 1."""
        cluster = host.cluster
        assert cluster is not None
        if index <= last:
            self.violated(f"{host.name}: applied index fell from {last} to {index}")
        if self._log.setdefault((cluster, index), data) != data:
            self.violated(f"{host.name}: another command at {index}")

    def check_outcome(self, host: Host, index: int, data: bytes, outcome: Outcome) -> None:
        """Check invariant 6 on the first node that applies this index."""
        try:
            command = decode(data)
        except UnreadableError:
            return
        assert host.cluster is not None
        first = index > self._ends.get(host.cluster, 0)
        self._ends[host.cluster] = max(index, self._ends.get(host.cluster, 0))
        if outcome is not Outcome.OK or not first:
            return
        if isinstance(command, Up) and command.owner in self.buried:
            self.violated(f"{command.owner} came up at {index} after it was dead")
        if not isinstance(command, ROWS):
            return
        key = host.cluster, command.owner
        number = self._numbers.get(key, 0)
        if command.number <= number:
            self.violated(f"{command} took effect at {index} after number {number} had")
        self._numbers[key] = max(number, command.number)

    def remove_node(self, incarnations: Iterable[Incarnation]) -> None:
        """Record dead incarnations, which must never serve again (invariant 3)."""
        gone = set(incarnations) - self.buried
        if gone:
            self.buried |= gone
            self.look()

    # ---- serving: 1, 2, 3, 7, 8

    def check_claim(self, host: Host) -> None:
        """Invariant 2 at the moment when a claim is made or heard."""
        assert host.cluster is not None
        self._claims[host.cluster] = max(self._claims.get(host.cluster, 0), host.ledger.safe)
        self.look()

    def look(self) -> None:
        """Check all live nodes, and that only one cluster serves at a time (rule 54)."""
        served = set()
        for host in self._world.alive:
            if host.counters["invariants_violated"]:
                self.violated(f"{host.name} found itself that an invariant does not hold, and began anew")
            cluster = host.cluster
            if host.stopped or cluster is None:
                continue
            engine = host.engine
            applied, leads = engine.applied, engine.is_leader
            self._check_member(host, cluster, applied, leads)
            if host.ledger.serving():
                served.add(cluster)
                self._check_lease(host, cluster, applied, leads)
        if len(served) > 1:
            self.violated(f"{len(served)} clusters are served at once")
        for cluster in served:
            self._ended.update(self._clusters[: self._clusters.index(cluster)])

    def _check_member(self, host: Host, cluster: int, applied: int, leads: bool) -> None:
        if cluster not in self._clusters:
            self._check_founded(cluster)
            self._clusters.append(cluster)
        if leads:
            term = host.engine.term
            name = self._leaders.setdefault((cluster, term), host.name)
            if name != host.name:
                self.violated(f"two leaders in term {term}: {name}, {host.name}")
        key = host.name, host.ledger.life, cluster
        before = self._applied.get(key, 0)
        if applied < before:
            self.violated(f"{host.name}: applied index fell from {before} to {applied}")
        self._applied[key] = applied

    def _check_founded(self, cluster: int) -> None:
        """Check that no earlier cluster still has a majority of members or pledged voters (invariant 7)."""
        for former in self._clusters:
            bound = [host for host in self._world.alive if host.is_bound_to(former)]
            if any(could_decide(host, bound) for host in bound):
                self.violated(
                    f"a cluster was founded while {[host.name for host in bound]} could decide in its predecessor"
                )

    def _check_lease(self, host: Host, cluster: int | None, applied: int, leads: bool) -> None:
        """Check invariants 2, 3 and 8 for a node that serves at this instant."""
        ledger, now = host.ledger, self._world.clock.time
        claim = self._claims.get(cluster or 0, 0)
        if applied < claim:
            self.violated(f"{host.name} serves, has applied {applied}, but {claim} was claimed")
        if ledger.incarnation in self.buried:
            self.violated(f"{host.name} serves as a dead incarnation")
        if cluster in self._ended:
            self.violated(f"{host.name} serves in a cluster that was superseded")
        silent = now - host.knowledge.quorum_at(host)
        if silent > (LEADER_LEASE_S if leads else LEASE_S):
            role = "leader" if leads else "follower"
            self.violated(f"{host.name} serves as a {role} {silent:.3f} s after a majority was last heard of")

    def check_host(self, host: Host) -> None:
        """Check that the node may route a PUBLISH or CALL now, and that its tables have every acknowledged row."""
        if not host.ledger.serving():
            return
        self.look()
        self._check_lease(host, host.cluster, host.engine.applied, host.leads)
        for row in self._all_rows():
            self._check_row(host, row)

    # ---- rows: 4, 5

    def acknowledged(self, want: Want) -> None:
        host, key = want.host, want.key
        if want.incarnation != host.ledger.incarnation or not host.ledger.serving():
            self.violated(f"{host.name} acknowledged {key.uri} without a lease")
            return
        index = _index_of(host, want)
        if index is None:
            self.violated(f"{host.name} acknowledged {key.uri}, which is not in its table")
            return
        assert host.cluster is not None
        rows = self._rows.setdefault(key, {})
        others = [row for row in rows.values() if self._is_live(row)]
        if key.table == REGISTRATIONS and others:
            self.violated(f"{key.uri} has two owners: {others[0].want.host.name}, {host.name}")
        rows[want.incarnation] = Acknowledged(want, host.cluster, index)
        self.check_rows(key)

    def forget(self, want: Want) -> None:
        """Stop checking a row, because it was withdrawn or its node was fenced."""
        self._rows.get(want.key, {}).pop(want.incarnation, None)

    def check_rows(self, key: RowKey | None = None) -> None:
        """Check that every serving node has all acknowledged rows in its tables (invariants 4, 5)."""
        rows = self._all_rows() if key is None else list(self._rows.get(key, {}).values())
        for host in self._world.alive:
            if not host.stopped and host.ledger.serving():
                for row in rows:
                    self._check_row(host, row)

    def _all_rows(self) -> list[Acknowledged]:
        return [row for rows in self._rows.values() for row in rows.values()]

    def _check_row(self, host: Host, row: Acknowledged) -> None:
        if self._is_live(row) and row.cluster == host.cluster and _index_of(host, row.want) != row.index:
            want = row.want
            self.violated(f"{host.name} serves without the acknowledged {want.key.uri} of {want.host.name}")

    def _is_live(self, row: Acknowledged) -> bool:
        want = row.want
        return want.host.alive and want.incarnation not in self.buried and row.cluster not in self._ended


def could_decide(host: Host, others: Iterable[Host]) -> bool:
    """Return True if `others` include a majority of the host's voters that would not make it adopt a newer list."""
    own = host.voter_list
    agreeing = {
        each.name for each in others if (each.voter_list.term, each.voter_list.number) <= (own.term, own.number)
    }
    return 2 * len(agreeing.intersection(own.names())) > len(own.voters)


def _index_of(host: Host, want: Want) -> Any:
    """Return the log index of the row in this node's tables, or None."""
    key, tables = want.key, host.ledger.tables
    if key.table == ROUTES:
        route = tables.route(key.realm, key.match, key.uri)
        return route.id + route.owners[want.incarnation] if route and want.incarnation in route.owners else None
    row = tables.registration(key.realm, key.match, key.uri)
    callee = row.callee(want.incarnation, want.session) if row else None
    return callee.index if callee else None
