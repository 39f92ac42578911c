"""Sessions are reported in batches, exactly once, whatever becomes of a proposal; nobody waits for it."""

from __future__ import annotations

from tests.support.core import ALL, MEANT, Cluster, Node, SentBack
from wampha.messages.model import Goodbye
from wampha.routing.sessions import session_updates as reporting
from wampha.routing.sessions.end_reasons import ID_TAKEN
from wampha.routing.sessions.session_registry import join_of
from wampha.state.commands import Down, Lead, Leave, Outcome, Owner, Report, Up
from wampha.state.session_updates import Bequeath, End, Join, Modify


def nodes() -> Cluster:
    return Cluster("a", "b", attends=True, permissions=(ALL, MEANT))


def rows(node: Node, realm: str = "realm1") -> list[int]:
    return list(node.ledger.tables.session_table.within(realm))


def session_updates(node: Node) -> list[Report]:
    return [command for command in node.ledger.proposed if isinstance(command, Report)]


def kinds(report: Report) -> list[type]:
    return [type(fact) for fact in report.facts]


def test_welcome_does_not_wait_and_the_session_stands_on_every_node_soon_after() -> None:
    cluster = nodes()
    peer = cluster["a"].join()
    assert peer.session
    assert rows(cluster["b"]) == []
    cluster.attend()
    assert rows(cluster["a"]) == rows(cluster["b"]) == [peer.session]
    peer.client_leaves()
    cluster.attend()
    assert rows(cluster["a"]) == rows(cluster["b"]) == []


def test_a_storm_of_logins_is_few_reports_and_one_at_a_time() -> None:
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


def test_reports_are_bounded_in_bytes() -> None:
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


def test_a_session_that_comes_and_goes_within_one_report_has_come_and_has_gone() -> None:
    cluster = nodes()
    a = cluster["a"]
    a.join()
    for _ in range(2):
        a.join().client_leaves()
    cluster.attend()
    assert [kinds(report) for report in session_updates(a)] == [[Join, Join, End, Join, End]]


def test_a_report_of_unknown_outcome_is_proposed_again_as_it_was_and_takes_effect_once() -> None:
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
    a.log.append(lost)  # the first one surfaces after all, before the second
    cluster.attend()
    assert rows(a) == rows(b) == []
    assert a.counters["commands_stale"] == b.counters["commands_stale"] == 1
    assert [kinds(report) for report in session_updates(a)] == [[Join], [Join], [End]]


def test_an_outcome_that_never_comes_keeps_nothing_back_once_the_table_shows_it() -> None:
    cluster = nodes()
    a = cluster["a"]
    a.join()
    a.clock.advance(0)
    command, _ = a.ledger.forget()
    a.log.append(command)
    a.join()
    cluster.attend()
    assert len(rows(cluster["b"])) == 2


def test_a_session_that_comes_from_another_node_is_there_once_and_as_it_was() -> None:
    cluster = nodes()
    a, b = (cluster[name].router.session_manager for name in "ab")
    session = a.sessions[cluster["a"].join().session]
    a.session_registry.session_updates.report(Modify("realm1", session.id, {"colour": "red"}))
    cluster.attend()
    b.session_registry.came(session, join_of(session, "tcp4:192.0.2.1:50000 websocket json"))
    cluster.attend()
    (member,) = cluster["a"].ledger.tables.session_table
    assert (member.owner.name, member.more) == ("b", {"colour": "red"})


def test_who_draws_the_id_of_a_session_of_the_same_node_gets_none() -> None:
    a = nodes()["a"]
    draw(a, [77, 77])
    first, second = a.join(), a.join()
    assert first.session == 77
    assert isinstance(second.opening[0], SentBack), "it comes back, and gets another one"
    assert a.router.sessions() == 1


