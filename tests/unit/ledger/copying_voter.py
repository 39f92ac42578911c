"""A voter with a simulated disk, which has the file of one segment and lacks the others. The test plays its peers."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from tests.simulation.disks import Disk
from tests.simulation.nodes.disks import FastDirectory
from tests.simulation.nodes.timeline import Timeline
from tests.unit.state.spilled import SpillingLog
from wampha.base.metrics import Counters
from wampha.ledger.disk import segment_file
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.lineage import Lineage, Version
from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.ledger.disk.voter_files import VoterRecord
from wampha.ledger.frames import AnyFrame, SegmentPart, WantSegment
from wampha.ledger.segment_copies import SegmentCopies
from wampha.state.machine import Machine
from wampha.state.segments import decode_events
from wampha.state.tables import Tables

TICK_S = 0.05


class CopyingVoter:
    """The `CopyHost` and the clock of a `SegmentCopies`."""

    def __init__(self, payload_bytes: int = 10, missing: int = 1) -> None:
        self.log = SpillingLog()
        for number in range(1 + missing):
            self.log.add_segment("h.a", data=Random(number).randbytes(payload_bytes))
        unwritten = self.log.segments.unwritten
        self.files = {name: segment_file.encode(name, decode_events(body)) for name, body in unwritten.items()}
        self.own, *self.wanted = self.files
        for name in self.wanted:
            del unwritten[name]
        self.tables = self.log.machine.tables
        self.linked = ["b", "c"]
        self.sent: list[tuple[str, AnyFrame]] = []
        self.disk = Disk()
        self._timeline = Timeline()
        directory = FastDirectory(self.disk, self._timeline, Random(0))
        self.directory = SegmentDirectory(directory)
        self.journal = Journal(directory, Machine(Counters()), lambda: 1, VoterRecord("cluster", "a"))
        self.journal.take_loaded()
        self.journal.switch(self.tables, Version(Lineage(), 1, self.log.index), is_own=True)
        self.copies = SegmentCopies(self, self)
        self.run(2 * TICK_S)

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK_S)):
            self.journal.ticked(self.now())
            self.copies.ticked()
            self._timeline.run(TICK_S)

    def request(self) -> tuple[str, WantSegment]:
        """Remove and return the only frame that the voter has sent, with its receiver."""
        (only,) = self.sent
        self.sent.clear()
        return only

    def answer(self, content: bytes | None = None) -> tuple[str, WantSegment]:
        """Answer the voter's request from a file's content, which is the right one by default. Return that request."""
        peer, want = self.request()
        content = self.files[want.name] if content is None else content
        data = content[want.offset : want.offset + want.bytes_max]
        self.copies.on_part(peer, SegmentPart(want.name, want.offset, data, len(content)))
        return peer, want

    # ---- called by SegmentCopies

    def now(self) -> float:
        return self._timeline.time

    def call_from_thread(self, call: Callable[[], None]) -> None:
        self._timeline.after(0, call)

    def offered_tables(self) -> Tables:
        return self.tables

    def other_voters(self) -> list[str]:
        return ["b", "c"]

    def is_linked(self, peer: str) -> bool:
        return peer in self.linked

    def send(self, peer: str, frame: AnyFrame) -> None:
        self.sent.append((peer, frame))
