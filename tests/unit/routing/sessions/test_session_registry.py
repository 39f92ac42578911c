"""Sessions are reported asynchronously, in batches and exactly once, regardless of a proposal's outcome."""

from __future__ import annotations

import pytest

from tests.support.core import ALL, MEANT, Cluster, Node, Reconnect
from wampha.messages.model import Goodbye
from wampha.routing.sessions import session_updates as reporting
from wampha.routing.sessions.end_reasons import ID_TAKEN
from wampha.routing.sessions.session_registry import join_of
from wampha.state.commands import VERSION, Down, Incarnation, Lead, Leave, Outcome, Report, Up
from wampha.state.session_updates import Bequeath, End, Join, Modify


def nodes() -> Cluster:
    return Cluster("a", "b", reports_sessions=True, permissions=(ALL, MEANT))


def rows(node: Node, realm: str = "realm1") -> list[int]:
    return list(node.ledger.tables.session_table.within(realm))


def session_updates(node: Node) -> list[Report]:
    return [command for command in node.ledger.proposed if isinstance(command, Report)]


def kinds(report: Report) -> list[type]:
    return [type(fact) for fact in report.facts]


def test_welcome_does_not_wait_for_the_session_to_reach_all_nodes() -> None:
    cluster = nodes()
    peer = cluster["a"].join()
    assert peer.session
    assert rows(cluster["b"]) == []
    cluster.report_sessions()
    assert rows(cluster["a"]) == rows(cluster["b"]) == [peer.session]
    peer.client_leaves()
    cluster.report_sessions()
    assert rows(cluster["a"]) == rows(cluster["b"]) == []


@pytest.mark.limit("_FACTS_MAX")
def test_a_burst_of_logins_causes_few_reports_one_at_a_time() -> None:
    cluster = nodes()
    a = cluster["a"]
    peers = [a.join() for _ in range(1200)]
    assert not session_updates(a)
    a.clock.advance(0)
    assert len(session_updates(a)) == 1
    while a.ledger.queue:
        cluster.commit()
        a.tick()
    assert [len(report.facts) for report in session_updates(a)] == [500, 500, 200]
    assert [report.number for report in session_updates(a)] == [1, 2, 3]
    assert rows(cluster["b"]) == [peer.session for peer in peers]
    assert a.counters["reports"] == 3


@pytest.mark.limit("_BYTES_MAX")
def test_reports_are_limited_in_bytes() -> None:
    cluster = nodes()
    a = cluster["a"]
    for _ in range(40):
        peer = a.join()
        peer.ask("wamp.session.add_testament", "t.a", ["x" * 15_000], {})
    while a.ledger.queue:
        cluster.commit()
        a.tick()
    sizes = [sum(isinstance(fact, Bequeath) for fact in report.facts) for report in session_updates(a)]
    assert sum(sizes) == 40
    assert max(sizes) == 8
    assert reporting._BYTES_MAX < 2 * 8 * 15_000


def test_a_session_can_join_and_leave_within_one_report() -> None:
    cluster = nodes()
    a = cluster["a"]
    a.join()
    for _ in range(2):
        a.join().client_leaves()
    cluster.report_sessions()
    assert [kinds(report) for report in session_updates(a)] == [[Join, Join, End, Join, End]]


def test_a_report_of_unknown_outcome_is_repeated_unchanged_and_takes_effect_once() -> None:
    cluster = nodes()
    a, b = cluster["a"], cluster["b"]
    peer = a.join()
    a.clock.advance(0)
    lost, outcome = a.ledger.forget()
    peer.client_leaves()
    outcome(Outcome.UNKNOWN)
    a.tick()
    assert a.counters["reports_repeated"] == 1
    again, _ = a.ledger.queue[0]
    assert again == lost
    a.log.append(lost)  # the first proposal is committed after all, before the second
    cluster.report_sessions()
    assert rows(a) == rows(b) == []
    assert a.counters["commands_stale"] == b.counters["commands_stale"] == 1
    assert [kinds(report) for report in session_updates(a)] == [[Join], [Join], [End]]


def test_a_missing_outcome_does_not_block_reports_once_the_table_shows_it() -> None:
    cluster = nodes()
    a = cluster["a"]
    a.join()
    a.clock.advance(0)
    command, _ = a.ledger.forget()
    a.log.append(command)
    a.join()
    cluster.report_sessions()
    assert len(rows(cluster["b"])) == 2


def test_a_migrated_session_is_listed_once_and_unchanged() -> None:
    cluster = nodes()
    a, b = (cluster[name].router.session_manager for name in "ab")
    session = a.sessions[cluster["a"].join().session]
    a.session_registry.session_updates.report(Modify("realm1", session.id, {"colour": "red"}))
    cluster.report_sessions()
    b.session_registry.came(session, join_of(session, session.client.peer))
    cluster.report_sessions()
    (member,) = cluster["a"].ledger.tables.session_table
    assert (member.owner.name, member.more) == ("b", {"colour": "red"})


