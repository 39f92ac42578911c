"""Check G7: an acknowledged change vanishes only in a schedule that one of its lettered exceptions describes.

The oracle sees the faults, the clients' answers and each node's readiness. It knows nothing about foundings.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.simulation.durability.cluster import DISK, MEMORY, MIXED, SYNCED, Cluster
from tests.simulation.nodes.world import Host

LOOK_S = 0.25
UNSYNCED_S = 2.0  # G7b
UNDONE_S = 6.0  # G7a
STOPS_COUNT_S = 50.0  # G7a: 55 s, less the time to start a node
UNREACHABLE_S = 58.0  # G7e: a minute, on a fast clock and counted from the last heartbeat
SETTLED_S = 10.0  # after a partition, a pause or slow links, the voters have caught up in this time


@dataclass
class Change:
    """An acknowledged event, or the acknowledged deletion of its retained copy."""

    key: int
    is_deletion: bool
    time: float
    holders: dict[str, float] = field(default_factory=dict)  # machine that has it -> since when
    witnesses: set[Host] = field(default_factory=set)  # the processes that were ready at its acknowledgement
    exception: str = ""
    is_guarded: bool = True  # a survivor had it whenever a majority was down, so no exception applies


class Oracle:
    def __init__(self, cluster: Cluster) -> None:
        self.changes: list[Change] = []
        self._cluster = cluster
        self._crashed: set[str] = set()  # the voters that have not been ready since their crash (G7c)
        self._ready_at: dict[str, float] = {}  # machine -> when it was last ready
        self._stops: dict[str, set[Host]] = {}  # cleanly stopped voter -> the processes that saw it leave
        self._has_stops = False
        self._disturbed_at = -SETTLED_S
        self._look()

    def on_acknowledged(self, key: int, *, is_deletion: bool = False) -> None:
        cluster = self._cluster
        ready = list(filter(cluster.is_ready, cluster.hosts))
        witnesses = {cluster.hosts[name] for name in ready}
        self.changes.append(Change(key, is_deletion, cluster.time, dict.fromkeys(ready, cluster.time), witnesses))

    def on_clean_stop(self, name: str) -> None:
        cluster = self._cluster
        ready = set(filter(cluster.is_ready, cluster.hosts))
        self._has_stops = True
        if name in ready and self._is_majority(ready) and self._is_calm:
            self._stops[name] = {cluster.hosts[each] for each in ready}
        self.on_crash(name)

    def on_crash(self, name: str) -> None:
        cluster = self._cluster
        self._crashed.add(name)
        for change in self.changes:
            is_synced = name in cluster.disks and cluster.time - change.holders.get(name, cluster.time) > UNSYNCED_S
            if not is_synced:
                change.holders.pop(name, None)
            if self._is_majority(self._crashed):
                change.exception = change.exception or self._after_crash_of_majority(change)

    def _after_crash_of_majority(self, change: Change) -> str:
        storage = self._cluster.storage
        age_s = min(self._ready_at.get(name, 0) for name in self._crashed) - change.time
        if storage == MIXED:
            return "G7a"
        if storage == MEMORY:
            is_recent = self._cluster.time - change.time < UNDONE_S
            event = next(each for each in self.changes if each.key == change.key)
            may_be_of_unseen_cluster = (
                self._has_stops and not event.is_guarded and not change.witnesses & event.witnesses
            )
            return "G7a" if is_recent or not change.is_deletion or may_be_of_unseen_cluster else ""
        return "G7b" if age_s < UNSYNCED_S and (storage == DISK or change.is_deletion) else ""

    def _look(self) -> None:
        cluster = self._cluster
        self._watch_survivors()
        for name in filter(cluster.is_ready, cluster.hosts):
            self._crashed.discard(name)
            self._ready_at[name] = cluster.time
            for change in self.changes:
                change.holders.setdefault(name, cluster.time)
        reachable = {name for name, host in cluster.hosts.items() if host.running} - cluster.cut_off
        has_waited = any(cluster.time - self._ready_at.get(name, 0) > UNREACHABLE_S for name in reachable)
        if has_waited and self._is_majority(reachable) and not self._is_majority(reachable - self._crashed):
            for change in self.changes:
                is_on_disks = cluster.storage == SYNCED and not change.is_deletion
                if reachable.isdisjoint(change.holders) and not is_on_disks:
                    change.exception = change.exception or "G7e"
                    change.is_guarded = False
        cluster.timeline.after(LOOK_S, self._look)

    @property
    def _is_calm(self) -> bool:
        return self._cluster.time - self._disturbed_at > SETTLED_S

    def _watch_survivors(self) -> None:
        """Allow G7a and G7b only for the changes that no survivor is sure to contribute."""
        cluster = self._cluster
        if cluster.cut_off or cluster.is_slow or any(host.process.stopped for host in cluster.hosts.values()):
            self._disturbed_at = cluster.time
            self._stops.clear()
        if cluster.time - max(self._ready_at.values(), default=cluster.time) > STOPS_COUNT_S:
            self._stops.clear()
        if self._is_majority(self._crashed):
            survivors = set(filter(self._is_trusted, cluster.running))
            for change in self.changes:
                if survivors.isdisjoint(change.witnesses):
                    change.is_guarded = False
        has_returned = any(cluster.hosts[name].running for name in self._crashed)
        if has_returned and any(map(cluster.is_ready, cluster.hosts)):
            self._stops.clear()  # that voter may regain its vote

    def _is_trusted(self, survivor: Host) -> bool:
        """Return True if a new cluster must have the data of this running process."""
        cluster = self._cluster
        if not self._is_calm or cluster.storage == MIXED:
            return False
        stopped = {name for name, witnesses in self._stops.items() if survivor in witnesses}
        return cluster.storage != MEMORY or not self._is_majority(set(cluster.voters) - {survivor.name, *stopped})

    def check(self, node: str, deletions_tried: set[int]) -> None:
        """Compare the changes with what a client reads. Count the losses that have an exception."""
        cluster = self._cluster
        history, retained = cluster.read(node)
        for change in self.changes:
            if change.is_deletion:
                is_lost = change.key in retained
            else:
                is_lost = change.key not in history or change.key not in retained | deletions_tried
            if not is_lost:
                cluster.counts["kept"] += 1
            elif change.exception and not change.is_guarded:
                cluster.counts[change.exception] += 1
                self._check_reported(change)
            else:
                kind = "the deletion of event" if change.is_deletion else "event"
                cluster.violated("G7", f"{node} lacks {kind} {change.key}, acknowledged at {change.time:.1f}")

    def _check_reported(self, change: Change) -> None:
        """Check that each process that had a lost event, and still runs, reports a problem."""
        for host in self._cluster.running:
            kinds = self._cluster.problems(host.name).keys()
            if (
                host in change.witnesses
                and not change.is_deletion
                and not kinds & {"stored_data_dropped", "journal_unused"}
            ):
                self._cluster.violated("silent loss", f"{host.name} has dropped event {change.key}")

    def _is_majority(self, names: set[str]) -> bool:
        return 2 * len(names) > len(self._cluster.voters)
