"""A voter copies each part of a missing file once, and writes no journal without it (protocol rules 663, 664)."""

from __future__ import annotations

import pytest

from tests.unit.ledger.copying_voter import CopyingVoter
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.segment_directory import path_of
from wampha.ledger.frames import SegmentPart, WantSegment
from wampha.ledger.segment_copies import RETRY_S, SILENT_S
from wampha.limits import KIB


def finish(voter: CopyingVoter) -> list[WantSegment]:
    """Answer all requests at once, and return them."""
    wants = []
    while voter.sent:
        wants.append(voter.answer()[1])
    voter.run(0.5)
    return wants


def test_the_journal_waits_for_the_file() -> None:
    voter = CopyingVoter()
    voter.run(1)
    assert FILE not in voter.disk.files and not voter.journal.sync(voter.log.index)
    assert [problem.kind for problem in voter.journal.problems()] == ["segments_missing"]
    finish(voter)
    assert FILE in voter.disk.files and voter.directory.names() == voter.files.keys()
    assert not voter.sent and not list(voter.journal.problems())


@pytest.mark.limit("_PART_BYTES_MAX")
def test_parts_grow_on_a_fast_link_and_shrink_on_a_slow_one() -> None:
    voter = CopyingVoter(3000 * KIB)
    assert [voter.answer()[1].bytes_max // KIB for _ in range(9)] == [8, 8, 16, 32, 64, 128, 256, 512, 512]
    voter.run(0.4)
    voter.answer()
    voter.run(5)
    assert voter.answer()[1].bytes_max == pytest.approx(128 * KIB, rel=0.01)
    assert voter.answer()[1].bytes_max == 8 * KIB


@pytest.mark.parametrize("loses_link", [True, False])
def test_a_copy_continues_with_the_next_voter_and_ignores_the_late_answer(loses_link: bool) -> None:
    voter = CopyingVoter(40 * KIB)
    voter.answer()
    silent, want = voter.request()
    if loses_link:
        voter.linked.remove(silent)
    voter.run(0.1 if loses_link else SILENT_S + 0.1)
    peer, repeated = voter.answer()
    assert peer != silent and repeated.offset == want.offset == 8 * KIB
    voter.copies.on_part(silent, SegmentPart(want.name, want.offset, b"late", len(voter.files[want.name])))
    finish(voter)
    assert voter.journal.segments.copied_bytes == len(voter.files[want.name])
    assert voter.directory.is_whole(want.name)


def test_a_file_of_another_size_begins_again() -> None:
    voter = CopyingVoter(20 * KIB)
    voter.answer(bytes(30 * KIB))
    assert [want.offset for want in finish(voter)][:2] == [8 * KIB, 0]
    assert not voter.journal.segments.missing


def test_a_damaged_copy_is_not_stored() -> None:
    voter = CopyingVoter()
    (name,) = voter.wanted
    voter.answer(voter.files[name][:-1] + b"?")
    voter.run(0.5)
    assert path_of(name) not in voter.disk.files
    finish(voter)
    assert voter.directory.is_whole(name)


def test_a_file_is_lost_only_when_all_linked_voters_lack_it_and_is_asked_for_again() -> None:
    voter = CopyingVoter()
    first, _ = voter.answer(b"")
    voter.run(0.5)
    assert not voter.journal.lost_segments
    second, _ = voter.answer(b"")
    voter.run(RETRY_S - 2)
    assert first != second and not voter.sent
    assert list(voter.journal.lost_segments) == voter.wanted and FILE in voter.disk.files
    voter.run(2)
    finish(voter)
    assert not voter.journal.lost_segments


def test_a_voter_without_links_keeps_waiting() -> None:
    voter = CopyingVoter()
    voter.linked.clear()
    voter.run(2 * RETRY_S)
    assert not voter.journal.lost_segments and FILE not in voter.disk.files


@pytest.mark.limit("_ARRIVING_MAX")
def test_few_copied_files_wait_for_a_hanging_disk() -> None:
    voter = CopyingVoter(missing=9)
    voter.disk.hanging = True
    assert len(finish(voter)) == 4
    voter.disk.hanging = False
    for _ in range(3):
        voter.run(0.5)
        finish(voter)
    assert voter.directory.names() == voter.files.keys()


def test_a_voter_sends_only_a_whole_file() -> None:
    voter = CopyingVoter()
    voter.sent.clear()

    def ask(name: bytes, offset: int) -> tuple[bytes, int]:
        voter.copies.on_want("b", WantSegment(name, offset, 10))
        voter.run(0.1)
        _, part = voter.request()
        return part.data, part.file_bytes

    content = voter.files[voter.own]
    assert ask(voter.own, 5) == (content[5:15], len(content))
    assert ask(voter.own, 10**6) == (b"", len(content))
    assert ask(voter.wanted[0], 0) == (b"", 0)
    voter.disk.files[path_of(voter.own)].data[-1] ^= 1
    assert ask(voter.own, 0) == (b"", 0)
    assert voter.own in voter.journal.segments.missing
