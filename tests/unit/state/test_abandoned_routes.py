"""A dead node's routes are removed in steps, and no reader can see how far that has come (protocol rule 28)."""

from __future__ import annotations

from random import Random

import pytest

from wampha.base.metrics import Counters
from wampha.state import route_index, tables
from wampha.state.changes import RouteRemoved, RoutesRemoved
from wampha.state.commands import AddRoute, Command, Incarnation, Leave, RemoveRoute, Report, Up
from wampha.state.disposal import DeferredCleanup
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
def disposal(monkeypatch: pytest.MonkeyPatch) -> DeferredCleanup:
    made = DeferredCleanup()
    made.is_enabled = True
    monkeypatch.setattr(tables, "DISPOSAL", made)
    monkeypatch.setattr(route_index, "_STEP_ROUTES", 1)
    return made


def commands(rng: Random) -> list[Command]:
    alive = [Incarnation(f"n{number}", number) for number in range(3)]
    found: list[Command] = [Up(each, (), "", "") for each in alive]
    for number in range(10, 130):
        owner, kind = rng.choice(alive), rng.choices((AddRoute, RemoveRoute, Leave), (8, 3, 1))[0]
        if kind is Leave:
            alive[alive.index(owner)] = successor = Incarnation(owner.name, number)
            found += [Leave(owner), Up(successor, (), "", "")]
        else:
            found.append(kind(owner, number, rng.choice(("r", "r", "s")), *rng.choice(PATTERNS)))
    return found


def seen(of: Machine) -> object:
    routes = of.tables.routes.items()
    matched = [[each.id for each in index.match(topic)] for _, index in routes for topic in ("a.1", "a.2")]
    by_id = [each for each in range(1000, 1160, 3) if of.tables.subscription("r", each)]
    return [(realm, len(index)) for realm, index in routes], matched, by_id, of.tables.watched, of.snapshot()


def removals(of: Machine) -> object:
    """Return the changes for removed routes in the watched realms, in their order within each realm."""
    changes = [
        each
        for change in of.take_changes()
        for each in (change.changes if isinstance(change, RoutesRemoved) else (change,))
        if isinstance(each, RouteRemoved) and each.realm in of.tables.watched
    ]
    return sorted(changes, key=lambda each: each.realm)


def limit_dictionaries(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    for module in (tables, route_index):
        monkeypatch.setattr(module, "WHOLE_MAX", size)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_tables_look_the_same_whatever_remains_to_be_removed(disposal: DeferredCleanup, seed: int, monkeypatch) -> None:
    rng, eager, lazy, pending = Random(seed), machine(None), machine(), 0
    encoder, expected = lazy.begin_snapshot(), lazy.snapshot()
    for index, command in enumerate(commands(rng), 1):
        limit_dictionaries(monkeypatch, 1000)
        outcome = eager.execute(index, command)
        limit_dictionaries(monkeypatch, 1 + seed % 3 if seed % 2 else 1000)
        assert lazy.execute(index, command) is outcome
        pending += bool(disposal)
        if rng.random() < 0.2:
            next(disposal.steps(), None)
        assert seen(lazy) == seen(eager)
        assert removals(lazy) == removals(eager)
        if not index % 25:
            assert list(iter(encoder.piece, None)) == expected
            lazy.restore(lazy.snapshot())
            encoder, expected = lazy.begin_snapshot(), lazy.snapshot()
    assert pending


def test_a_snapshot_keeps_the_routes_of_a_node_that_dies_while_it_is_written(disposal: DeferredCleanup) -> None:
    lazy, dead = machine(), Incarnation("a", 1)
    log = [Up(dead, (), "", ""), *(AddRoute(dead, number, "r", "exact", f"a.{number}") for number in range(1, 11))]
    for index, command in enumerate(log, 1):
        lazy.execute(index, command)
    expected = lazy.snapshot()
    encoder = lazy.begin_snapshot()
    lazy.execute(20, Leave(dead))
    assert disposal, "the routes were not abandoned"
    assert list(iter(encoder.piece, None)) == expected


def test_rows_share_their_equal_parts_and_a_death_leaves_the_removal_for_later(disposal: DeferredCleanup) -> None:
    lazy, dead, other = machine(), Incarnation("a", 1), Incarnation("b", 2)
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


@pytest.mark.limit("WHOLE_MAX")
def test_no_dictionary_of_routes_grows_beyond_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    limit_dictionaries(monkeypatch, 100)
    made, owner = machine(), Incarnation("a", 1)
    made.execute(1, Up(owner, (), "", ""))
    for number in range(2, 1002):
        made.execute(number, AddRoute(owner, number, "r", "exact", f"a.{number}"))
    index = made.tables.routes["r"]
    assert max(map(len, index._tables["exact"].parts())) == 100
    assert [each.topic for each in index.in_order()] == [f"a.{number}" for number in range(2, 1002)]
    assert len(index) == len(set(index)) == 1000
    assert all(index.match(each.topic) == (each,) for each in index)


def test_a_death_beside_a_meta_subscriber_creates_the_changes_later(disposal: DeferredCleanup) -> None:
    lazy, dead, other = machine(), Incarnation("a", 1), Incarnation("b", 2)
    log = [Up(dead, (), "", ""), Up(other, (), "", ""), AddRoute(other, 1, "r", "prefix", "")]
    for index, command in enumerate([*log, *(AddRoute(dead, n, "r", "exact", f"a.{n}") for n in range(1, 11))], 1):
        lazy.execute(index, command)
    lazy.take_changes()
    lazy.execute(20, Leave(dead))
    many, _ = lazy.take_changes()
    assert len(lazy.tables.routes["r"]._tables["exact"]) == 10
    list(disposal.steps())
    assert [each.topic for each in many.changes] == [f"a.{n}" for n in range(1, 11)]


@pytest.mark.parametrize("size", [5, 30])
def test_a_divided_index_keeps_log_order_when_ids_restart_after_a_hand_over(size: int, monkeypatch) -> None:
    limit_dictionaries(monkeypatch, size)
    standalone, member, owner = machine(), machine(), Incarnation("a", 1)
    member.set_id_offset(0)
    standalone.execute(1, Up(owner, (), "", ""))
    for number in range(2, 50):
        if number == 20:
            member.restore(standalone.snapshot())
        (standalone if number < 20 else member).execute(number, AddRoute(owner, number, "r", "exact", f"a.{number}"))
    assert [each.topic for each in member.tables.routes["r"].in_order()] == [f"a.{number}" for number in range(2, 50)]
