"""A login cookie works on every node until its user logs out."""

from __future__ import annotations

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import ALL, MEANT, Cluster, Node, Reconnect, RecorderClient, hello
from tests.unit.routing.browsers import FIRST, LISTENER_AUTH, SECOND, Browser, approve_everybody, path
from tests.unit.routing.resuming import RULES
from tests.unit.routing.steps import run
from wampha.auth.cookie import LOGOUT, METHOD, Cookie, digest_of
from wampha.auth.digests import evidence, stable_digest
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import Principals
from wampha.auth.steps import BrowserCookie
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.limits import Limits
from wampha.messages.model import Abort, Goodbye, Welcome
from wampha.state.commands import EndPeriod, ForgetCookie, Identity, Outcome, RememberCookie
from wampha.state.cookie_table import PERIOD_S


def test_a_cookie_works_on_every_node() -> None:
    cluster = Cluster("a", "b")
    assert isinstance(Browser(cluster["a"]).last, Abort), "nobody knows the cookie, and there is no authid"
    assert Browser(cluster["a"], authid="joe").method == "ticket"
    cluster.settle()
    for name in "ab":
        browser = Browser(cluster[name])
        assert (browser.method, browser.last.details["authid"]) == ("cookie", "joe")
        assert cluster[name].router.session_manager.knows_cookie(FIRST.value)
    assert isinstance(Browser(cluster["b"], SECOND).last, Abort)
    assert isinstance(Browser(cluster["b"], None).last, Abort)
    assert cluster["a"].counters["cookies_remembered"] == 1
    assert FIRST.value not in str(cluster["a"].audit) + str(cluster["b"].audit) + str(cluster.log.entries)


def test_a_cookie_works_for_a_redirected_client_that_asks_for_the_same_realm() -> None:
    tickets = Ticket(Principals({"tom": TicketHolder("user", "realm1", "right")}, b"k" * 32, TicketHolder))
    by = ListenerAuth({"ticket": tickets, METHOD: Cookie({"ticket": tickets.source})}, sending=["ticket", METHOD])
    for cookie, realm in ((FIRST, "nowhere"), (SECOND, None)):
        node = Node()
        assert Browser(node, cookie, authid="tom", realm=realm, by=by).method == "ticket"
        windows = [Browser(node, cookie, realm=realm, by=by, methods=("cookie",)) for _ in range(2)]
        for window in windows:
            assert (window.method, window.last.details["realm"]) == ("cookie", "realm1")
        windows[0].log_out()
        assert isinstance(windows[1].last, Goodbye)
        assert isinstance(Browser(node, cookie, realm=realm, by=by).last, Abort)


# The row that every release writes for joe's cookie, and the only row that older releases read.
JOE = Identity("realm1", "joe", "ticket", evidence(FIRST.value, stable_digest(TicketHolder("user"))))


@pytest.mark.parametrize("other", [path("staff"), path("customers", "realm2")], ids=["procedure", "realm"])
def test_a_cookie_opens_only_paths_with_the_same_authenticator_on_every_node(other: ListenerAuth) -> None:
    cluster = Cluster("a", "b")
    approve_everybody(*cluster.nodes.values())
    assert Browser(cluster["a"], authid="joe", by=path("customers")).method == "ticket"
    cluster.settle()
    for node in cluster.nodes.values():
        assert isinstance(Browser(node, by=other, methods=("cookie",)).last, Abort)
        assert Browser(node, by=path("customers")).method == "cookie"
        assert node.ledger.tables.cookies.identity(digest_of(FIRST.value)) == JOE


def test_the_same_name_at_another_authenticator_is_another_user() -> None:
    node = Node()
    approve_everybody(node)
    customer = Browser(node, authid="joe", by=path("customers"))
    assert Browser(node, authid="joe", by=path("staff")).method == "ticket"
    assert isinstance(customer.last, Goodbye) and not node.router.session_manager.knows_cookie(FIRST.value)


@pytest.mark.parametrize(("second", "method"), [("customers", "cookie"), ("staff", "ticket")])
def test_a_cookie_of_an_older_release_works_if_only_one_authenticator_can_be_its_source(
    second: str, method: str
) -> None:
    node = Node()
    approve_everybody(node)
    node.listener_auths[:] = [path("customers"), path(second), LISTENER_AUTH]
    node.ledger.propose(RememberCookie(node.incarnation, digest_of(FIRST.value), JOE, 9, 9), lambda _: None)
    assert Browser(node, authid="joe", by=node.listener_auths[1]).method == method


def test_bindings_do_not_count_against_the_limit_of_cookies() -> None:
    node = Node(limits=Limits(cookies_max=3))
    approve_everybody(node)
    cookies = [BrowserCookie(letter * 24, 60.0) for letter in "abcdefghij"]
    for cookie in cookies:
        Browser(node, cookie, authid="joe", by=path("customers"))
    known = [cookie for cookie in cookies if node.router.session_manager.knows_cookie(cookie.value)]
    assert known == cookies[-3:]
    for cookie in known:
        assert isinstance(Browser(node, cookie, by=path("staff"), methods=("cookie",)).last, Abort)


