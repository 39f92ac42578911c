"""A kill or a logout ends a resumable session wherever it is: waiting, moving, moved, or lost with its node."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.core import ALL, MEANT, Cluster, Node, Peer, RecorderClient
from tests.support.default_rules import rules_with
from tests.unit.routing.browsers import SECOND, Browser
from tests.unit.routing.resuming import GRACE_S, RULES
from tests.unit.routing.steps import run
from wampha.admin.actions.kills import Kills
from wampha.admin.http.server import HttpRequest
from wampha.auth.cookie import LOGOUT
from wampha.messages.model import Abort, Goodbye, Result, Welcome
from wampha.names.peer import ClientAddress
from wampha.routing.rules.permissions import Permissions
from wampha.state.commands import Report
from wampha.state.session_updates import AnyFact, Come, Revive

KILLS: dict[str, Any] = {"kill": None, "kill_by_authid": "joe", "kill_by_authrole": "user", "kill_all": None}


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c", resumption=RULES, reports_sessions=True, permissions=[ALL, MEANT])


def logged_in(cluster: Cluster) -> Welcome:
    """Open joe's resumable session at node a, with a cookie."""
    welcome: Welcome = Browser(cluster["a"], authid="joe", resumable=True).last
    cluster.report_sessions()
    return welcome


def resuming(node: Node, welcome: Welcome) -> Browser:
    """Send the token without the cookie."""
    return Browser(node, None, resume_session=welcome.session, resume_token=welcome.details["resume_token"])


def kill(admin: Peer, procedure: str, session: int, **kwargs: str) -> None:
    args = [] if procedure == "kill_all" else [KILLS[procedure] or session]
    admin.ask(f"wamp.session.{procedure}", *args, **kwargs)


def answer(cluster: Cluster, admin: Peer) -> Any:
    run(cluster, 0.3)
    result = admin.one()
    assert isinstance(result, Result), result
    return result.payload.args()


def assert_stays_out(cluster: Cluster, welcome: Welcome) -> None:
    """Try every node, and a new one that has the tables but did not see the kill."""
    late = cluster.add("d")
    late.router.session_manager.session_registry._kills.clear()
    for node in cluster.nodes.values():
        again = resuming(node, welcome)
        run(cluster, 0.1)
        assert isinstance(again.last, Abort) and again.last.reason == "wamp.error.no_such_session"
        assert welcome.session not in node.router.session_manager.sessions
        assert node.ledger.tables.session_table.get("realm1", welcome.session) is None


@pytest.mark.parametrize("procedure", KILLS)
@pytest.mark.parametrize("dies", ["before the call", "before the log has the kill"])
def test_a_kill_ends_and_lists_a_session_whose_node_died(cluster: Cluster, procedure: str, dies: str) -> None:
    joe, admin = logged_in(cluster), cluster["c"].join()
    cluster.report_sessions()
    if dies == "before the call":
        cluster.die("a")
    kill(admin, procedure, joe.session)
    if dies != "before the call":
        cluster.hear("c")
        assert cluster["c"].ledger.queue
        cluster.die("a")
    assert answer(cluster, admin) == {"kill": [], "kill_by_authid": [[joe.session]]}.get(procedure, [1])
    assert not list(cluster["b"].ledger.tables.session_table.locks)
    assert_stays_out(cluster, joe)


def test_killing_a_lost_session_publishes_no_event_and_spares_others(cluster: Cluster) -> None:
    logged_in(cluster)
    eva, admin = Browser(cluster["a"], SECOND, authid="eva", resumable=True).last, cluster["c"].join()
    cluster.report_sessions()
    cluster.die("a")
    watcher = cluster.subscribed("b", "wamp.session.on_", match="prefix")
    cluster.report_sessions()
    kill(admin, "kill_by_authid", 0)
    answer(cluster, admin)
    assert watcher.take() == []
    again = resuming(cluster["b"], eva)
    run(cluster)
    assert isinstance(again.last, Welcome)


