"""A session's events arrive before its testaments and its on_leave, although they use a different link."""

from __future__ import annotations

import pytest

from tests.support.core import Peer
from tests.unit.routing.meta.session_place import ON_LEAVE, Leaving, Place
from wampha.messages.relayed import SessionsReported
from wampha.state.commands import Down, Incarnation, Lead


@pytest.fixture
def leaving() -> Leaving:
    return Leaving()


def test_the_end_of_a_session_waits_for_its_events(leaving: Leaving) -> None:
    assert leaving.told() == []
    assert leaving.session not in leaving.place.a.ledger.tables.session_table.within("realm1")
    leaving.place.cluster.settle()
    assert leaving.told() == ["own", "last", leaving.session]
    assert leaving.place.a.clock.pending() == 0
    assert leaving.place.a.counters["marks_missed"] == 0


def test_subscribers_on_the_home_node_do_not_wait() -> None:
    place = Place("b")
    neighbour = place.watch(ON_LEAVE, place.b)
    peer = place.join()
    peer.client_leaves()
    place.b.tick()
    place.cluster.commit()
    assert [message.payload.args()[0] for message in neighbour.take()] == [peer.session]


def test_the_wait_for_a_mark_times_out(leaving: Leaving) -> None:
    leaving.place.a.tick(0.9)
    assert leaving.told() == []
    leaving.place.a.tick(0.2)
    assert leaving.told() == ["last", leaving.session]
    assert leaving.place.a.counters["marks_missed"] == 1
    leaving.place.cluster.settle()
    assert leaving.told() == ["own"]


def test_one_timeout_covers_all_reports_of_a_node(leaving: Leaving) -> None:
    """Otherwise a node that is unreachable for a minute would delay all meta events by hours."""
    place = leaving.place
    others = [place.b.join() for _ in range(3)]
    for peer in others:
        peer.client_leaves()
        for _ in range(2):  # changes made while a report is in flight go into the next one
            place.b.tick()
            place.cluster.commit()
    place.a.tick(1.1)
    assert leaving.told() == ["last", leaving.session, *(peer.session for peer in others)]
    assert place.a.counters["marks_missed"] == 1


def test_marks_of_other_nodes_do_not_extend_the_wait(leaving: Leaving) -> None:
    place = leaving.place
    for number in range(1, 5):
        place.a.tick(0.3)
        place.a.router.relayed(Incarnation("c", 3), SessionsReported(number))
    assert leaving.told() == ["last", leaving.session]


def test_a_pause_of_this_node_does_not_count_as_waiting(leaving: Leaving) -> None:
    leaving.place.a.clock.stand_still(60.0)
    assert leaving.told() == []
    leaving.place.cluster.settle()
    assert leaving.told() == ["own", "last", leaving.session]


def test_later_log_entries_wait_too_and_keep_their_order(leaving: Leaving) -> None:
    later: Peer = leaving.place.a.join()
    leaving.place.cluster.commit()
    later.client_leaves()
    leaving.place.a.tick()
    leaving.place.cluster.commit()
    assert leaving.told() == []
    leaving.place.cluster.settle()
    assert leaving.told() == ["own", "last", leaving.session, later.session]


def test_the_mark_of_a_dead_node_is_not_awaited(leaving: Leaving) -> None:
    leaving.place.cluster.log.append(Lead(2, "a"))
    leaving.place.cluster.log.append(Down(leaving.place.b.incarnation, 2))
    leaving.place.a.ledger.apply()
    assert leaving.told() == ["last", leaving.session]
    assert leaving.place.a.clock.pending() == 0
    assert leaving.place.a.counters["marks_missed"] == 0


def test_a_node_that_is_fenced_or_stops_waits_for_nothing(leaving: Leaving) -> None:
    assert leaving.place.a.clock.pending() == 1
    leaving.place.a.router.close()
    assert leaving.place.a.clock.pending() == 0


def test_a_node_that_has_stopped_waits_for_nothing() -> None:
    place = Place("b")
    place.watch(ON_LEAVE)
    place.cluster.report_sessions()
    peer = place.join()
    peer.client_leaves()
    place.b.tick()
    place.a.router.close()
    place.cluster.commit()
    assert place.a.clock.pending() == 0