def test_a_cookie_is_known_in_its_realm_only() -> None:
    node = Node()
    Browser(node, authid="joe")
    assert Browser(node).method == "cookie"
    assert Browser(node, authid="joe", realm="realm2").method == "ticket"
    assert Browser(node).method == "cookie", "and that one has changed nothing"


def test_a_logout_ends_the_browsers_other_sessions_and_invalidates_the_cookie() -> None:
    cluster = Cluster("a", "b")
    first = Browser(cluster["a"], authid="joe")
    cluster.settle()
    second, other = Browser(cluster["b"]), Browser(cluster["b"], SECOND, authid="joe")
    cluster.settle()
    first.log_out()
    assert isinstance(first.last, Goodbye)
    cluster.settle()
    assert isinstance(second.last, Goodbye) and second.last.reason == LOGOUT
    assert other.method == "ticket", "another browser of the same user stays"
    for name in "ab":
        assert isinstance(Browser(cluster[name]).last, Abort)
        assert not cluster[name].router.session_manager.knows_cookie(FIRST.value), "the browser is given another cookie"
        assert Browser(cluster[name], SECOND).method == "cookie"
    assert [kind for kind, _ in cluster["a"].audit if kind == "logged_out"] == ["logged_out"]
    assert cluster["a"].counters["cookies_forgotten"] == 1


def test_a_logout_on_a_standalone_node_sends_one_goodbye_and_allows_another_hello() -> None:
    """A standalone node commits at once, while it is still handling the GOODBYE."""
    node = Node()
    first, second = Browser(node, authid="joe"), Browser(node)
    first.log_out()
    for browser in (first, second):
        assert [type(message) for message in browser.client.sent].count(Goodbye) == 1
    first.client_handler.receive(hello("realm1", authmethods=["ticket"], authid="joe"))
    first.client_handler.receive(autobahn.Authenticate("right"))
    assert first.method == "ticket"


def test_a_session_that_was_resumed_at_another_node_ends_with_its_user_s_logout() -> None:
    cluster = Cluster("a", "b", resumption=RULES)
    first = Browser(cluster["a"], authid="joe")
    cluster.settle()
    second = Browser(cluster["a"], resumable=True)
    assert second.method == "cookie"
    session, token = second.last.session, second.last.details["resume_token"]
    second.client_handler.lost()
    run(cluster)
    resumed = Browser(cluster["b"], resume_session=session, resume_token=token)
    run(cluster)
    assert isinstance(resumed.last, Welcome) and resumed.last.session == session
    first.log_out()
    cluster.settle()
    assert isinstance(resumed.last, Goodbye) and resumed.last.reason == LOGOUT
    for node in cluster.nodes.values():
        assert not node.router.session_manager._cookies._by_session


def test_a_second_login_in_the_same_browser_can_log_out() -> None:
    node = Node()
    first, second = Browser(node, authid="joe"), Browser(node, authid="joe", methods=("ticket",))
    assert second.method == "ticket"
    second.log_out()
    assert isinstance(first.last, Goodbye) and first.last.reason == LOGOUT
    assert isinstance(Browser(node).last, Abort)


def test_a_logout_stops_a_cookie_login_in_progress() -> None:
    cluster = Cluster("a", "b")
    first = Browser(cluster["a"], authid="joe")
    cluster.settle()
    cluster["b"].ledger.serve(False)
    second = Browser(cluster["b"])
    assert not second.client.sent, "it is let in when its node serves again"
    first.log_out()
    cluster.settle()
    cluster["b"].ledger.serve(True)
    assert isinstance(second.last, Reconnect), "it may try again, and is asked for a proof then"


def test_an_ordinary_goodbye_is_no_logout() -> None:
    node = Node()
    Browser(node, authid="joe").client_handler.receive(autobahn.Goodbye())
    assert Browser(node).method == "cookie"


def test_a_kill_with_the_logout_reason_logs_out() -> None:
    cluster = Cluster("a", "b", reports_sessions=True, permissions=[ALL, MEANT])
    Browser(cluster["a"], authid="joe")
    cluster.report_sessions()
    admin = cluster["b"].join()
    cluster.report_sessions()
    admin.ask("wamp.session.kill_by_authid", "joe", reason=LOGOUT)
    cluster.report_sessions()
    assert isinstance(Browser(cluster["b"]).last, Abort)


def test_another_user_on_the_same_cookie_ends_it() -> None:
    node = Node()
    joe = Browser(node, authid="joe")
    eva = Browser(node, authid="eva", methods=("ticket",))
    assert isinstance(joe.last, Goodbye) and "another user logged in" in joe.last.details["message"]
    assert eva.method == "ticket"
    assert isinstance(Browser(node).last, Abort)
    assert isinstance(Browser(node, authid="joe").last, Welcome)
    assert isinstance(Browser(node).last, Abort), "and it stays so: the next request brings another cookie"


