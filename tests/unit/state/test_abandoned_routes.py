"""A dead node's routes are removed in steps, and no reader can see how far that has come (protocol rule 28)."""

from __future__ import annotations

from random import Random

import pytest

from wampha.metrics import Counters
from wampha.state import route_index, tables
from wampha.state.commands import AddRoute, Command, Leave, Owner, RemoveRoute, Report, Up
from wampha.state.disposal import Disposal
from wampha.state.machine import Machine
from wampha.state.session_updates import Join, Transport

PATTERNS = [*(("exact", f"a.{number}") for number in range(12)), ("prefix", "a."), ("wildcard", "a."), ("prefix", "")]


def machine(name: str | None = "reader") -> Machine:
    """Return a machine. Without a name it reports each removed route, and so removes them all at once."""
    made = Machine(Counters())
    made.set_id_offset(1000)
    if name:
        made.report_for(name)
    return made


@pytest.fixture
def disposal(monkeypatch: pytest.MonkeyPatch) -> Disposal:
    made = Disposal()
    made.is_enabled = True
    monkeypatch.setattr(tables, "DISPOSAL", made)
    monkeypatch.setattr(route_index, "_STEP_ROUTES", 1)
    return made


def commands(rng: Random) -> list[Command]:
    alive = [Owner(f"n{number}", number) for number in range(3)]
    found: list[Command] = [Up(each, (), "", "") for each in alive]
    for number in range(10, 130):
        owner, kind = rng.choice(alive), rng.choices((AddRoute, RemoveRoute, Leave), (8, 3, 1))[0]
        if kind is Leave:
            alive[alive.index(owner)] = successor = Owner(owner.name, number)
            found += [Leave(owner), Up(successor, (), "", "")]
        else:
            found.append(kind(owner, number, rng.choice(("r", "r", "s")), *rng.choice(PATTERNS)))
    return found


def seen(of: Machine) -> object:
    routes = of.tables.routes.items()
    matched = [[each.id for each in index.match(topic)] for _, index in routes for topic in ("a.1", "a.2")]
    by_id = [each for each in range(1000, 1160, 3) if of.tables.subscription("r", each)]
    return [(realm, len(index)) for realm, index in routes], matched, by_id, of.tables.watched, of.snapshot()


@pytest.mark.parametrize("seed", range(8))
def test_tables_look_the_same_whatever_remains_to_be_removed(disposal: Disposal, seed: int) -> None:
    rng, eager, lazy, pending = Random(seed), machine(None), machine(), 0
    encoder, expected = lazy.begin_snapshot(), lazy.snapshot()
    for index, command in enumerate(commands(rng), 1):
        assert eager.execute(index, command) is lazy.execute(index, command)
        pending += bool(disposal)
        if rng.random() < 0.2:
            next(disposal.steps(), None)
        assert seen(lazy) == seen(eager)
        if not index % 25:
            assert list(iter(encoder.piece, None)) == expected
            lazy.restore(lazy.snapshot())
            encoder, expected = lazy.begin_snapshot(), lazy.snapshot()
    assert pending


def test_rows_share_their_equal_parts_and_a_death_leaves_the_removal_for_later(disposal: Disposal) -> None:
    lazy, dead, other = machine(), Owner("a", 1), Owner("b", 2)
    joins = tuple(Join(each, "r", "me", "".join("user"), "", "", Transport("".join("tcp"))) for each in (1, 2))
    log = [Up(dead, (), "", ""), Up(other, (), "", ""), AddRoute(other, 1, "r", "exact", "b"), Report(dead, 1, joins)]
    for index, command in enumerate([*log, *(AddRoute(dead, n, "r", "exact", f"a.{n}") for n in range(1, 11))], 1):
        lazy.execute(index, command)
    one, two = lazy.tables.session_table
    assert (one.authrole is two.authrole, one.transport.type is two.transport.type, one.more is two.more) == (True,) * 3
    assert len({id(each.owners) for each in lazy.tables.routes_of(dead)}) == 1
    lazy.execute(20, Leave(dead))
    stored = lazy.tables.routes["r"]._tables["exact"]
    assert (len(stored), lazy.tables.route("r", "exact", "a.1")) == (11, None)
    list(disposal.steps())
    assert (list(stored), len(lazy.tables.routes["r"])) == (["b"], 1)