def test_a_duplicate_id_on_the_same_node_is_refused() -> None:
    a = nodes()["a"]
    draw(a, [77, 77])
    first, second = a.join(), a.join()
    assert first.session == 77
    assert isinstance(second.opening[0], Reconnect), "the client reconnects and gets another id"
    assert a.router.sessions() == 1


def test_of_two_sessions_with_one_id_the_later_is_ended_and_the_first_stays() -> None:
    cluster = nodes()
    for node in cluster.nodes.values():
        draw(node, [77])
    first, second = cluster["a"].join(), cluster["b"].join()
    assert first.session == second.session == 77
    cluster.report_sessions()
    assert second.take() == [Reconnect(ID_TAKEN.message or "", True)], "the client reconnects and gets another id"
    assert not first.take()
    assert rows(cluster["a"]) == rows(cluster["b"]) == [77]
    assert cluster["a"].ledger.tables.session_table.owned(cluster["a"].incarnation)


def draw(node: Node, sessions: list[int]) -> None:
    """Let the node's next sessions have these ids."""
    node.router.session_manager.authentication._ids = Draws(sessions)  # type: ignore[misc, assignment]


class Draws:
    """An id generator with predetermined ids."""

    def __init__(self, sessions: list[int]) -> None:
        self._sessions = sessions

    def session(self) -> int:
        return self._sessions.pop(0)


def test_sessions_of_a_dead_incarnation_are_removed_and_reports_restart() -> None:
    cluster = nodes()
    a = cluster["a"]
    a.join()
    cluster.report_sessions()
    cluster.log.append(Lead(2, "b"))
    cluster.log.append(Down(a.incarnation, 2))
    a.ledger.incarnation = Incarnation("a", 2)
    a.router.fenced("dead")
    cluster.log.append(Up(a.ledger.incarnation, (a.incarnation.id,), "", "", VERSION))
    cluster.settle()
    assert rows(cluster["b"]) == []
    peer = a.join()
    cluster.report_sessions()
    assert rows(a) == rows(cluster["b"]) == [peer.session]
    assert session_updates(a)[-1].number == 1


def test_a_node_that_leaves_reports_nothing_more() -> None:
    cluster = nodes()
    a = cluster["a"]
    peer = a.join()
    cluster.report_sessions()
    a.router.close()
    assert peer.client.finished
    a.tick()
    assert not a.ledger.queue
    cluster.log.append(Leave(a.incarnation))
    cluster.settle()
    assert rows(cluster["b"]) == []


def test_a_kill_inside_a_snapshot_ends_the_session() -> None:
    cluster = nodes()
    a, b = cluster["a"], cluster["b"]
    killed, killer = a.join(), b.join()
    cluster.report_sessions()
    killer.ask("wamp.session.kill", killed.session)
    cluster.hear("b")
    b.ledger.commit()
    a.ledger.install(b.ledger.machine, b.ledger.applied)
    (goodbye,) = killed.take()
    assert (goodbye.reason, goodbye.details) == ("wamp.close.killed", {})
    cluster.report_sessions()
    assert rows(a) == rows(b) == [killer.session]
    assert not a.ledger.tables.session_table.killed(a.incarnation)


def test_sessions_of_a_node_declared_dead_end_by_fencing_and_not_by_a_kill() -> None:
    for by_snapshot in (False, True):
        cluster = nodes()
        a, b = cluster["a"], cluster["b"]
        peer = a.join()
        cluster.report_sessions()
        cluster.log.append(Down(a.incarnation, 1))
        b.ledger.apply()
        if by_snapshot:
            a.ledger.install(b.ledger.machine, b.ledger.applied)
        else:
            a.ledger.apply()
        assert a.incarnation.id in a.ledger.tables.dead
        assert peer.take() == []
        a.ledger.incarnation = Incarnation("a", 999)
        a.router.fenced("this node was declared dead")
        assert isinstance(peer.one(), Reconnect)


def test_a_fact_inside_a_snapshot_reports_an_unknown_outcome() -> None:
    cluster = nodes()
    a, b = cluster["a"], cluster["b"]
    killed, killer = a.join(), b.join()
    cluster.report_sessions()
    killer.ask("wamp.session.kill_all")
    cluster.hear("b")
    b.ledger.claim_at_once = True
    command, outcome = b.ledger.forget()
    cluster.log.append(command)
    a.ledger.apply()
    b.ledger.install(a.ledger.machine, a.ledger.applied)
    outcome(Outcome.UNKNOWN)
    assert killer.one().error == "wamp.error.unavailable"
    assert isinstance(killed.one(), Goodbye)


@pytest.mark.limit("decide_timeout_s")
def test_an_undecided_request_is_refused_although_it_may_take_effect() -> None:
    cluster = nodes()
    a = cluster["a"]
    peer = a.join()
    cluster.report_sessions()
    peer.ask("wamp.session.add_testament", "t.a", [], {})
    a.ledger.forget()
    a.tick(9.9)
    assert not peer.take()
    a.tick(0.2)
    error = peer.one()
    assert error.error == "wamp.error.unavailable"
    assert a.counters["wants_timed_out"] == 1
    assert not peer.client.finished
