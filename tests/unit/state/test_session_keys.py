"""Claims and retained testaments give equal tables on all nodes, and leave older releases out only once used."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest

from tests.unit.state.commands import join, kill
from wampha.base.metrics import Counters
from wampha.messages.payload import Payload
from wampha.node.node import Node
from wampha.state.changes import EventsStored
from wampha.state.commands import (
    VERSION,
    Command,
    ExtendedReport,
    Incarnation,
    Leave,
    Outcome,
    Report,
    SetTime,
    UnsupportedError,
    Up,
    encode,
)
from wampha.state.machine import Machine
from wampha.state.session_table import Load
from wampha.state.session_updates import DESTROYED, SESSION, AnyFact, Bequeath, Claim, Come, Detach, End, Modify
from wampha.state.session_updates import Testament as Will

A = Incarnation("a", 1)


def random_fact(draw: random.Random, publication: int) -> AnyFact | Claim:
    session, key = draw.randint(1, 8), draw.choice(("", "x", "y", "z"))
    options = draw.choice(({}, {"retain": True}, {"retain": True, "exclude_authid": ["joe"]}))
    will = Will(publication, draw.choice("tuvw"), Payload.of([1]), options, draw.choice(({}, {}, {"_clear": True})))
    joined = join(session, draw.choice(("r", "r", "s")), role=draw.choice(("user", "user", "guest")))
    claim = Claim(session, key, will, draw.choice((None, None, 0, 1)), draw.random() < 0.2)
    come = Come(session, joined.realm, "joe", "user", "ticket", "static")
    others = (come, End(session), Detach(session), kill(SESSION, session, realm="r"), Modify("r", session, {"n": 1}))
    return draw.choice((joined, joined, claim, claim, claim, Bequeath(session, DESTROYED, will), *others))


def random_command(draw: random.Random, machine: Machine, index: int) -> Command:
    owners, chance = list(machine.tables.up), draw.random()
    if len(owners) < 2 or chance < 0.05:
        return Up(Incarnation("a", index), tuple(each.id for each in owners[1:]), "", "", VERSION)
    owner = draw.choice(owners)
    if chance < 0.12:
        return Leave(owner) if chance < 0.08 else SetTime(index)
    facts = tuple(random_fact(draw, index * 10 + place) for place in range(4))
    return ExtendedReport(owner, machine.tables.session_table.reported(owner).number + 1, facts, index, 3, 2000)


@pytest.mark.parametrize("seed", range(5))
def test_a_snapshot_anywhere_changes_nothing_and_no_testament_comes_twice(seed: int) -> None:
    draw, straight, restored = random.Random(seed), Machine(Counters()), Machine(Counters())
    published: list[int] = []
    for index in range(1, 300):
        data = encode(random_command(draw, straight, index))
        assert straight.apply(index, data) is restored.apply(index, data) is Outcome.OK
        changes = straight.take_changes()
        assert changes == restored.take_changes() and straight.snapshot() == restored.snapshot()
        entries = [change for change in changes if isinstance(change, EventsStored)]
        published += (stored.event.publication for entry in entries for _, stored in entry.events)
        table = straight.tables.session_table
        assert len(entries) <= 1 and sorted(row.id for row in table if row.key) == sorted(table.keyed())
        assert all(table.holder(row.realm, row.key) == row for row in table if row.key)
        for realm in "rs":
            weights = [each.weight for session in table.within(realm) for each in table.testaments(session).all()]
            assert table.load(realm) == Load(len(weights), sum(weights))
        if draw.random() < 0.3:
            restored.restore(straight.snapshot())
    assert len(set(published)) == len(published) > 10


def test_an_older_release_reads_the_snapshot_and_joins_only_until_the_first_claim() -> None:
    machine, old = Machine(Counters()), Machine(Counters(), reads=3)
    machine.execute(1, Up(A, (), "", "", VERSION))
    machine.execute(2, Report(A, 1, (join(1),)))
    old.restore(machine.snapshot())
    machine.execute(3, ExtendedReport(A, 2, (Claim(1, "k", None, None, False),), 0, 1, 1))  # as a standalone node does
    with pytest.raises(UnsupportedError):
        old.restore(machine.snapshot())
    assert machine.execute(4, Up(Incarnation("old", 2), (), "", "", 3)) is Outcome.REFUSED


def test_the_wills_of_other_nodes_count_towards_exempting_objects_from_collections() -> None:
    machine, will = Machine(Counters()), Will(1, "t", Payload.of([]), {}, {})
    machine.execute(1, Up(A, (), "", ""))
    facts = (fact for session in range(1, 61) for fact in (join(session), Bequeath(session, DESTROYED, will)))
    machine.execute(2, Report(A, 1, tuple(facts)))
    assert Node.session_equivalents(SimpleNamespace(ledger=machine, router=SimpleNamespace(sessions=lambda: 2))) == 12
