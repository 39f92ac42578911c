"""Fuzz a segment's file, and the frames that copy it between voters."""

from __future__ import annotations

from compression import zstd
from contextlib import suppress
from io import BytesIO
from typing import Final
from zlib import crc32

import msgspec

from tests.fuzz.records import recorded, records
from tests.unit.ledger.copying_voter import TICK_S, CopyingVoter
from wampha.ledger import frames
from wampha.ledger.disk import segment_file
from wampha.ledger.disk.segment_file import UNREADABLE, SegmentFile
from wampha.ledger.frames import BadFrameError, SegmentPart, WantSegment
from wampha.state.commands import KeptEvent
from wampha.state.segments import SegmentQuery
from wampha.state.stored_event import FIRST, LAST, StoredEvent

_NAME: Final = bytes(16)
_QUERIES: Final = [
    SegmentQuery(("r", "prefix", ""), (_NAME,), FIRST, LAST, False, "exact", "a.b", 9),
    SegmentQuery(("r", "prefix", ""), (_NAME,), (1, 0), (3, 0), True, "prefix", "a.", 9),
    SegmentQuery(("r", "prefix", ""), (_NAME,), FIRST, LAST, True, "wildcard", ".c", 9, 2),
]


def _file_of(data: bytes) -> bytes:
    """After an even byte, an input is the file. Otherwise its records are the plain marks, index and blocks."""
    if not data or data[0] % 2 == 0:
        return data[1:]
    parts = records(data[1:])
    marks = next(parts, b"")
    index = zstd.compress(next(parts, b""))
    head = segment_file._HEAD.pack(segment_file._FORMAT, _NAME, len(marks), len(index))
    return b"".join((head, crc32(head + marks).to_bytes(4), marks, index, *map(zstd.compress, parts)))


def file(data: bytes) -> bool:
    """Fuzz a file. It must be unreadable, or give events that can be stored again. A search may find no others."""
    found = []
    try:
        segment = SegmentFile(_NAME, BytesIO(_file_of(data)))
        for query in _QUERIES:
            with suppress(*UNREADABLE):
                found += segment.search(query)
        segment.check()
        segment.topics()
        events = segment.events()
    except UNREADABLE:
        return False
    assert all(each in events for each in found)
    assert SegmentFile(_NAME, BytesIO(segment_file.encode(_NAME, events))).events() == events
    return True


def file_seeds() -> list[bytes]:
    topics = ("a.b", "a.c", "a.b")
    events = [
        StoredEvent(number, 0, KeptEvent(number, topic, 5, 1, False, b"", b"", 0, 1, b"[1]"))
        for number, topic in enumerate(topics, 1)
    ]
    blocks = [msgspec.msgpack.encode([each]) for each in events]
    lengths = [len(zstd.compress(block)) for block in blocks]
    places = [(row, each.order, each.order, sum(lengths[:row]), lengths[row]) for row, each in enumerate(events)]
    marks = b"".join(map(segment_file._mark, topics))
    in_parts = b"\1" + recorded([marks, msgspec.msgpack.encode((topics[:2], places)), *blocks])
    assert file(in_parts)
    return [in_parts, b"\0" + segment_file.encode(_NAME, events), b"\0" + segment_file.encode(_NAME, [])]


def copy(data: bytes) -> bool:
    """Fuzz a peer's frames for a voter that lacks a file. It may store only whole files, and send only those."""
    voter = CopyingVoter()
    for record in records(data):
        try:
            frame = frames.decode(record)
        except BadFrameError:
            continue
        if isinstance(frame, WantSegment):
            voter.copies.on_want("b", frame)
        elif isinstance(frame, SegmentPart):
            voter.copies.on_part("b", frame)
        voter.run(TICK_S)
    voter.run(2 * TICK_S)
    assert not voter.journal.failure
    assert voter.directory.names() <= voter.files.keys()
    assert all(map(voter.directory.is_whole, voter.directory.names()))
    for _, sent in voter.sent:
        assert frames.decode(frames.encode(sent)) == sent
        if isinstance(sent, SegmentPart) and sent.data:
            assert voter.files[sent.name][sent.offset :].startswith(sent.data)
    return not voter.journal.segments.missing


def copy_seeds() -> list[bytes]:
    voter = CopyingVoter()
    (name,) = voter.wanted
    content = voter.files[name]
    whole = [SegmentPart(name, 0, content, len(content))]
    halves = [SegmentPart(name, 0, content[:50], len(content)), SegmentPart(name, 50, content[50:], len(content))]
    wants = [WantSegment(voter.own, 0, 20), WantSegment(voter.own, 20, 1 << 40), WantSegment(name, 0, 20)]
    lacking = [SegmentPart(name, 0, b"", 0)] * 2
    return [recorded([frames.encode(frame) for frame in each]) for each in (whole, halves, wants, lacking)]
