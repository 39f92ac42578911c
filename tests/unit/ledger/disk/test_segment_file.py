"""A segment's file gives exactly its events, or else counts as unreadable."""

from __future__ import annotations

import random
from contextlib import suppress
from io import BytesIO
from pathlib import Path

import pytest
from msgspec.structs import replace

from wampha.ledger.disk import segment_directory, segment_file
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.segment_directory import SegmentDirectory, path_of
from wampha.ledger.disk.segment_file import UNREADABLE, SegmentFile, encode
from wampha.names.patterns import matcher
from wampha.state.commands import KeptEvent
from wampha.state.segments import Deleted, Hidden, SegmentEvents, SegmentQuery
from wampha.state.stored_event import FIRST, LAST, StoredEvent

NAME = bytes(range(16))
OTHER = bytes(16)
ALL = SegmentQuery(("r", "prefix", ""), (NAME, OTHER), FIRST, LAST, False, "prefix", "", 1000)


def stored(number: int, topic: str = "a.b", size: int = 1) -> StoredEvent:
    event = KeptEvent(number + 1, topic, 0, 1, False, b"", b"", 0, 1, bytes(size))
    return StoredEvent(1 + number // 3, number % 3, event)


@pytest.fixture
def directory(tmp_path: Path) -> SegmentDirectory:
    """Two files with the events 0-2 and 3-5."""
    directory = SegmentDirectory(DataDirectory(tmp_path))
    directory.write(NAME, [stored(0), stored(1, "a.secret"), stored(2)])
    directory.write(OTHER, [stored(number) for number in range(3, 6)])
    return directory


@pytest.mark.limit("_BLOCK_EVENTS_MAX")
@pytest.mark.parametrize(
    ("count", "size", "has_equal_marks"), [(0, 1, False), (300, 1, False), (300, 1, True), (9, 40_000, False)]
)
def test_a_search_finds_the_events_of_a_plain_list(
    count: int, size: int, has_equal_marks: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if has_equal_marks:
        monkeypatch.setattr(segment_file, "_mark", lambda _: bytes(4))
    chance = random.Random(count)
    topics = chance.choices(("a.x", "a.y", "b.x", "b.é"), (60, 2, 30, 1), k=count)
    events = [stored(number, topic, size) for number, topic in enumerate(topics)]
    file = SegmentFile(NAME, BytesIO(encode(NAME, events)))
    assert file.events() == events and file.topics() == sorted(set(topics))
    edges = [each.order for number, each in enumerate(events) if number % 64 in (0, 1, 63) or size > 1]
    patterns = (("exact", "a.y"), ("exact", "a"), ("prefix", "b."), ("prefix", "a.y"), ("wildcard", ".x"))
    for _ in range(100):
        match, pattern = chance.choice(patterns)
        query = replace(ALL, match=match, pattern=pattern, backwards=chance.random() < 0.5)
        query = replace(query, after=chance.choice((FIRST, *edges)), before=chance.choice((LAST, *edges)))
        query = replace(query, publication=chance.choice((0, 0, 0, chance.randint(1, count + 1))))
        expected = [each for each in events if query.after < each.order < query.before]
        expected = [each for each in expected if matcher(match, pattern)(each.event.topic)]
        expected = [each for each in expected if query.publication in (0, each.event.publication)]
        assert list(file.search(query)) == (expected[::-1] if query.backwards else expected)


def test_no_cut_or_flipped_bit_gives_a_wrong_result() -> None:
    events = [stored(0), stored(1, "a.c"), stored(2)]
    data = encode(NAME, events)
    for length in range(len(data)):
        with pytest.raises(UNREADABLE):
            SegmentFile(NAME, BytesIO(data[:length])).check()
    for bit in range(8 * len(data)):
        flipped = bytearray(data)
        flipped[bit // 8] ^= 1 << bit % 8
        with suppress(*UNREADABLE):
            file = SegmentFile(NAME, BytesIO(flipped))
            assert list(file.search(replace(ALL, match="exact", pattern="a.c"))) == events[1:2]
            assert file.events() == events


def test_a_file_under_another_name_is_unreadable() -> None:
    with pytest.raises(ValueError, match="damaged"):
        SegmentFile(OTHER, BytesIO(encode(NAME, [stored(0)])))


def test_a_search_ends_before_an_unreadable_file(directory: SegmentDirectory, tmp_path: Path) -> None:
    (tmp_path / path_of(OTHER)).write_bytes(b"wampha")
    unreadable: list[bytes] = []
    assert directory.search(replace(ALL, pattern="z"), {}, unreadable.append) == SegmentEvents([], 1)
    assert directory.search(replace(ALL, names=(OTHER, NAME)), {}, unreadable.append) is None
    assert unreadable == [OTHER, OTHER]


@pytest.mark.parametrize(
    ("count_max", "answer_bytes", "count", "finished"), [(3, 99, 3, 0), (9, 4, 4, 1), (9, 99, 6, 2)]
)
def test_a_search_ends_with_the_event_that_reaches_a_limit(
    directory: SegmentDirectory,
    monkeypatch: pytest.MonkeyPatch,
    *,
    count_max: int,
    answer_bytes: int,
    count: int,
    finished: int,
) -> None:
    monkeypatch.setattr(segment_directory, "_ANSWER_BYTES", answer_bytes)
    found = directory.search(replace(ALL, count_max=count_max), {}, pytest.fail)
    assert (len(found.events), found.finished) == (count, finished)


def test_a_copy_is_checked_and_cleaned_before_it_is_stored(directory: SegmentDirectory, tmp_path: Path) -> None:
    data = (tmp_path / path_of(NAME)).read_bytes()
    directory.remove([NAME])
    assert not directory.write_copy(NAME, data[:-1], None)
    assert directory.names() == {OTHER}
    assert directory.write_copy(NAME, data, Hidden([(Deleted.of("a.secret", 0, is_prefix=False), 9)]))
    assert directory.events(NAME) == [stored(0), stored(2)]


def test_a_damaged_list_of_cleaned_deletions_counts_as_empty(directory: SegmentDirectory, tmp_path: Path) -> None:
    deletions = {(Deleted.of("a", 0, is_prefix=True), 9)}
    directory.note_cleaned(deletions)
    assert directory.cleaned() == deletions
    path = tmp_path / "segments/cleaned"
    path.write_bytes(path.read_bytes()[:-1])
    assert directory.cleaned() == set()


def test_the_subdirectory_goes_with_its_last_segment(directory: SegmentDirectory, tmp_path: Path) -> None:
    directory.note_cleaned(())
    (tmp_path / "segments/new").write_bytes(b"left by a killed process")
    directory.remove([NAME])
    directory.remove_if_empty()
    assert directory.names() == {OTHER}
    directory.remove([OTHER])
    directory.remove_if_empty()
    assert not directory.exists()