def test_a_kill_removes_an_expired_session_but_does_not_list_it(cluster: Cluster) -> None:
    joe, admin = logged_in(cluster), cluster["c"].join()
    cluster.die("a")
    cluster["c"].clock.advance(GRACE_S + 1)
    kill(admin, "kill_by_authid", joe.session)
    assert answer(cluster, admin) == [[]]
    assert_stays_out(cluster, joe)


def test_the_kill_command_ends_a_session_whose_node_died(cluster: Cluster) -> None:
    joe, node, told = logged_in(cluster), cluster["c"], list[Any]()
    cluster.die("a")
    kills = Kills(
        ledger=node.ledger,
        session_updates=node.router._clients.registry.session_updates,
        clock=node.clock,
        inboxes=node.router.inboxes,
    )
    request = HttpRequest({"session": str(joe.session)}, "")
    kills.routes()["/kill"]["POST"](request, told.append)
    run(cluster)
    assert [response.status for response in told] == [200]
    assert_stays_out(cluster, joe)


@pytest.mark.parametrize("how", ["moved", "revived"])
def test_a_killed_session_that_an_older_node_resumes_is_killed_again(cluster: Cluster, how: str) -> None:
    joe, admin, older = logged_in(cluster), cluster["c"].join(), cluster["b"].incarnation
    table = cluster["c"].ledger.tables.session_table
    names = (joe.session, "realm1", "joe", "user", "ticket", "static")
    fact: AnyFact = Come(*names)
    if how == "revived":
        fact = Revive(*names, digest=table.locks.active()[joe.session].digest)
        cluster.die("a")
    cluster.report_sessions()
    kill(admin, "kill", joe.session)
    cluster.hear("c")
    cluster["c"].ledger.commit()
    if how == "moved":
        cluster.die("a")  # until then the table reserves the session's id
    cluster.log.append(Report(older, table.reported(older).number + 1, (fact,)))
    cluster.nodes.pop("b")
    cluster["c"].ledger.apply()
    assert table.get("realm1", joe.session) is not None
    run(cluster)
    assert table.get("realm1", joe.session) is None


@pytest.mark.parametrize("where", ["moved", "moved twice", "revived", "lost"])
def test_a_logout_ends_a_session_that_is_resumed_without_the_cookie(cluster: Cluster, where: str) -> None:
    joe, program = logged_in(cluster), None
    if where in ("revived", "lost"):
        cluster.die("a")
    for name in {"moved": "b", "moved twice": "cb", "revived": "b", "lost": ""}[where]:
        program = resuming(cluster[name], joe)
        run(cluster)
        joe = program.last
    Browser(cluster["c"]).log_out()
    run(cluster)
    assert program is None or (isinstance(program.last, Goodbye) and program.last.reason == LOGOUT)
    assert_stays_out(cluster, joe)


def test_a_lost_session_stays_out_after_the_record_of_the_logout_expired(cluster: Cluster) -> None:
    joe = logged_in(cluster)
    cluster.die("a")
    Browser(cluster["c"]).log_out()
    run(cluster)
    for node in cluster.nodes.values():
        node.ledger.tables.cookies.end_periods(100)
    assert_stays_out(cluster, joe)


def test_a_logout_that_a_snapshot_skips_ends_the_session(cluster: Cluster) -> None:
    browser = Browser(cluster["a"], authid="joe")
    cluster.report_sessions()
    Browser(cluster["c"]).log_out()
    cluster["c"].ledger.commit()
    cluster["a"].ledger.install(cluster["c"].ledger.machine, cluster["c"].ledger.applied)
    assert isinstance(browser.last, Goodbye) and browser.last.reason == LOGOUT


def test_a_kill_with_the_reason_logout_ends_the_cookie_of_a_lost_session(cluster: Cluster) -> None:
    joe, admin = logged_in(cluster), cluster["c"].join()
    Browser(cluster["b"], SECOND, authid="eva")
    cluster.die("a")
    kill(admin, "kill", joe.session, reason=LOGOUT)
    answer(cluster, admin)
    assert isinstance(Browser(cluster["b"]).last, Abort)
    assert Browser(cluster["b"], SECOND).method == "cookie"


