"""Stores that pack their events behave like stores that don't, and take less memory."""

from __future__ import annotations

import gc
import random
import sys
import tracemalloc
from array import array
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from tests.unit.state.commands import ANN, LIMITS, A, Log
from tests.unit.state.random_commands import FIRST_COMMANDS, KEYS, REALM, RandomCommands
from wampha.base.metrics import Counters
from wampha.ledger.disk.journal_replay import newest_event_index
from wampha.routing.realms.skipped_events import still_stored
from wampha.state import block_list, event_block, history, key_index, snapshot, topic_index
from wampha.state.block_list import BlockList
from wampha.state.commands import (
    FAILED_JOBS,
    JOBS,
    Delete,
    EventToStore,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    HistorySpec,
    InboxStoreBatch,
    KeptEvent,
    MoveJobs,
    Outcome,
    Posted,
    UnreadableError,
)
from wampha.state.disposal import DISPOSAL, DeferredCleanup
from wampha.state.history import History
from wampha.state.inbox_requests import Filter, Listen, Open, Trim
from wampha.state.machine import Machine
from wampha.state.sections import sharing
from wampha.state.stored_event import FIRST, LAST, StoredEvent, order_of
from wampha.state.tables import Tables

ALL = HistorySpec("prefix", "", 10**6, 1 << 30)
OTHER = HistorySpec("prefix", "t", 10**6, 1 << 30)
QUEUE = ExtendedHistorySpec(JOBS, "queue", 1 << 40, 1 << 30)


def stores_of(tables: Tables) -> list[BlockList]:
    histories = [each.events for archive in tables.kept.archives.values() for each in archive.histories.values()]
    return [*histories, *(table.events for table in tables.kept.inboxes.values())]


def packed_bytes(tables: Tables) -> bytes:
    return b"".join(block.data for store in stores_of(tables) for block in store.portions())


# ---- the model


