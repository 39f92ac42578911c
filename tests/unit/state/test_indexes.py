"""The indexes by authid, role and time agree with a scan, whatever has changed."""

from __future__ import annotations

import random

import msgspec
import pytest

from tests.support.tiny_blocks import use_tiny_blocks
from tests.unit.state.commands import A, B, event, join
from wampha.state import session_index
from wampha.state.event_block import Period
from wampha.state.session_table import SessionRow, SessionTable
from wampha.state.sorted_events import SortedEvents
from wampha.state.stored_event import StoredEvent

REALMS = ("realm1", "realm2")
NAMES = ("ann", "bob", "eve")


def change_sessions(table: SessionTable, rng: random.Random) -> None:
    realm = rng.choice(REALMS)
    new = SessionRow.of(join(rng.randrange(1, 30), realm, rng.choice(NAMES), rng.choice(NAMES)), rng.choice((A, B)))
    former = table.get(realm, new.id)
    if rng.random() < 0.02:
        table.remove_node(new.owner)
    elif not table.has(new.id):
        table.add(new)
    elif former is not None:
        change = rng.choice(("remove", "move", "modify"))
        if change == "remove":
            table.remove(former)
        elif change == "move":
            table.move(new)
        else:
            table.add(msgspec.structs.replace(former, more={"a": 1}))


@pytest.mark.parametrize("buckets", [2, 256])
def test_sessions_by_authid_and_role(monkeypatch: pytest.MonkeyPatch, buckets: int) -> None:
    monkeypatch.setattr(session_index, "_BUCKETS", buckets)
    rng = random.Random(buckets)
    table = SessionTable()
    for _ in range(500):
        change_sessions(table, rng)
        for realm in REALMS:
            rows = table.within(realm).values()
            for name in NAMES:
                assert table.with_authid(realm, name) == [row for row in rows if row.authid == name]
                assert table.count_with_role(realm, name) == sum(row.authrole == name for row in rows)


def test_a_search_by_authid_reads_a_small_share_of_the_sessions() -> None:
    index = session_index.SessionIndex()
    for session in range(1, 2001):
        index.add(SessionRow.of(join(session), A))
    assert 7 in index.candidates("realm1", "id7")
    assert len(list(index.candidates("realm1", "id7"))) < 50


@pytest.mark.parametrize("seed", range(3))
def test_events_by_time_while_blocks_shrink_and_join(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    use_tiny_blocks(monkeypatch, 8)
    rng = random.Random(seed)
    events = SortedEvents()
    for index in range(120):
        kept = msgspec.structs.replace(event(index + 1, "a"), time_ms=index + rng.choice((0, 0, 0, -20, 20)))
        events.append(StoredEvent(index, 0, kept), is_pinned=rng.random() < 0.2)
    for leaving in rng.sample(list(events), 119):
        events.remove(events.id_of(leaving))
        first_ms = rng.randrange(-30, 150)
        period = Period(first_ms, first_ms + rng.randrange(20))
        places = events.around(period)
        found = list(events.between(*places)) if places else []
        assert all(each in found for each in events if period.first_ms <= each.event.time_ms <= period.last_ms)