def shuffle(cluster: Cluster, chance: random.Random, steps: int) -> None:
    """Let single messages, log entries and ticks happen in a random order."""
    for _ in range(steps):
        node = chance.choice(list(cluster.nodes.values()))
        wires = [pair for pair, wire in cluster.wires.items() if wire]
        step = chance.randrange(8)
        if step == 0:
            node.ledger.commit()
        elif step == 1:
            node.ledger.apply()
        elif step == 2:
            node.ledger.claim(min(each.ledger.applied for each in cluster.nodes.values()))
        elif step == 3:
            node.tick(0.02)
        elif wires:
            cluster.carry(*chance.choice(wires), count=1)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["kill", "logout"])
def test_a_session_stays_out_however_its_resume_races_with_its_end(how: str) -> None:
    for seed in range(60):
        cluster = Cluster("a", "b", "c", resumption=RULES, reports_sessions=True, permissions=[ALL, MEANT])
        chance, joe, admin = random.Random(seed), logged_in(cluster), cluster["c"].join()
        program = resuming(cluster["b"], joe)
        shuffle(cluster, chance, chance.randrange(150))
        if seed % 3 == 0:
            cluster.die("a")
            if chance.randrange(2):
                program = resuming(cluster["b"], joe)
        if how == "kill":
            kill(admin, "kill_by_authid", joe.session)
        else:
            Browser(cluster["c"]).log_out()
        shuffle(cluster, chance, 200)
        run(cluster, 0.1)
        assert how != "kill" or admin.one().payload.args() == [[joe.session]], seed
        assert not program.client_handler.established, seed
        assert_stays_out(cluster, joe)


def test_a_move_waits_for_the_old_node_s_reports(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A late report would put the session's row at the wrong node, where a kill by id could miss it."""
    joe = logged_in(cluster)
    with monkeypatch.context() as patch:
        ledger = cluster["a"].ledger
        late: list[Any] = []
        patch.setattr(ledger, "propose", lambda *proposal: late.append(proposal))
        moved = resuming(cluster["b"], resuming(cluster["a"], joe).last)
        run(cluster)
    ledger.queue.extend(late)
    run(cluster)
    assert isinstance(moved.last, Welcome)
    assert joe.session in cluster["c"].ledger.tables.session_table.owned(cluster["b"].incarnation)


@pytest.mark.parametrize("name", "ab")
def test_the_meta_api_shows_the_address_of_the_new_connection(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    joe, admin = logged_in(cluster), cluster["c"].join()
    watcher = cluster.subscribed("c", "wamp.session.on_", match="prefix")
    cluster.report_sessions()
    watcher.take()
    monkeypatch.setattr(RecorderClient, "peer", ClientAddress("tcp4:192.0.2.9:1", "192.0.2.9", "rawsocket", "cbor"))
    resuming(cluster[name], joe)
    run(cluster)
    admin.ask("wamp.session.get", joe.session)
    (details,) = answer(cluster, admin)
    assert details["transport"] == {"type": "rawsocket", "protocol": "cbor", "peer": "tcp4:192.0.2.9:1"}
    assert watcher.take() == []


@pytest.mark.parametrize("name", "ab")
@pytest.mark.parametrize("headers", [{}, {"x-forwarded-for": "192.0.2.9"}])
def test_details_like_crossbar_show_the_headers_of_the_new_connection(
    monkeypatch: pytest.MonkeyPatch, name: str, headers: dict[str, str]
) -> None:
    cluster, transport = (
        Cluster("a", "b", reports_sessions=True),
        {"http_headers_received": {"x-forwarded-for": "192.0.2.8"}},
    )
    rules = rules_with("realm1", {"user": Permissions((ALL,))}, resumption=RULES, sessions_like_crossbar=True)
    for node in cluster.nodes.values():
        node.router.reconfigure([rules])
    monkeypatch.setattr(RecorderClient, "connection_details", lambda _: transport)
    joe, admin = logged_in(cluster), cluster["b"].join()
    transport["http_headers_received"] = headers
    resuming(cluster[name], joe)
    run(cluster)
    admin.ask("wamp.session.get", joe.session)
    assert answer(cluster, admin)[0]["transport"]["http_headers_received"] == headers