def test_of_two_sessions_with_one_id_the_later_is_ended_and_the_first_stays() -> None:
    cluster = nodes()
    for node in cluster.nodes.values():
        draw(node, [77])
    first, second = cluster["a"].join(), cluster["b"].join()
    assert first.session == second.session == 77
    cluster.attend()
    assert second.take() == [SentBack(ID_TAKEN.message or "", True)], "it comes back, and gets another one"
    assert not first.take()
    assert rows(cluster["a"]) == rows(cluster["b"]) == [77]
    assert cluster["a"].ledger.tables.session_table.owned(cluster["a"].owner)


def draw(node: Node, sessions: list[int]) -> None:
    """Let the node's next sessions have these ids."""
    node.router.session_manager.authentication._ids = Draws(sessions)  # type: ignore[misc, assignment]


class Draws:
    """Ids that are known."""

    def __init__(self, sessions: list[int]) -> None:
        self._sessions = sessions

    def session(self) -> int:
        return self._sessions.pop(0)


def test_a_dead_incarnation_s_sessions_go_and_the_next_one_reports_anew() -> None:
    cluster = nodes()
    a = cluster["a"]
    a.join()
    cluster.attend()
    cluster.log.append(Lead(2, "b"))
    cluster.log.append(Down(a.owner, 2))
    a.ledger.owner = Owner("a", 2)
    a.router.fenced("dead")
    cluster.log.append(Up(a.ledger.owner, (a.owner.incarnation,), "", ""))
    cluster.settle()
    assert rows(cluster["b"]) == []
    peer = a.join()
    cluster.attend()
    assert rows(a) == rows(cluster["b"]) == [peer.session]
    assert session_updates(a)[-1].number == 1


def test_a_node_that_leaves_reports_nothing_more() -> None:
    cluster = nodes()
    a = cluster["a"]
    peer = a.join()
    cluster.attend()
    a.router.close()
    assert peer.client.finished
    a.tick()
    assert not a.ledger.queue
    cluster.log.append(Leave(a.owner))
    cluster.settle()
    assert rows(cluster["b"]) == []


def test_a_node_that_took_a_snapshot_in_place_of_a_kill_ends_the_session() -> None:
    cluster = nodes()
    a, b = cluster["a"], cluster["b"]
    killed, killer = a.join(), b.join()
    cluster.attend()
    killer.ask("wamp.session.kill", killed.session)
    cluster.hear("b")
    b.ledger.commit()
    a.ledger.install(b.ledger.machine, b.ledger.applied)
    (goodbye,) = killed.take()
    assert (goodbye.reason, goodbye.details) == ("wamp.close.killed", {})
    cluster.attend()
    assert rows(a) == rows(b) == [killer.session]
    assert not a.ledger.tables.session_table.killed(a.owner)


def test_sessions_of_a_node_that_was_declared_dead_were_not_killed_and_wait_for_the_fence() -> None:
    for by_snapshot in (False, True):
        cluster = nodes()
        a, b = cluster["a"], cluster["b"]
        peer = a.join()
        cluster.attend()
        cluster.log.append(Down(a.owner, 1))
        b.ledger.apply()
        if by_snapshot:
            a.ledger.install(b.ledger.machine, b.ledger.applied)
        else:
            a.ledger.apply()
        assert a.owner.incarnation in a.ledger.tables.dead
        assert peer.take() == []
        a.ledger.owner = Owner("a", 999)
        a.router.fenced("this node was declared dead")
        assert isinstance(peer.one(), SentBack)


def test_who_waits_for_what_a_snapshot_skipped_is_told_that_it_is_not_known() -> None:
    cluster = nodes()
    a, b = cluster["a"], cluster["b"]
    killed, killer = a.join(), b.join()
    cluster.attend()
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


def test_what_is_not_decided_in_time_is_refused_though_it_may_come_about() -> None:
    cluster = nodes()
    a = cluster["a"]
    peer = a.join()
    cluster.attend()
    peer.ask("wamp.session.add_testament", "t.a", [], {})
    a.ledger.forget()
    a.tick(9.9)
    assert not peer.take()
    a.tick(0.2)
    error = peer.one()
    assert error.error == "wamp.error.unavailable"
    assert a.counters["wants_timed_out"] == 1
    assert not peer.client.finished
