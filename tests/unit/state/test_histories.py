"""The tables of event histories: numbering, keys, limits per topic, expiry and the record of lost events."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from wampha.base.metrics import Counters
from wampha.names.patterns import matcher
from wampha.state import apply_histories, history, losses
from wampha.state.commands import (
    VERSION,
    Command,
    DeclareOrdered,
    Expire,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendedStoreBatch,
    Incarnation,
    KeptEvent,
    Leave,
    Outcome,
    Up,
    encode,
)
from wampha.state.history import DROPS_MAX, History
from wampha.state.losses import Losses
from wampha.state.machine import Machine
from wampha.state.stored_event import StoredEvent, position_at

A, B = Incarnation("a", 1), Incarnation("b", 2)
SPEC = ExtendedHistorySpec("prefix", "com.", 100, 10**6, ordered=True)
PATTERNS = [("prefix", "com."), ("prefix", "com.1"), ("exact", "com.1.0"), ("wildcard", "com..1"), ("prefix", "com.2.")]


def request(
    topic: str = "com.a", spec: ExtendedHistorySpec = SPEC, *, key: bytes = b"", time_ms: int = 0, realm: str = "r"
) -> Any:
    return ExtendedEventToStore(
        realm, KeptEvent(7, topic, time_ms, 1, False, b"", b"", 1, 1, b"1"), False, (spec,), key
    )


class Bench:
    def __init__(self) -> None:
        self.counters = Counters()
        self.machine = Machine(self.counters)
        self.index = 0
        self.apply(Up(A, (), "", "", VERSION))
        self.apply(DeclareOrdered(A, 1, (b"h",), "epoch"))

    def apply(self, command: Command) -> Outcome:
        self.index += 1
        return self.machine.apply(self.index, encode(command))

    def keep(self, *requests: Any) -> None:
        number = self.machine.tables.kept.handled_of(A).number + 1
        assert self.apply(ExtendedStoreBatch(A, number, 9, 9999, requests)) is Outcome.OK

    @property
    def history(self) -> History:
        return self.machine.tables.kept.archives["r"].histories["prefix", "com."]


def test_an_ordered_event_gets_its_position_as_id_and_as_detail() -> None:
    bench = Bench()
    bench.keep(request(), request())
    first, second = (stored.event for stored in bench.history.events)
    assert (first.publication, second.publication) == (2**52 + 3 * 4096, 2**52 + 3 * 4096 + 1)
    assert msgspec.msgpack.decode(second.details) == {"_publication": second.publication}


def test_a_key_counts_while_its_event_is_stored_and_survives_a_snapshot() -> None:
    bench, spec = Bench(), msgspec.structs.replace(SPEC, events_max=2)
    bench.keep(request(spec=spec, key=b"k"), request(spec=spec, key=b"k"))
    first = position_at(3, 0)
    bench.machine.restore(bench.machine.snapshot())
    assert bench.machine.tables.kept.handled_of(A).repeated == ((1, first),)
    bench.keep(request(spec=spec), request(spec=spec, key=b"k"), request(spec=spec), request(spec=spec, key=b"k"))
    assert bench.machine.tables.kept.handled_of(A).repeated == ((1, first),)
    assert (bench.history.events.key_count, bench.history.events.publication_with(b"k")) == (1, position_at(4, 3))


def test_a_history_is_complete_only_while_all_members_declare_it() -> None:
    bench = Bench()
    ordering = bench.machine.tables.kept.ordering
    bench.apply(Up(B, (), "", "", VERSION))
    bench.apply(DeclareOrdered(B, 1, (b"h", b"new"), "other"))
    assert (ordering.epoch, ordering.since) == ("epoch", {b"h": 2})
    bench.apply(DeclareOrdered(B, 2, (), "other"))
    assert bench.apply(DeclareOrdered(B, 1, (b"h",), "other")) is Outcome.STALE
    bench.apply(DeclareOrdered(A, 1, (b"h",), "epoch"))
    assert not ordering.since
    bench.apply(Leave(B))
    bench.apply(DeclareOrdered(A, 1, (b"h",), "epoch"))
    assert ordering.since == {b"h": bench.index}


@pytest.mark.limit("DROPS_MAX")
def test_one_entry_drops_a_limited_number_of_events() -> None:
    bench, spec = Bench(), msgspec.structs.replace(SPEC, events_max=10**6, bytes_max=10**9)
    for _ in range(3):
        bench.keep(*[request(spec=spec)] * DROPS_MAX)
    bench.keep(Expire("r", "prefix", "com.", 1, 10**6))
    assert bench.counters["history_events_expired"] == DROPS_MAX
    bench.keep(request())
    assert DROPS_MAX - 10 < len(bench.history.events) < DROPS_MAX
    bench.keep(request())
    assert len(bench.history.events) == SPEC.events_max


@pytest.mark.limit("EMPTY_HISTORIES_MAX")
def test_only_so_many_empty_histories_remember_their_losses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply_histories, "EMPTY_HISTORIES_MAX", 2)
    bench = Bench()
    for realm in "12345":
        bench.keep(request(realm=realm), Expire(realm, "prefix", "com.", 1, 9))
    bench.keep(request())
    kept = bench.machine.tables.kept
    assert list(kept.archives) == ["4", "5", "r"]
    assert bench.history.losses is not None
    assert kept.ordering.floor == bench.history.losses.floor == position_at(5, 0)


@pytest.mark.limit("TOPICS_MAX")
@pytest.mark.parametrize("limit", ["bytes", "topics"])
def test_the_oldest_losses_count_for_all_topics(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(losses, "TOPICS_MAX", 3 if limit == "topics" else 99)
    record = Losses(1000 if limit == "bytes" else 10**6)
    for position in range(1, 11):
        record.add(f"com.{position}", position)
    assert len(record.by_topic) == 3
    assert [record.any_after(position, "exact", "com.quiet") for position in (6, 7)] == [True, False]


@pytest.mark.parametrize("lookups_max", [1, 99])
def test_each_loss_gives_a_new_version(lookups_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(losses, "_LOOKUPS_MAX", lookups_max)
    record = Losses(1000)
    versions = set()
    for start in (10, 20, 30):
        for number in range(5):  # the later topics displace the record of the first
            record.add(f"com.{number}", start + number)
        versions.add(("exact", record.version("exact", "com.0")))
        versions.add(("prefix", record.version("prefix", "com.")))
    assert len(versions) == 6


@pytest.mark.limit("_LOOKUPS_MAX", "_MERGED_TOPICS_MAX")
@pytest.mark.parametrize("seed", range(4))
def test_the_indexes_agree_with_a_plain_list(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    use_tiny_blocks(monkeypatch, 6)
    monkeypatch.setattr(history, "_FEW_EVENTS", 3)
    monkeypatch.setattr(history, "_MERGED_TOPICS_MAX", 4)
    monkeypatch.setattr(losses, "_LOOKUPS_MAX", 4)
    rng, bench = random.Random(seed), Bench()
    spec = msgspec.structs.replace(SPEC, events_max=25, topic_events_max=2 + seed)
    kept: list[tuple[tuple[int, int], str]] = []
    lost: list[tuple[tuple[int, int], str]] = []
    for step in range(150):
        topic = f"com.{rng.choice((0, 0, 0, 1, 2, 3))}.{rng.randrange(3)}"
        bench.keep(request(topic, spec))
        kept.append(((bench.index, 0), topic))
        for among, limit in (([each for each in kept if each[1] == topic], 2 + seed), (kept, 25)):
            if len(among) > limit:
                lost.append(among[0])
                kept.remove(among[0])
        if step % 40 == 0:
            digest = bench.machine.digest()
            bench.machine.restore(bench.machine.snapshot())
            assert bench.machine.digest() == digest
        after, before = sorted((rng.randrange(bench.index + 2), 0) for _ in range(2))
        for match, pattern in PATTERNS:
            matches = matcher(match, pattern)
            expected = [order for order, topic in kept if after < order < before and matches(topic)]
            for step_by in (1, -1):
                found: Any = bench.history.candidates(match, pattern, after, before, backwards=step_by < 0)
                assert [each.order for each in found if matches(each.event.topic)] == expected[::step_by]
            assert bench.history.losses is not None
            has_lost = any(order > before and matches(topic) for order, topic in lost)
            assert bench.history.losses.any_after(position_at(*before), match, pattern) == has_lost


def test_events_out_of_order_can_still_be_dropped() -> None:
    table, event = History(), request().event
    events = [StoredEvent(index, 0, event) for index in (5, 9, 2, 7)]
    for stored in events:
        table.restore(stored)
    table.drop(events[2])
    assert [stored.index for stored in table.events] == [5, 9, 7]
