"""Run the schedules of `simulation/lost_disks/` on histories whose events lie in segments."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final
from unittest.mock import patch

from tests.simulation.lost_disks.run import Schedule
from tests.simulation.segments.cluster import ROOMY, UNAVAILABLE, RefusedError, SegmentCluster, Session
from tests.support.wampclient import CALL, PUBLISHED
from wampha.ledger import segment_copies
from wampha.ledger.disk import rewrite_schedule
from wampha.ledger.disk.segment_directory import path_of
from wampha.ledger.disk.segment_files import CHECK_S

_KEPT: Final = "kept."  # this history drops nothing
_RING: Final = "ring."  # this one drops its oldest segments
_RING_BYTES: Final = 2000
_RING_EVENTS_MIN: Final = 8  # fit into `_RING_BYTES`, beside one segment
_SETTLE_S: Final = 45.0  # longer than the pause between two requests for a file


def run_segments(seed: int) -> SegmentCluster:
    """Run a seed, and return its closed cluster with the violations."""
    draw = random.Random(f"segments {seed}")
    histories = [
        {"uri": f"{_KEPT}*", "limit": draw.choice((1, 5)), "ordered": draw.random() < 0.7, "disk_bytes_max": ROOMY},
        {"uri": f"{_RING}*", "limit": 2, "disk_bytes_max": _RING_BYTES},
    ]
    voters = draw.choice((1, 3, 3, 3, 3, 5))
    sizes = {"segment_events": draw.choice((2, 3, 7)), "has_short_log": draw.random() < 0.7}
    with (
        SegmentCluster(histories, seed=seed, voters=voters, **sizes) as cluster,
        patch.object(rewrite_schedule, "REWRITE_BYTES", draw.choice((0, rewrite_schedule.REWRITE_BYTES))),
        patch.object(segment_copies, "UNWRITTEN_BYTES_MAX", draw.choice((0, segment_copies.UNWRITTEN_BYTES_MAX))),
    ):
        clients = Clients(cluster, draw)
        try:
            if voters == 1:
                _crash_standalone(cluster, clients, draw)
            else:
                schedule = SegmentSchedule(cluster, draw, clients)
                schedule.has_long_absence = draw.random() < 0.15  # those take most of the time
                schedule.run()
        except AssertionError as error:
            if not cluster.violations:
                cluster.violated("segments", f"{type(error).__name__}: {error}")
    return cluster


def _crash_standalone(cluster: SegmentCluster, clients: Clients, draw: random.Random) -> None:
    """Kill the node while it writes, perhaps after its disk has filled or hung."""
    (name,) = cluster.voters
    disk = cluster.disks[name]
    for _ in range(10):
        clients.publish(name)
        fault = draw.choice(("full", "hanging", "", ""))
        cluster.note(f"the disk is {fault or 'healthy'}")
        disk.full = fault == "full"
        disk.hanging = fault == "hanging"
        clients.publish(name, draw.uniform(0, 0.2))
        if draw.random() < 0.7:
            cluster.switch_off(name, power=draw.random() < 0.7)
            cluster.switch_on(name)
        else:
            cluster.mend_disk(name)
            cluster.run(12)  # the next attempt to write
        clients.collect()
        cluster.until_ready([name])
    clients.check(name)


class SegmentSchedule(Schedule):
    """A further way to lose a disk damages only its segments."""

    _cluster: SegmentCluster

    def _ways_to_damage(self) -> dict[str, Any]:
        return super()._ways_to_damage() | {"damaged segments": self._damage_segments}

    def _damage_segments(self, name: str) -> None:
        cluster = self._cluster
        names = [row.name for row in cluster.rows(name) if path_of(row.name) in cluster.disks[name].files]
        for segment in self._draw.sample(names, min(len(names), self._draw.choice((1, 3, 100)))):
            cluster.damage_segment(name, segment)

    def _is_repaired(self, name: str) -> bool:
        """A voter notices a damaged file only when it reads that."""
        return name in self._cluster.voters and super()._is_repaired(name) and self._cluster.has_whole_files(name)


class Clients:
    """Publishers of unique values, which also read and delete. They have the methods of `lost_disks.Clients`."""

    def __init__(self, cluster: SegmentCluster, draw: random.Random) -> None:
        self._bursts: Final[list[list[str]]] = []  # the values of each publisher, in its order
        self._pending: Final[dict[Session, dict[int, str]]] = {}  # publisher -> request id -> value
        self._acknowledged: Final[dict[str, int]] = {}  # value -> publication id
        self._doomed: Final[set[str]] = set()  # a client has asked to erase these values
        self._cluster: Final = cluster
        self._draw: Final = draw
        self._numbers: Final = count()

    def publish(self, node: str, wait_s: float = 2.0) -> None:
        """Send some events, and wait up to `wait_s` for the answers. `collect` also counts later ones."""
        draw = self._draw
        session = Session(self._cluster, node)
        if not session.is_open:
            return
        if draw.random() < 0.2:
            self._read_despite_faults(session)
        if draw.random() < 0.3:
            self._start_erasing(session)
        prefixes = draw.choices((_KEPT, _RING), (2, 1), k=draw.randint(3, 24))
        numbered = zip(prefixes, self._numbers, strict=False)
        values = [f"{prefix}t{number % 3}.v{number:04}" for prefix, number in numbered]
        self._bursts.append(values)
        requests = {session.start_publishing(_topic_of(value), value): value for value in values}
        self._pending[session] = requests
        self._cluster.run(wait_s, lambda: all(map(session.answer, requests)))
        if wait_s > 1:
            self._cluster.run(draw.uniform(0, 0.3))  # the next faults hit the new segments

    def _start_erasing(self, session: Session) -> None:
        if values := [value for value in self._acknowledged if value.startswith(_KEPT)]:
            value = self._draw.choice(values)
            self._doomed.add(value)
            self._cluster.note(f"erasing {value}")
            self._send_erasure(session, value)

    def _send_erasure(self, session: Session, value: str) -> int:
        options = {"publication": self._acknowledged[value]}
        return session.send(CALL, {}, "wampha.history.delete", [_topic_of(value), options])

    def _repeat_erasures(self, node: str) -> None:
        """A crash may have undone an erasure on only some voters (rule 662)."""
        session = Session(self._cluster, node)
        for value in sorted(self._doomed):
            session.wait(self._send_erasure(session, value))
        session.close()

    def _read_despite_faults(self, session: Session) -> None:
        """A query may fail now, but it may not skip an event."""
        try:
            self._check_kept(session.values(_KEPT), "a reader during the faults")
        except RefusedError as error:
            assert error.args[0] in (UNAVAILABLE, "wamp.error.canceled"), error  # the latter if the session ends
            self._cluster.counts["failed readings"] += 1

    def collect(self) -> None:
        """Note the acknowledgements, and close the publishers' connections."""
        for session, requests in self._pending.items():
            for request, value in requests.items():
                answer = session.answer(request)
                if answer is not None and answer[0] == PUBLISHED:
                    self._acknowledged[value] = answer[2]
            session.close()
        self._pending.clear()

    # ---- the checks after the faults

    def check(self, node: str) -> None:
        """Read everything through each node, erase a topic while a voter is away, and look at the files."""
        cluster = self._cluster
        self.collect()
        cluster.until_serving([*cluster.voters, *cluster.observers], 60)
        self._repeat_erasures(node)
        cluster.run(1)
        kept = self._read_everywhere()
        self._check_kept(kept, "each node")
        assert self._doomed.isdisjoint(kept), f"erased events have returned: {sorted(self._doomed.intersection(kept))}"
        self._erase_topic(node, f"{_KEPT}t0")
        remaining = [value for value in kept if _topic_of(value) != f"{_KEPT}t0"]
        gone = {*self._doomed, *kept}.difference(remaining)
        for name in cluster.voters:
            cluster.delete_kept_journals(name)
        self._settle(self._has_erased, _SETTLE_S)
        self._settle(self._has_noticed_deleted_journals, _SETTLE_S)
        for name in cluster.voters:
            assert self._has_erased(name), f"{name} has not finished the erasure: {cluster.describe(name)}"
            files = {value: found for value in sorted(gone) if (found := cluster.files_with(name, value))}
            assert not files, f"{name} reports the erasure, but has {files}"
        assert self._read_everywhere() == remaining, "the erasure has deleted other events"
        check_s = CHECK_S * len(cluster.rows(node))  # only the daily check may notice a damaged file
        self._settle(cluster.has_exact_files, _SETTLE_S + check_s)
        for name in cluster.voters:
            assert cluster.has_exact_files(name), f"the files of {name} differ from its segments"
        cluster.counts.update(events=len(self._acknowledged), segments=len(cluster.rows(node)), erased=len(gone))

    def _settle(self, holds: Callable[[str], bool], within_s: float) -> None:
        """Run until a condition holds for each voter, or the time is over."""
        for _ in range(int(within_s)):
            self._cluster.run(1)
            if all(map(holds, self._cluster.voters)):
                return

    def _read_everywhere(self) -> list[str]:
        """Return the values of the history that drops nothing. All nodes must agree on both histories."""
        readings = {}
        for name in (*self._cluster.voters, *self._cluster.observers):
            session = Session(self._cluster, name)
            readings[name] = (session.values(_KEPT), session.values(_RING))
            session.close()
        kept, ring = readings[self._cluster.voters[0]]
        assert all(each == (kept, ring) for each in readings.values()), f"the nodes differ: {readings}"
        self._check_order(ring, "the ring")
        newest = sorted((value for value in self._acknowledged if value.startswith(_RING)), key=_number_of)
        assert len(ring) >= min(len(newest), _RING_EVENTS_MIN), f"the ring has only {ring}"
        for burst in self._bursts:
            owed = [value for value in burst if value in newest]
            found = [value for value in owed if value in ring]
            assert found == owed[len(owed) - len(found) :], f"the ring has a hole: {found} of {owed}"
        return kept

    def _check_kept(self, values: Sequence[str], reader: str) -> None:
        owed = {value for value in self._acknowledged if value.startswith(_KEPT)} - self._doomed
        assert owed.issubset(values), f"{reader} lacks the acknowledged {sorted(owed.difference(values))}"
        self._check_order(values, reader)

    def _check_order(self, values: Sequence[str], reader: str) -> None:
        assert len(set(values)) == len(values), f"{reader} has an event twice: {values}"
        for burst in self._bursts:
            found = [value for value in values if value in burst]
            assert found == [value for value in burst if value in found], f"{reader} has another order: {found}"

    def _erase_topic(self, node: str, topic: str) -> None:
        cluster = self._cluster
        away = [name for name in cluster.voters if name != node][:1]
        for name in away:
            cluster.switch_off(name)
            cluster.run(3)
        for _ in range(10):
            cluster.until_serving([node])
            with suppress(RefusedError):
                Session(cluster, node).call("wampha.history.clear", topic)
                break
        cluster.run(self._draw.choice((0, 3)))
        for name in away:
            cluster.switch_on(name)
        cluster.until_ready(cluster.voters)

    def _has_noticed_deleted_journals(self, name: str) -> bool:
        """Until then, a voter keeps the files that only those journals listed (rule 663)."""
        kept = self._cluster.hosts[name].node.ledger.journal.status()["kept"]
        return not kept

    def _has_erased(self, name: str) -> bool:
        ledger = self._cluster.hosts[name].node.ledger
        return ledger.journal.status()["erased"] == ledger.tables.kept.erased


def _topic_of(value: str) -> str:
    return value.rpartition(".")[0]


def _number_of(value: str) -> str:
    return value.rpartition(".")[2]
