"""A kill of very many sessions enters the log in portions (rule 625)."""

from __future__ import annotations

import pytest

from tests.unit.routing.meta.session_place import Place
from wampha.messages.model import Event
from wampha.routing.meta import large_kills
from wampha.state.commands import Report
from wampha.state.session_updates import Kill


@pytest.fixture(autouse=True)
def small_sizes(monkeypatch):
    monkeypatch.setattr(large_kills, "WHOLE_KILL_ROWS", 7)
    monkeypatch.setattr(large_kills, "PORTION_ROWS", 4)


def guests(place, count):
    """Return sessions that each count as two rows, because they have a testament."""
    peers = [place.join(role="guest") for _ in range(count)]
    for peer in peers:
        place.result("add_testament", "t.last", [peer.session], {}, by=peer)
    return peers


def kills_per_entry(place):
    reports = (each for each in place.a.ledger.proposed if isinstance(each, Report))
    counts = (sum(isinstance(fact, Kill) for fact in report.facts) for report in reports)
    return [count for count in counts if count]


def finish(place):
    for _ in range(3):
        place.cluster.report_sessions()


@pytest.mark.parametrize("home", "ab")
@pytest.mark.parametrize(("count", "entries"), [(3, [1]), (5, [2, 2, 1])])
def test_a_large_kill_ends_the_same_sessions_in_several_entries(home, count, entries):
    place = Place(home)
    watcher = place.watch("t.last")
    killed = guests(place, count)
    caller = place.join(place.a, role="guest")
    caller.ask("wamp.session.kill_by_authrole", "guest", reason="com.example.enough")
    finish(place)
    assert kills_per_entry(place) == entries
    assert caller.one().payload.args() == [count]
    assert [peer.one().reason for peer in killed] == count * ["com.example.enough"]
    wills = [each.payload.args()[0] for each in watcher.take() if isinstance(each, Event)]
    assert wills == [peer.session for peer in killed]
    assert place.result("list", ["guest"]) == [[caller.session]]


def test_kill_all_stays_whole_and_publishes_no_testament():
    place = Place("b")
    place.caller = place.watch("t.last")
    guests(place, 5)
    place.caller.ask("wamp.session.kill_all")
    finish(place)
    assert kills_per_entry(place) == [1]
    assert place.caller.one().payload.args() == [6]


def test_an_unconfirmed_portion_ends_the_kill_with_an_error():
    place = Place("b")
    guests(place, 5)
    place.caller.ask("wamp.session.kill_by_authrole", "guest")
    place.cluster.hear("a")
    place.a.run(place.a.limits.decide_timeout_s + 1)
    assert place.caller.one().error == "wamp.error.unavailable"
    finish(place)
    assert kills_per_entry(place) == [2]