@contextmanager
def unpacked() -> Iterator[None]:
    """Keep all events of a store as objects in one block, and all its keys in one bucket."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(block_list, "BLOCK_EVENTS", 10**9)
        patch.setattr(key_index, "BUCKET_KEYS", 10**9)
        yield


def readings(tables: Tables, chance: random.Random) -> Iterator[Any]:
    """Yield what the readers of the stores can see."""
    archive = tables.kept.of(REALM)
    for pattern, own in sorted(archive.histories.items()) if archive else ():
        events = list(own.events)
        assert list(own.events.copied(backwards=True)) == events[::-1]
        yield pattern, events, own.bytes, own.large_bytes, list(own.large)
        yield list(map(own.events.publication_with, KEYS))
        yield {topic: (own.count_of(topic), list(own.of_topic(topic))) for topic in own.topics}
        for chosen in chance.sample(events, min(2, len(events))):
            after, before = sorted((chosen.order, chance.choice((FIRST, LAST, chance.choice(events).order))))
            yield own.events.at(chosen.order), own.events.at((chosen.index, chosen.place + 1))
            yield list(own.select(chosen.event.topic, chosen.event.publication, is_prefix=False))
            for query in (("exact", chosen.event.topic), ("prefix", chosen.event.topic), ("wildcard", ".t1")):
                yield list(own.candidates(*query, after, before, backwards=chance.random() < 0.5))
    if table := tables.kept.inboxes.get(REALM):
        yield [(serial, table.events[serial], table.events.copies_of(serial)) for serial in table.events]
        yield table.queue_bytes, list(islice(table.events.newest_first(), 20))


def observe(seed: int) -> tuple[list[Any], int]:
    """Apply random commands and snapshots. Return all that they show, and the most bytes that were packed."""
    chance = random.Random(seed)
    source = RandomCommands(seed, with_segments=seed % 5 == 4)
    log = Log()
    for command in FIRST_COMMANDS:
        log(command)
    seen: list[Any] = []
    most_packed = 0
    for _ in range(15):
        encoder = snapshot.Encoder(log.machine.tables)
        pieces = log.machine.snapshot()
        for _ in range(20):
            outcome = log(source.next(log.machine.tables))
            seen.append((outcome, repr(log.machine.take_changes())))
        assert list(iter(encoder.piece, None)) == pieces  # although the tables have changed
        abandoned = log.machine.begin_restore()  # it takes over bytes of the present tables
        for piece in pieces:
            abandoned.add(piece)
        seen += (pieces, list(readings(log.machine.tables, chance)))
        most_packed = max(most_packed, len(packed_bytes(log.machine.tables)))
        if chance.random() < 0.4:
            pieces = log.machine.snapshot()
            log.machine = chance.choice((log.machine, Machine(Counters())))
            log.machine.restore(pieces)
            assert log.machine.snapshot() == pieces
    return seen, most_packed


@pytest.mark.parametrize("seed", range(3))
def test_the_skipped_events_of_all_stores_come_once_and_in_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    source = RandomCommands(seed)
    log = Log()
    for command in FIRST_COMMANDS:
        log(command)
    tables = log.machine.tables
    pending: list[tuple[Iterator[StoredEvent], list[StoredEvent]]] = []
    for _ in range(15):
        for _ in range(20):
            log(source.next(tables))
        archive = tables.kept.in_realm(REALM)
        events = {stored for own in archive.event_histories().values() for stored in own.events}
        events.update(archive.retained.stored_after(-1))
        if table := tables.kept.inboxes.get(REALM):
            events.update(stored for _, stored in table.events.newest_first())
        for after in (0, tables.kept.last_index - 10, tables.kept.last_index):
            expected = sorted((stored for stored in events if stored.index > after), key=order_of)
            queued = (stored for _, stored in (table.events.copied_since(after) if table else ()))
            pending.append((still_stored(tables, REALM, after, queued), expected))
    assert any(expected for _, expected in pending)
    for found, expected in pending:  # although the tables have changed
        assert list(found) == expected


@pytest.mark.limit("ARRAY_IDS_MAX", "PACKED_BYTES_MAX")
@pytest.mark.parametrize(
    "seed", [*range(6), *(pytest.param(each, marks=pytest.mark.release) for each in range(6, 100))]
)
def test_packed_stores_equal_unpacked_ones(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 23)
    with unpacked():
        expected, most_packed = observe(seed)
    assert not most_packed
    use_tiny_blocks(monkeypatch, (4, 7, 12)[seed % 3])
    monkeypatch.setattr(event_block, "_REMAINS_BYTES", 100)
    seen, most_packed = observe(seed)
    assert most_packed
    for step, wanted in zip(seen, expected, strict=True):
        assert step == wanted


# ---- single stores


def event(number: int, topic: str = "t", size: int = 100) -> KeptEvent:
    return KeptEvent(2**51 + number, topic, 0, 1, False, b"", b"", 0, 1, (b"<%d>" % number).ljust(size))


def write(log: Log, *requests: Any) -> None:
    number = log.machine.tables.kept.handled_of(A).number + 1
    assert log(InboxStoreBatch(A, number, 10**6, 1 << 30, requests)) is Outcome.OK
    log.machine.take_changes()


def filled(request: Callable[[int], Any], count: int) -> Log:
    """Return a machine with an inbox for all topics, after `count` requests."""
    log = Log()
    for command in FIRST_COMMANDS:
        log(command)
    limits = type(LIMITS)(10, 1 << 28, 1 << 30, True)
    write(log, Open(REALM, "device", 0, 7, ANN, 99, False, limits), Listen(REALM, "device", 7, (Filter("#"),)))
    for first in range(0, count, 100):
        write(log, *map(request, range(first, first + 100)))
    return log


def allocated(build: Callable[[], object]) -> tuple[int, int]:
    """Return the bytes that the result of `build` takes, and the peak."""
    tracemalloc.start()
    try:
        _ = build()
        return tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()


def restored(pieces: list[bytes]) -> Machine:
    machine = Machine(Counters())
    machine.restore(pieces)
    return machine


def plain(number: int) -> EventToStore:
    return EventToStore(REALM, event(number), False, (ALL,))


def job(number: int) -> EventToStore:
    return ExtendedEventToStore(REALM, event(number), False, (QUEUE,), b"%16d" % number)


def posted(number: int) -> EventToStore:
    return Posted(REALM, event(number), False, ())


@pytest.mark.parametrize("request_of", [plain, job, posted])
def test_small_events_take_little_memory_also_during_a_copy(request_of: Callable[[int], Any]) -> None:
    count = 5000
    pieces = filled(request_of, count).machine.snapshot()
    assert allocated(lambda: filled(request_of, count))[0] < 250 * count
    assert allocated(lambda: restored(pieces))[0] < 250 * count
    lagging = filled(request_of, count - 100).machine
    tracemalloc.start()
    try:
        lagging.restore(pieces)  # the next copy can free only memory that was traced
        before, _ = tracemalloc.get_traced_memory()
        restoring = lagging.begin_restore()
        for piece in pieces:
            restoring.add(piece)
        assert tracemalloc.get_traced_memory()[0] - before < 70 * count
    finally:
        tracemalloc.stop()


SHARING: dict[str, Callable[[int], Any]] = {
    "two histories": lambda number: EventToStore(REALM, event(number), False, (ALL, OTHER)),
    "retained and history": lambda number: EventToStore(REALM, event(number, f"t{number}"), True, (ALL,)),
    "retained and inbox": lambda number: Posted(REALM, event(number, f"t{number}"), True, ()),
    "history and inbox": lambda number: Posted(REALM, event(number), False, (ALL,)),
}


@pytest.mark.parametrize("stores", SHARING)
def test_an_event_of_several_stores_stays_one_object_beside_packed_ones(
    stores: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def check(tables: Tables) -> None:
        objects = [each for store in stores_of(tables) for block in store.portions() for each in block.objects]
        objects += tables.kept.archives[REALM].retained.stored_after(0)
        shared = [id(each) for each in objects if each and each.event.publication % 3 == 0]
        assert len(shared) == 2 * len(set(shared)) == 2 * len(numbers)
        data = packed_bytes(tables)
        assert b"<0>" in data
        assert not any(b"<%d>" % number in data for number in numbers)

    use_tiny_blocks(monkeypatch, 16)
    numbers = [number for number in range(200) if (2**51 + number) % 3 == 0]
    alone = posted if "inbox" in stores else plain
    machine = filled(lambda number: SHARING[stores](number) if number in numbers else alone(number), 200).machine
    check(machine.tables)
    check(restored(machine.snapshot()).tables)
    machine.restore(machine.snapshot())
    check(machine.tables)


def test_a_history_shares_the_events_of_one_that_ends_in_the_same_piece(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 90)
    log = filled(plain, 0)
    write(log, *map(SHARING["two histories"], range(5)))
    write(log, *(EventToStore(REALM, event(number, "other"), False, (ALL,)) for number in range(5, 100)))
    first, second = restored(log.machine.snapshot()).tables.kept.archives[REALM].histories.values()
    assert list(map(id, second.events)) == list(map(id, islice(first.events, 5)))


def test_a_copy_leaves_a_former_block_packed_if_most_of_its_events_have_left() -> None:
    events = [StoredEvent(number, 0, event(number)) for number in range(400)]
    former = History()
    former.load(events, (), None)
    History().load(events[100:], (), former)
    assert not former.events.portions()[0].objects


@pytest.mark.parametrize("batch", [1, 20])
@pytest.mark.parametrize("specs", [(), (ALL,)])
def test_only_events_up_to_a_kilobyte_are_packed(specs: Any, batch: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    kind = EventToStore if specs else Posted
    requests = [kind(REALM, event(number, "t", 1023 + number % 2), False, specs) for number in range(20)]
    log = filled(plain, 0)
    for start in range(0, len(requests), batch):
        write(log, *requests[start : start + batch])
    for machine in (log.machine, restored(log.machine.snapshot())):
        data = packed_bytes(machine.tables)
        assert [number for number in range(8) if b"<%d>" % number in data] == [0, 2, 4, 6]


@pytest.mark.parametrize("request_of", [plain, job, posted])
def test_a_copy_of_a_store_copies_nothing_for_each_event(request_of: Callable[[int], Any]) -> None:
    count = 10_000
    store = max(stores_of(filled(request_of, count).machine.tables), key=len)
    assert allocated(store.copied_portions)[0] < 3 * count


BLOCK_CHANGES: dict[str, Callable[[event_block.Block], object]] = {
    "one leaves": lambda block: block.remove([2]),
    "several leave": lambda block: block.remove([0, 1, 2]),
    "one is shared": lambda block: block.share([(2, block[2])]),
}


@pytest.mark.parametrize("pins", [0, 0b10])
@pytest.mark.parametrize("is_packed", [False, True])
@pytest.mark.parametrize("change", BLOCK_CHANGES)
def test_a_copy_of_a_block_outlasts_its_changes(change: str, is_packed: bool, pins: int) -> None:
    events = [StoredEvent(number, 0, event(number)) for number in range(8)]
    block = event_block.Block(array("q", range(8)), list(events), pins=pins)
    if is_packed:
        block.pack()
    copy = block.copy()
    BLOCK_CHANGES[change](block)
    assert list(copy.ids) == list(range(8))
    assert list(copy) == events
    assert msgspec.msgpack.encode(list(copy.encodable())) == msgspec.msgpack.encode(events)


def test_a_packed_block_is_copied_in_parts() -> None:
    events = [StoredEvent(number, 0, event(number)) for number in range(8)]
    block = event_block.Block(array("q", range(8)), list(events))
    block.pack()
    assert list(block.copy(0, 3)) == events[:3]
    assert list(block.copy(3)) == events[3:]


def test_a_copy_of_an_open_block_does_not_grow() -> None:
    block = event_block.Block(array("q", [0]), [StoredEvent(0, 0, event(0))])
    copy = block.copy()
    block.ids.append(1)
    assert list(copy.ids) == [0]


@pytest.mark.parametrize("removed", [[1], [1, 2], [1, 3]])
def test_a_removal_leaves_each_pin_with_its_event(removed: list[int]) -> None:
    events = [StoredEvent(number, 0, event(number)) for number in range(8)]
    block = event_block.Block(array("q", range(8)), list(events), pins=0b0100011)
    block.remove(removed)
    block.pack()
    assert list(filter(None, block.objects)) == [events[0], events[5]]


def test_a_node_trims_its_heap_while_shared_events_replace_packed_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    trims = []
    monkeypatch.setattr(DISPOSAL, "trim_heap", lambda: trims.append(1))
    monkeypatch.setattr("wampha.state.disposal._TRIMMED_BYTES", 50_000)
    monkeypatch.setattr(DISPOSAL, "_freed_bytes", 0)
    restored(filled(plain, 1000).machine.snapshot())
    assert not trims
    restored(filled(SHARING["two histories"], 1000).machine.snapshot())
    assert 1 <= len(trims) <= 3  # the rows have about 130,000 bytes


@pytest.mark.parametrize("request_of", [plain, posted])
def test_a_dropped_store_frees_its_blocks_in_steps(request_of: Callable[[int], Any]) -> None:
    kept = filled(request_of, 1000).machine.tables.kept
    store = kept.inboxes[REALM] if request_of is posted else kept.archives[REALM].histories["prefix", ""]
    disposal = DeferredCleanup()
    disposal.is_enabled = True
    assert len(store.events.portions()) == 8
    store.__del__(disposal)
    assert len(list(disposal.steps())) >= 8


def test_an_empty_history_has_no_events_between_two_places() -> None:
    assert not list(History().events.between(FIRST, LAST))


def test_an_event_above_the_limit_leaves_no_empty_history() -> None:
    log = filled(plain, 0)
    write(log, EventToStore(REALM, event(1), False, (HistorySpec("prefix", "", 10, 100),)))
    assert REALM not in log.machine.tables.kept.archives


def test_the_newest_stored_event_may_be_a_queued_one() -> None:
    log = filled(posted, 300)
    assert newest_event_index(log.machine.tables) == log.index


def test_a_snapshot_with_a_repeated_serial_is_refused() -> None:
    pieces = filled(posted, 100).machine.snapshot()
    place = next(place for place, piece in enumerate(pieces) if b"<7>" in piece)
    tag, rows = msgspec.msgpack.decode(pieces[place][1:])  # the first byte is the version
    rows[11] = rows[10]
    pieces[place] = pieces[place][:1] + msgspec.msgpack.encode([tag, rows])
    with pytest.raises(UnreadableError, match="serials must rise"):
        restored(pieces)


@pytest.mark.parametrize("request_of", [plain, job, posted])
def test_an_erased_event_leaves_its_block(request_of: Callable[[int], Any]) -> None:
    log = filled(request_of, 500)
    assert b"<7>" in packed_bytes(log.machine.tables)
    if request_of is plain:
        log(Delete(A, REALM, "exact", "t", 1, event(7).publication))
    elif request_of is job:
        first = log.machine.tables.kept.archives[REALM].histories[JOBS, "queue"].events[0]
        log(MoveJobs(A, REALM, "queue", JOBS, "", ((first.index, 7, event(7).publication, ""),)))
    else:
        write(log, Trim(REALM, "device", 0, 1 << 62, (8,), "erased"))
    data = packed_bytes(log.machine.tables)
    assert (b"<6>" in data, b"<7>" in data, b"<8>" in data) == (True, False, True)


def test_a_failed_job_leaves_no_bytes_that_would_outlast_its_deletion() -> None:
    log = filled(job, 500)
    first = log.machine.tables.kept.archives[REALM].histories[JOBS, "queue"].events[0]
    log(MoveJobs(A, REALM, "queue", JOBS, FAILED_JOBS, ((first.index, 7, event(7).publication, "bad"),)))
    data = packed_bytes(log.machine.tables)
    assert (b"<6>" in data, b"<7>" in data) == (True, False)


def test_loading_a_history_searches_no_history_with_other_topics(monkeypatch: pytest.MonkeyPatch) -> None:
    def spread(number: int) -> EventToStore:
        topic = f"t{number % 50}"
        return EventToStore(REALM, event(number, topic), False, (HistorySpec("exact", topic, 99, 1 << 20),))

    def spy(histories: Any, events: Any) -> list[History]:
        examined.append(len(histories))
        found = with_common_topics(histories, events)
        assert not found
        return found

    examined: list[int] = []
    with_common_topics = sharing.with_common_topics
    monkeypatch.setattr(sharing, "with_common_topics", spy)
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 20)
    restored(filled(spread, 200).machine.snapshot())
    assert not any(examined)  # not even the earlier ones of the same piece


@pytest.mark.parametrize("count", [1500, 5000])
def test_a_topic_frees_the_ids_of_a_past_burst(count: int) -> None:
    index = topic_index.TopicIndex()
    index.add_all(["t"] * count, range(count))
    for event_id in range(count):
        if event_id % 1000:
            index.remove("t", event_id)
    assert list(index.between("t", -1, count)) == list(range(0, count, 1000))
    own = index.ids["t"]
    assert max(map(sys.getsizeof, getattr(own, "parts", [own]))) < 300


@pytest.mark.parametrize("kept_every", [2, 100])
@pytest.mark.parametrize("direction", [1, -1])
def test_deletions_in_the_middle_free_their_memory(kept_every: int, direction: int) -> None:
    events = [StoredEvent(number, 0, event(number)) for number in range(6400)]
    own = History()
    own.load(events, (), None)
    for stored in events[::direction]:
        if stored.index % kept_every:
            own.drop(stored)
    assert list(own.events) == events[::kept_every]
    blocks = own.events.portions()
    assert len(blocks) <= 3 + len(own.events) // 32
    assert sum(len(block.data) for block in blocks) < 200 * len(own.events) + 2000


def test_a_block_frees_the_rows_of_events_that_leave_together() -> None:
    own = History()
    own.load([StoredEvent(number, 0, event(number)) for number in range(400)], (), None)
    own.drop_all(list(islice(own.events, 60)))
    assert b"<0>" not in own.events.portions()[0].data


def test_blocks_that_lost_most_events_before_their_packing_are_joined(monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch, 8)
    events = [StoredEvent(number, 0, event(number)) for number in range(160)]
    own = History()
    for start in range(0, len(events), 8):
        own.load(events[start : start + 8], (), None)
        for stored in events[max(0, start - 7) : start]:
            own.drop(stored)
    *packed, _, _ = own.events.portions()
    assert [len(block) for block in packed] == [4, 4, 4, 4, 2]
    assert not any(block.objects for block in packed)


def test_topics_with_one_event_give_the_garbage_collector_no_work() -> None:
    own = History()
    own.load([StoredEvent(number, 0, event(number, f"t{number}")) for number in range(50)], (), None)
    gc.collect(1)
    assert not any(map(gc.is_tracked, own.topics.values()))


@pytest.mark.parametrize("collides", [False, True])
@pytest.mark.parametrize("key_count", [2, 60])
def test_keys_are_found_like_in_a_dictionary(key_count: int, collides: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    monkeypatch.setattr(history, "_BATCH_MIN", 0)
    if collides:  # each entry then has the hash's bytes also within its id
        monkeypatch.setattr(key_index, "hash", lambda _: 0, raising=False)
    chance = random.Random(1)
    own = History()
    expected: dict[bytes, int] = {}
    for index in range(150):
        keys = chance.choices(KEYS[:key_count], k=3)
        events = [StoredEvent(index, place, event(chance.randrange(4)), key) for place, key in enumerate(keys)]
        own.load(events[:2], (), None)
        own.restore(events[2])
        expected.update((each.key, each.event.publication) for each in events)
        for stored in chance.sample(list(own.events), 2):
            own.drop(stored)
            if expected.get(stored.key) == stored.event.publication:
                del expected[stored.key]
        assert list(map(own.events.publication_with, keys)) == list(map(expected.get, keys))
    assert list(map(own.events.publication_with, KEYS)) == list(map(expected.get, KEYS))
    for stored in list(own.events):
        own.drop(stored)
    assert not own.events.key_count


def test_a_repeated_key_cannot_fill_its_bucket() -> None:
    own = History()
    for index in range(20):
        own.load([StoredEvent(index, place, event(100 * index + place), b"k") for place in range(100)], (), None)
    assert own.events.publication_with(b"k") == event(1999).publication
    assert own.events.key_count <= 256


def test_a_grown_key_index_has_each_entry_once() -> None:
    index = key_index.KeyIndex()
    for number in range(1000):
        index.add_all([StoredEvent(number, 0, event(number), b"%d" % number)], [number])
    buckets = {id(bucket): bucket for bucket in index._slots}  # several slots may have the same one
    assert len(buckets) > 1
    assert sum(map(len, buckets.values())) == 12 * 1000


def test_a_key_leaves_the_dictionary_when_its_event_is_packed(monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    own = History()
    for index in range(30):
        own.restore(StoredEvent(index, 0, event(index), b"%d" % index))
        objects = [stored for block in own.events.portions() for stored in block.objects]
        assert list(own.events._recent_keys) == [stored.key for stored in objects]


def test_searches_decode_only_the_events_that_may_match(monkeypatch: pytest.MonkeyPatch) -> None:
    decoded = []
    decode = event_block._decode
    monkeypatch.setattr(event_block, "_decode", lambda row: decoded.append(row) or decode(row))
    monkeypatch.setattr(history, "DROPS_MAX", 10)
    kept = filled(lambda number: plain(number) if number % 2 else posted(number), 2000).machine.tables.kept
    found = kept.archives[REALM].histories["prefix", ""].select("t", event(7).publication, is_prefix=False)
    assert [each.event for each in found] == [event(7)]
    portions = kept.inboxes[REALM].events.search(b"<8>", 2)
    assert next(portions) == [(5, kept.inboxes[REALM].events[5])]
    assert min(serial for portion in portions for serial, _ in portion) > 700  # these are objects
    assert len(decoded) == 3


@pytest.mark.parametrize("size", [100, 900, 2000])
def test_an_event_of_any_size_is_found_by_its_id(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    events = [StoredEvent(2**40, 300 + number, event(number, size=size)) for number in range(20)]
    own = History()
    own.load(events, (), None)
    assert [own.events.newest_with(event(number).publication, "t") for number in range(21)] == [*events, None]


def test_a_search_for_a_short_id_ignores_longer_ids_with_the_same_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_block, "_decode", None)
    events = filled(plain, 1000).machine.tables.kept.archives[REALM].histories["prefix", ""].events
    assert events.newest_with(5, "t") is None


def test_histories_change_nothing_that_they_share() -> None:
    own = History()
    own.load(
        [StoredEvent(number, 0, event(number, size=70_000 if number % 99 else 9)) for number in range(300)], (), None
    )
    assert own.large
    assert not History().large
    assert not event_block._NO_NUMBERS


@pytest.mark.limit("_ID_MAX")
def test_events_out_of_order_are_found_and_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch)
    indexes = [5, 9, 2, 9, 7, 1 << 60, *range(10, 30)]
    events = [StoredEvent(index, 0, event(number), b"%d" % number) for number, index in enumerate(indexes)]
    own = History()
    own.load(events, (), None)
    assert [own.events.at((index, 0)) for index in (2, 7, 1 << 60, 8)] == [events[2], events[4], events[5], None]
    random.Random(1).shuffle(leaving := events[:])
    for stored in leaving:
        assert own.events.publication_with(stored.key) == stored.event.publication
        own.drop(stored)
        events.remove(stored)
        assert list(own.events) == list(own.of_topic("t")) == events
