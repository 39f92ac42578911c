"""Report why a history cannot use its segments, and give up those that no disk has (protocol rule 666)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import groupby
from typing import Final, NamedTuple

from wampha.base.problems import Problem
from wampha.errors import ConfigError
from wampha.names.timestamps import iso
from wampha.names.workers import nodes_in
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.storage_settings.store_settings import Section
from wampha.state.commands import SEGMENTS_SINCE, DropSegments, Outcome, oldest_release
from wampha.state.segments import HistoryName, Segment
from wampha.state.tables import Tables

_LOST: Final = (
    "cannot read {events} events of {subject}, from {first} to {last}, because {files} file(s) in `segments` of "
    "node.data_dir are missing or damaged{elsewhere}. The first is {name}. A reader that needs them gets an error. "
    "{remedy}, or give these events up with `wampha accept-loss --segments`"
)


class LostRange(NamedTuple):
    """Consecutive segments that neither this node nor a linked voter can read."""

    history: HistoryName
    rows: list[Segment]

    @property
    def events(self) -> int:
        return sum(row.count for row in self.rows)


class SegmentProblems(Part):
    def __init__(self, ports: Ports) -> None:
        self._ports: Final = ports
        self._ledger: Final = ports.ledger
        self._obstacle: str | None = None  # why no history can use the disks now

    def ticked(self) -> None:
        tables = self._ledger.tables
        self._obstacle = _obstacle_in(tables) if tables.nodes and tables.readable() < SEGMENTS_SINCE else None

    def check_reload(self, sections: Iterable[Section]) -> None:
        """Raise ConfigError if these settings add `disk_bytes_max` too early. Any thread may call this."""
        obstacle = self._obstacle
        if obstacle and not self._ports.stores.has_disk_limits and any(each.disk_limits for each in sections):
            raise ConfigError([f"cannot use disk_bytes_max, because {obstacle}"])

    def problems(self) -> Iterator[Problem]:
        if self._ports.stores.has_disk_limits and (obstacle := self._obstacle):
            message = f"ignores disk_bytes_max, so histories drop events at limit and bytes_max, because {obstacle}"
            yield Problem("history_settings_unused", message, "disk_bytes_max")
        for (realm, match, topic), ranges in groupby(self.lost_ranges(), lambda each: each.history):
            subject = f"the history {match} {topic} of {self._ports.stores.public_name(realm)}"
            rows = [row for each in ranges for row in each.rows]
            yield Problem("segments_lost", self._describe(subject, rows), subject)

    def _describe(self, subject: str, rows: list[Segment]) -> str:
        has_peers = len(nodes_in(self._ledger.voters)) > 1
        return _LOST.format(
            events=sum(row.count for row in rows),
            subject=subject,
            first=iso(rows[0].first_ms),
            last=iso(rows[-1].last_ms),
            files=len(rows),
            elsewhere=", and no running voter has them" if has_peers else "",
            name=rows[0].name.hex(),
            remedy="Start each absent voter, put the files back" if has_peers else "Put the files back",
        )

    def lost_ranges(self) -> Iterator[LostRange]:
        kept = self._ledger.tables.kept
        journal = self._ledger.journal
        if not kept.has_segments or journal is None or not (lost := journal.lost_segments):
            return
        for name, segments in kept.all_segments().items():
            for is_lost, rows in groupby(segments.rows, lambda row: row.name in lost):
                if is_lost:
                    yield LostRange(name, list(rows))

    def give_up(self, ranges: list[LostRange], done: Callable[[bool], None]) -> None:
        """Drop these segments on all nodes. `done` gets False if one of the commands had no effect."""
        outcomes: list[bool] = []

        def on_outcome(lost: LostRange, outcome: Outcome) -> None:
            outcomes.append(outcome is Outcome.OK)
            if outcome is Outcome.OK:
                self._record(lost)
            if len(outcomes) == len(ranges):
                done(all(outcomes))

        for lost in ranges:
            drop = DropSegments(self._ledger.incarnation, *lost.history, lost.rows[0].name, lost.rows[-1].name)
            self._ledger.propose(drop, partial(on_outcome, lost))

    def _record(self, lost: LostRange) -> None:
        realm, match, topic = lost.history
        times = {"first": iso(lost.rows[0].first_ms), "last": iso(lost.rows[-1].last_ms)}
        fields = {"realm": realm, "store": f"history {match} {topic}", "count": lost.events, **times}
        self._ports.audit.record("segments_given_up", fields)


def _obstacle_in(tables: Tables) -> str:
    reads = {each.name: node.reads for each, node in tables.nodes.items()} | tables.older_voters
    older = nodes_in(name for name, version in reads.items() if version < SEGMENTS_SINCE)
    return f"a release before {oldest_release(SEGMENTS_SINCE)} runs on {', '.join(older)}; finish the upgrade first"