def test_a_changed_principal_invalidates_the_cookie_and_falls_back_to_the_next_method() -> None:
    node = Node()
    Browser(node, authid="joe")
    changed = Ticket(Principals({"joe": TicketHolder("user", ticket="new")}, b"k" * 32, TicketHolder))
    by = ListenerAuth({"ticket": changed, METHOD: Cookie({"ticket": changed.source})})
    client = RecorderClient()
    client.brought = FIRST
    client_handler = node.router.connected(client, by)
    client_handler.receive(hello(authmethods=["cookie", "ticket"], authid="joe"))
    client_handler.receive(autobahn.Authenticate("new"))
    assert client.sent[-1].details["authmethod"] == "ticket"
    assert not node.router.session_manager.knows_cookie(FIRST.value)


def test_a_lost_logout_is_proposed_again() -> None:
    cluster = Cluster("a", "b")
    browser, node = Browser(cluster["a"], authid="joe"), cluster["a"]
    cluster.settle()
    browser.log_out()
    for outcome in (Outcome.UNKNOWN, Outcome.DEAD):
        command, told = node.ledger.forget()
        assert isinstance(command, ForgetCookie)
        told(outcome)
        node.tick()
    node.tick()
    assert [type(command) for command, _ in node.ledger.queue] == [ForgetCookie]
    cluster.settle()
    node.tick()
    assert not node.ledger.queue
    assert isinstance(Browser(cluster["b"]).last, Abort)


def test_a_lost_remember_cookie_is_harmless() -> None:
    cluster = Cluster("a")
    browser, node = Browser(cluster["a"], authid="joe"), cluster["a"]
    command, told = node.ledger.forget()
    assert isinstance(command, RememberCookie)
    told(Outcome.UNKNOWN)
    assert isinstance(browser.last, Welcome)
    assert Browser(node, authid="joe").method == "ticket"


def test_cookies_expire_by_the_leaders_clock() -> None:
    cluster = Cluster("a", "b")
    Browser(cluster["b"], authid="joe")
    cluster.settle()
    for node in cluster.nodes.values():
        node.tick()
    passed = 0.0
    while cluster["b"].router.session_manager.knows_cookie(FIRST.value):
        assert passed <= FIRST.lifetime_s + 2 * PERIOD_S
        for node in cluster.nodes.values():
            node.tick(PERIOD_S / 4)
        cluster.settle()
        passed += PERIOD_S / 4
    assert passed >= FIRST.lifetime_s
    assert not any(isinstance(command, EndPeriod) for command in cluster["b"].ledger.proposed)
    assert isinstance(Browser(cluster["a"]).last, Abort)
    counted = len(cluster["a"].ledger.proposed)
    for _ in range(20):
        cluster["a"].tick(PERIOD_S)
    assert len(cluster["a"].ledger.proposed) == counted, "without cookies no time is counted"


@pytest.mark.parametrize("issued_it", [True, False])
def test_an_older_connection_cannot_revive_a_cookie_whose_logout_was_evicted(issued_it: bool) -> None:
    node = Node()
    windows = [Browser(node, authid="joe"), Browser(node)]
    older, other = windows if issued_it else reversed(windows)
    older.client_handler.receive(autobahn.Goodbye())
    other.log_out()
    for number in range(33):
        Browser(node, BrowserCookie(f"{number:024}", 60.0), authid="joe")
    assert node.ledger.tables.cookies.get(digest_of(FIRST.value)) is None
    older.join("realm1", authmethods=["ticket"], authid="joe")
    assert older.method == "ticket"
    assert isinstance(Browser(node).last, Abort)


@pytest.mark.limit("cookies_max")
def test_pending_logouts_are_limited() -> None:
    cluster = Cluster("a", limits=Limits(cookies_max=2))
    for letter in "abc":
        Browser(cluster["a"], BrowserCookie(letter * 24, 60.0), authid="joe").log_out()
    assert cluster["a"].counters["cookies_crowded_out"] == 1
    cluster.settle()
    assert len(cluster["a"].ledger.tables.cookies) == 2


def test_ended_sessions_leave_no_state() -> None:
    node = Node()
    browsers = [Browser(node, authid="joe"), Browser(node)]
    for browser in browsers:
        browser.client_handler.lost()
    cookies = node.router.session_manager._cookies
    assert not cookies._by_session and not cookies._sessions


def test_the_logout_of_a_lost_session_spares_other_users_and_realms() -> None:
    node = Node()
    cookies = [BrowserCookie(letter * 24, 60.0) for letter in "abc"]
    Browser(node, cookies[0], authid="joe")
    Browser(node, cookies[1], authid="eva")
    Browser(node, cookies[2], authid="joe", realm="realm2")
    manager = node.router.session_manager
    manager._cookies.log_out_users("realm1", {("ticket", "joe")})
    assert [manager.knows_cookie(each.value) for each in cookies] == [False, True, True]


def test_a_resumed_session_ignores_the_cookie_of_another_realms_user() -> None:
    node = Node(resumption=RULES)
    stranger = Browser(node, authid="eva", realm="realm2")
    first = Browser(node, None, authid="joe", resumable=True)
    welcome = first.last
    first.client_handler.lost()
    resumed = Browser(node, resume_session=welcome.session, resume_token=welcome.details["resume_token"])
    stranger.log_out()
    assert isinstance(resumed.last, Welcome) and resumed.last.session == welcome.session
