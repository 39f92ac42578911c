"""Each function of the dashboard in a real browser, and the commands that do the same, against three real nodes.

The operator alice may act, and bob may only read. carol is confined to a realm.
The page comes from node a. Node c has two workers.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.integration.dashboard import (
    CONTRAST,
    HOSTILE,
    ROWS,
    activate,
    choose,
    double_click,
    fill,
    go,
    log_in,
    press,
    shows,
)
from tests.support.browser import HOW, Page, browser, program
from tests.support.commands import commands
from tests.support.nodes import QUEUED_REALM, Cluster, NodeProcess, client_settings, eventually, free_ports, serves
from tests.support.ports import holder
from tests.support.wampclient import (
    ABORT,
    AUTHENTICATE,
    CALL,
    ERROR,
    EVENT,
    GOODBYE,
    HELLO,
    INVOCATION,
    PUBLISH,
    YIELD,
    Session,
    connect,
)
from tests.support.watched import Watched
from tests.support.web import ask
from wampha.auth.ticket import hashed
from wampha.cli.configure.certs import Authority, write

OPERATOR_ROLE = {
    "name": "operator",
    "permissions": [
        {"uri": "shop.*", "allow": {"subscribe": True, "publish": True, "call": True}},
        {"uri": "history.*", "allow": {"subscribe": True}},
        {"uri": "wamp.subscription.get_events", "allow": {"call": True}},
    ],
}
OPERATORS = {
    "alice": {"access": "act", "role": "operator", "ticket_hash": hashed("alice's", bytes(16))},
    "bob": {},
    "carol": {"access": "act", "role": "operator", "realm": "realm1", "ticket": "carol's"},
}
PRINCIPALS = {
    "principals": {
        "bob": {"ticket": "bob's", "role": "operator"},  # bob is also a WAMP user
        HOSTILE: {"ticket": "secret", "role": "anonymous"},
    }
}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    folder = tmp_path_factory.mktemp("dashboard")
    cluster = Cluster(folder)
    free_ports(1)  # the second worker of c listens one port above the first
    watched = Watched(cluster, folder)
    for node in cluster:
        node.settings["monitoring"]["auth"] = {"operators": OPERATORS}
        node.settings["realms"][0]["roles"].append(OPERATOR_ROLE)
        node.settings["listeners"][0]["auth"]["ticket"] = PRINCIPALS
    cluster["c"].settings["node"]["workers"] = 2
    try:
        cluster.start()
        cluster["c"].wait_for_log("worker-2.c accepts")
        yield watched
        cluster.check_logs()
    finally:
        cluster.end()


@pytest.fixture(scope="module")
def _tabs(nodes: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Page]]:
    if program() is None:
        pytest.skip(f"the dashboard is not tested without Chromium; {HOW}")
    with browser(tmp_path_factory.mktemp("browser")) as tab, tab() as alice, tab() as bob:
        for name, page in (("alice", alice), ("bob", bob)):
            page.call("Emulation.setFocusEmulationEnabled", enabled=True)  # both tabs count as visible
            page.show(f"http://127.0.0.1:{nodes.ports['a']}/", 1280)
            log_in(page, name, f"{name}'s")
            page.wait_for("document.querySelectorAll('.node').length === 3")
        yield {"alice": alice, "bob": bob}


def checked(page: Page) -> Iterator[Page]:
    """Yield the tab. Afterwards, fail if it reported an error other than a refused request."""
    yield page
    go(page, "overview")
    assert [each for each in page.complaints if "status of 403" not in each] == []


@pytest.fixture
def alice(_tabs: dict[str, Page]) -> Iterator[Page]:
    yield from checked(_tabs["alice"])


@pytest.fixture
def bob(_tabs: dict[str, Page]) -> Iterator[Page]:
    yield from checked(_tabs["bob"])


def forced(page: Page, path: str) -> int:
    """Send an action with the page's token, as if the page offered its button. Return the HTTP status."""
    return int(page.value(f"import('./api.js').then(api => api.post({path!r})).then(() => 200, error => error.status)"))


def test_the_login_refuses_a_wrong_password_and_the_logout_clears_the_page(nodes: Watched, bob: Page) -> None:
    for path, status in (("/readyz", 200), ("/metrics", 200), ("/status", 401), ("/sessions", 401), ("/history", 401)):
        assert nodes.get("a", path).status == status, path
    assert nodes.get("a", "/failures").status == nodes.get("a", "/settings").status == 401
    shows(bob, "#operator", "read only")
    activate(bob, "#log-out")
    bob.wait_for("document.body.classList.contains('locked')")
    assert bob.value("document.querySelectorAll('.node').length + sessionStorage.length") == 0
    log_in(bob, "bob", "wrong")
    shows(bob, "#login-error", "unknown user or wrong password")
    log_in(bob, "bob", "bob's")
    shows(bob, "#verdict", "All 3 nodes are ready")
    nodes.cluster["a"].wait_for_log("operator_login_failed operator='bob'")


def test_clients_are_filtered_inspected_and_ended(nodes: Watched, alice: Page, bob: Page) -> None:
    with nodes.cluster["b"].session() as other, Session(nodes.cluster["c"].port, details={"agent": HOSTILE}) as client:
        client.subscribe("shop.orders")
        client.register("shop.total")
        for page in (alice, bob):
            go(page, "clients?sort=node")
            page.wait_for(f"{ROWS}.map(row => row[5]).join() === 'b,c'")
            choose(page, "list-node", "c")
            page.wait_for(f"{ROWS}.length === 1")
            activate(page, "#list tbody a")
            text = shows(page, "#session", "shop.total")
            assert all(
                each in text for each in (HOSTILE[:100], "shop.orders", str(client.id), "anonymous", "127.0.0.1:")
            )
            assert page.value("document.querySelectorAll('main img, dialog img').length") == 0
        assert bob.value("document.querySelector('#session-end').hidden")
        assert forced(bob, f"kill?session={other.id}") == 403
        press(bob, "Escape")
        bob.wait_for("!location.hash.includes('session') && document.activeElement.matches('#list a')")
        activate(alice, "#session-end")
        fill(alice, confirm_input="Please update.")
        press(alice, "Enter")
        assert client.next(GOODBYE)[1]["message"] == "Please update."
        shows(alice, "#notice", "has ended")
        other.synchronize()
    nodes.cluster["a"].wait_for_log(f"operator_action operator='alice' .* action='kill' session='{client.id}'")
    nodes.cluster["a"].wait_for_log("operator_denied operator='bob' .* action='kill'")


def test_topics_and_procedures_show_their_clients_rates_and_stored_events(nodes: Watched, bob: Page) -> None:
    with nodes.cluster["b"].session() as client, nodes.cluster["c"].session() as publisher:
        client.subscribe("history.prices")
        client.register("shop.price")
        go(bob, "topics?sort=rate")

        def has_rate() -> bool:
            publisher.publish("history.prices", [{"apple": 3}], retain=True)
            return bool(bob.value(f"{ROWS}.some(row => row[0] === 'history.prices' && parseFloat(row[4]) > 0)"))

        eventually(has_rate, 15, "a rate above zero")
        activate(bob, "#list td.number a")
        shows(bob, "#list-scope", "history.prices")
        bob.wait_for(f"{ROWS}.length === 1 && {ROWS}[0][0] === {client.welcome['authid']!r}")
        publisher.start(CALL, {}, "shop.price")
        go(bob, "procedures?sort=queued")
        bob.wait_for(f"{ROWS}.some(row => row[0] === 'shop.price' && row.slice(4, 7).join() === '1,1,0')")
        assert client.welcome["authid"] in shows(bob, "#list", "shop.price")
        assert bob.value("document.querySelector('#list .button')") is None, "bob may not call"
        go(bob, "stored?search=history&sort=size")
        bob.wait_for(f"{ROWS}.map(row => row[2]).join() === 'history,retained'")
        assert "32 MiB" in shows(bob, "#stores", "history prefix history.")
        assert "history.prices" in shows(bob, "#largest-users", "history prefix history.")
        assert bob.value("[...document.querySelectorAll('#stores th')].every(th => th.scrollWidth <= th.clientWidth)")
        activate(bob, "#list tr:last-child .button")
        assert '"apple": 3' in shows(bob, "#feed", "retained")
        assert bob.value("document.querySelector('#feed li:last-child .badge').innerText") == "history"


def test_the_largest_user_of_a_queue_is_shown_as_text(nodes: Watched, bob: Page) -> None:
    with (
        nodes.cluster["b"].session(realm=QUEUED_REALM) as backend,
        connect(nodes.cluster["a"].port) as caller,
    ):
        backend.register("shop.report", concurrency=1)
        caller.send([HELLO, QUEUED_REALM, {"roles": {"caller": {}}, "authmethods": ["ticket"], "authid": HOSTILE}])
        caller.receive()
        caller.send([AUTHENTICATE, "secret", {}])
        caller.receive()
        for request in (1, 2, 3):
            caller.send([CALL, request, {}, "shop.report"])
        go(bob, "procedures?search=shop.report")
        assert f"largest user {HOSTILE} (100 %)" in shows(bob, "#list", "largest user")
        assert bob.value("document.querySelectorAll('#list :is(img, script)').length") == 0


def test_live_events_publishing_and_calling_follow_the_permissions(nodes: Watched, alice: Page, bob: Page) -> None:
    with nodes.cluster["c"].session() as client:
        client.subscribe("shop.news")
        client.register("shop.add")
        for page in (alice, bob):
            go(page, "live")
        fill(bob, watch_topic="secret.plans")
        press(bob, "Enter")
        shows(bob, "#watch-state", "may not subscribe")
        fill(bob, watch_topic="shop.")
        choose(bob, "watch-match", "prefix")
        press(bob, "Enter")
        shows(bob, "#watch-state", "Watching")
        fill(alice, publish_topic="shop.news", publish_args=f"[9007199254740993, {json.dumps(HOSTILE)}]")
        activate(alice, "#publish-form button")
        assert client.next(EVENT)[4] == [9007199254740993, HOSTILE]
        assert "<img" in shows(bob, "#feed", "9007199254740993")
        fill(alice, publish_topic="secret.plans")
        press(alice, "Enter")
        shows(alice, "#publish-result", "may not publish")
        fill(alice, call_procedure="shop.add", call_args="[1, 2]")
        activate(alice, "#call-form button")
        assert client.answer_invocation([{"sum": 3}])[4] == [1, 2]
        shows(alice, "#call-result", '{"sum": 3}')
        assert bob.value("document.querySelector('#call-form button').matches(':disabled')")
        assert forced(bob, "publish?realm=realm1&topic=shop.news") == forced(bob, "call?realm=realm1") == 403
        for number in range(300):
            client.start(PUBLISH, {}, "shop.flood", [number])
        shows(bob, "#watch-state", "only a sample")
        assert bob.value("document.querySelectorAll('#feed img').length") == 0
    nodes.cluster["a"].wait_for_log("operator_action operator='alice' .* action='call' realm='realm1' procedure='shop")


def test_a_double_click_or_a_held_key_sends_once(nodes: Watched, alice: Page) -> None:
    with nodes.cluster["a"].session() as client:
        client.subscribe("shop.once")
        go(alice, "live")
        fill(alice, publish_topic="shop.once", publish_args="[1]")
        double_click(alice, "#publish-form button", lambda: shows(alice, "#publish-result", "Published"))
        alice.call("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r", autoRepeat=True)
        shows(alice, "#publish-result", "Published")
        fill(alice, publish_args="[2]")
        activate(alice, "#publish-form button")
        assert [client.next(EVENT)[4] for _ in range(2)] == [[1], [2]]


def test_a_call_names_its_procedure_and_none_starts_while_it_is_pending(nodes: Watched, alice: Page) -> None:
    with nodes.cluster["a"].session() as client:
        client.register("shop.", match="prefix")
        go(alice, "live")
        for procedure in ("shop.slow", "shop.early"):
            fill(alice, call_procedure=procedure)
            press(alice, "Enter")
        client.connection.send([YIELD, client.next(INVOCATION)[1], {}, ["late"]])
        assert "shop.slow" in shows(alice, "#call-result", "late")
        fill(alice, call_procedure="shop.next")
        press(alice, "Enter")
        assert client.answer_invocation([])[3]["procedure"] == "shop.next"
        shows(alice, "#call-result", "Result")


def test_a_closed_confirmation_leaves_the_next_one_alone(alice: Page) -> None:
    script = """import('./dialogs.js').then(async ({ confirmAction }) => {
      const pending = Promise.withResolvers();
      confirmAction({ title: "First?", lines: [], button: "Yes", run: () => pending.promise });
      document.querySelector("#confirm-yes").click();
      document.querySelector("#confirm-no").click();
      confirmAction({ title: "Second?", lines: [], button: "Yes" });
      pending.reject(new Error("Refused."));
    })"""
    alice.value(script)
    shows(alice, "#notice", "First? Refused.")
    assert "Refused" not in shows(alice, "#confirm", "Second?")
    activate(alice, "#confirm-no")


def test_a_search_ignores_outer_spaces_and_back_closes_a_confirmation(nodes: Watched, alice: Page) -> None:
    with nodes.cluster["b"].session() as client:
        go(alice, f"clients?search=+{client.welcome['authid']}+")
        activate(alice, f"#list a[href*='session={client.id}']")
        activate(alice, "#session-end")
        shows(alice, "#confirm", "End this session?")
        alice.value("history.back()")
        alice.wait_for("!document.querySelector('dialog[open]')")


def test_a_payload_looks_the_same_live_and_in_a_history(nodes: Watched, bob: Page) -> None:
    numbers = "100000000000000000000, 0.12345678901234567890123, 1e400"
    with nodes.cluster["a"].session() as client:
        go(bob, "live?realm=realm1&match=exact&topic=history.exact&stored=1")
        activate(bob, "#watch-start")
        shows(bob, "#watch-state", "Watching")
        args = rf'[{numbers}, "\u65e5\u202e", "\u0000AQID"]'
        client.connection.send_payload(f'[{PUBLISH}, 1, {{}}, "history.exact", {args}]'.encode())
        live = shows(bob, "#feed pre", "binary")
        assert " ".join(live.split()) == rf'[ {numbers}, "日\u202e", <binary, 3 bytes, Base64 AQID> ]'
        activate(bob, "#watch-start")
        shows(bob, "#feed .badge", "history")
        assert shows(bob, "#feed pre", "binary") == live


def test_a_missing_history_is_no_refused_request_and_an_error_is_plain_text(nodes: Watched, bob: Page) -> None:
    go(bob, "live?realm=realm1&match=exact&topic=shop.unstored&stored=1")
    bob.wait_for("document.querySelector('#watch-topic').value === 'shop.unstored'")
    activate(bob, "#watch-start")
    shows(bob, "#watch-state", "No history is configured")
    assert "get_events" not in ask(nodes.socket("a"), "/failures").text
    fill(bob, watch_topic="secret.`plans`")
    press(bob, "Enter")
    shows(bob, "#watch-state", "secret.`plans`")


def test_indentation_never_multiplies_the_size_of_a_payload(bob: Page) -> None:
    def shown(text: str) -> str:
        return str(
            bob.value(f"import('./payload.js').then(it => it.payload({{args: {text!r}}}).lastChild.textContent)")
        )

    for depth, count in ((60, 30_000), (400, 500), (900, 1)):
        text = f"{'[' * depth}{','.join('1' * count)}{']' * depth}"
        found = shown(text)
        assert "".join(found.split()) == text and len(found) < 2 * len(text)
    assert shown(f'[["{"x" * 80}",1]]') == f'[\n  [\n    "{"x" * 80}",\n    1\n  ]\n]'


def test_the_page_leaves_authorization_to_a_proxy_and_aborts_a_replaced_search(bob: Page) -> None:
    script = """import('./api.js').then(async (api) => {
      const [original, sent] = [fetch, []];
      window.fetch = (url, options) => (sent.push(options), original(url, options));
      const searches = ["a", "ab"].map((search) => api.get("topics", { search }));
      window.fetch = original;
      return [Object.keys(sent[0].headers), (await Promise.allSettled(searches)).map((each) => each.status)];
    })"""
    assert bob.value(script) == [["Wampha-Token"], ["rejected", "fulfilled"]]


def test_failed_calls_and_refusals_are_shown_with_their_causes(nodes: Watched, bob: Page) -> None:
    with nodes.cluster["b"].session() as callee, nodes.cluster["c"].session() as caller:
        callee.register("shop.buy")
        go(bob, "procedures?search=shop.buy")
        rounds = 0

        def is_noticed() -> bool:
            nonlocal rounds
            rounds += 1
            for procedure in ("shop.<img/src=x>", "shop.buy"):
                caller.start(CALL, {}, procedure)
            callee.connection.send([ERROR, INVOCATION, callee.next(INVOCATION)[1], {}, "shop.sold_out", ["private"]])
            assert [caller.next(ERROR)[4] for _ in range(2)] == ["wamp.error.no_such_procedure", "shop.sold_out"]
            return bool(bob.value(f"{ROWS}[0]?.[8] === '100 %' && /calls fail/.test(window.verdict.innerText)"))

        eventually(is_noticed, 30, "the failing procedure and a warning")
        assert bob.value(f"{ROWS}[0][9]").endswith("s"), "its mean duration"
    assert f'wampha_call_outcomes_total{{outcome="error"}} {rounds}.0' in nodes.metrics("c")
    with pytest.raises(Exception, match="no_such_realm"):
        Session(nodes.cluster["c"].port, realm="`misspelled`")
    activate(bob, "#list a.warn")
    assert "private" not in shows(bob, "#failures-calls", "shop.sold_out")
    go(bob, "failures")
    assert " on c" in shows(bob, "#failures-unregistered", "shop.<img/src=x>").replace("\n", " ")
    shows(bob, "#failures-logins", "There is no realm '`misspelled`' here.")
    assert bob.value("document.querySelectorAll('main img').length") == 0


def test_the_settings_of_another_node_are_shown_without_secrets(nodes: Watched, bob: Page) -> None:
    go(bob, "settings?node=c")
    text = shows(bob, "#list-cards", f"tcp:{nodes.cluster['c'].port}")
    assert "history.*" in text and "2 users" in text and "bob" not in text


def test_a_trace_covers_all_workers_and_shows_names_as_text(nodes: Watched, bob: Page) -> None:
    topic = "shop.<b>x</b>\x1b[31m\u202e"
    with ExitStack() as stack:
        subscribers = [stack.enter_context(nodes.cluster[name].session()) for name in "bcccc"]
        for each in subscribers:
            each.subscribe(topic)
        go(bob, "live")
        fill(bob, watch_topic="shop.", trace_user="")
        choose(bob, "watch-match", "prefix")
        activate(bob, "#trace-start")
        shows(bob, "#watch-state", "Tracing")
        stack.enter_context(nodes.cluster["a"].session()).publish(topic, eligible_authid=[HOSTILE])
        for each in subscribers:
            shows(bob, "#feed", f"(session {each.id})")
        shows(bob, "#feed", "not delivered, because `eligible_authid` lists only '<img src=x")
        assert topic in bob.value("document.querySelector('#feed').textContent")
        assert bob.value("document.querySelectorAll('#feed :is(b, img, script)').length") == 0
        activate(bob, "#watch-stop")
        shows(bob, "#watch-state", "Stopped")


def test_the_live_view_offers_and_shows_only_what_works(nodes: Watched, bob: Page) -> None:
    with nodes.cluster["b"].session() as client:
        for topic in ("shop.offer", "secret.offer"):
            client.subscribe(topic)
        go(bob, "topics?search=.offer")
        bob.wait_for(f"{ROWS}.map(row => row[0] + row[5]).join() === 'secret.offer,shop.offerWatch'")
        go(bob, "live?realm=realm1&match=exact")
        for topic in ("shop.one", "shop.*"):
            fill(bob, watch_topic=topic)
            press(bob, "Enter")
            shows(bob, "#watch-state", "Watching")
        shows(bob, "#watch-hint", "choose “prefix” and enter shop.")
        bob.value("history.back()")
        bob.wait_for("document.querySelector('#watch-topic').value === 'shop.one'")
        shows(bob, "#watch-state", "Watching")
        client.publish("shop.one", ["first"])
        shows(bob, "#feed", "first")
        go(bob, "live?realm=realm1&match=exact&topic=shop.other")  # a URL alone starts no watch
        shows(bob, "#watch-state", "Enter a topic")


def test_a_node_with_workers_is_drained_and_taken_back(nodes: Watched, alice: Page, bob: Page) -> None:
    node = nodes.cluster["c"]
    worker = int(node.wait_for_log("worker 2 was started, pid").rpartition(" ")[2])
    assert bob.value("document.querySelectorAll('.node button').length") == 0
    assert forced(bob, "drain-clients?node=c") == 403
    with ExitStack() as stack:
        staying, clients = stack.enter_context(nodes.cluster["b"].session()), list[Session]()
        while len({holder(each.connection.socket, [worker]) for each in clients}) < 2:  # a client on each worker
            assert len(clients) < 40
            clients.append(stack.enter_context(node.session()))
        activate(alice, "[data-node=c] button")
        shows(alice, "#confirm", f"{len(clients)} clients will be disconnected gradually, and can move to a and b")
        activate(alice, "#confirm-yes")
        assert all(client.is_sent_away() for client in clients)
        staying.synchronize()
    assert "drained by an operator" in nodes.becomes("c", "/readyz", 503).text and not serves(node.port)
    shows(bob, "[data-node=c] h3", "drained")
    node.expect_log("worker 2 was ended by SIGTERM")
    os.kill(worker, signal.SIGTERM)  # its replacement must not accept clients either
    eventually(lambda: node.log().count("worker-2.c is drained") == 2, 30, "a drained new worker", node.log)
    activate(alice, "[data-node=c] [data-action='Take back']")
    activate(alice, "#confirm-yes")
    shows(alice, "#verdict", "All 3 nodes are ready")
    assert serves(node.port)
    nodes.cluster["a"].wait_for_log("operator_action operator='alice' .* action='drain-clients' node='c'")


def test_a_dead_node_stays_until_an_operator_removes_it(nodes: Watched, alice: Page, bob: Page, tmp_path: Path) -> None:
    observers = [nodes.cluster.observer(name) for name in "de"]
    for node in observers:
        node.settings["realms"] = nodes.cluster["a"].settings["realms"]
        node.launch()
    for node in observers:
        alice.wait_for(f"document.querySelector('[data-node={node.name}] h3')?.innerText.includes('serving')")
    for node in observers:
        node.kill()
        del nodes.cluster.nodes[node.name]
    for page in (alice, bob):
        shows(page, "[data-node=d]", "was declared dead at")
    assert ask(nodes.socket("b"), "/drain-clients?node=b", "POST").status == 200
    # The node may record the problem 10 s later, and the page loads the past problems only every 10 to 12 s.
    alice.wait_for("document.querySelector('#past').innerText.includes('b: drained by an operator')", within_s=40)
    assert ask(nodes.socket("b"), "/take-back?node=b", "POST").status == 200
    alice.value("performance.clearResourceTimings()")
    choose(alice, "range", "1440")
    alice.wait_for("performance.getEntriesByType('resource').some(each => each.name.endsWith('history?minutes=1440'))")
    assert bob.value("document.querySelectorAll('.node button').length") == 0
    assert forced(bob, "forget?node=d") == 403
    activate(alice, "[data-node=d] [data-action=Remove]")
    activate(alice, "#confirm-yes")
    bob.wait_for("document.querySelector('[data-node=d]') === null")
    login = ("--url", f"http://127.0.0.1:{nodes.ports['b']}", "--authid", "alice", "--ticket", "alice's")
    with commands(tmp_path) as wampha:
        assert "b: drained by an operator" in wampha("problems", *login).out
        assert wampha("forget", "e", *login).code == 0
    bob.wait_for("document.querySelector('[data-node=e]') === null")
    choose(alice, "range", "10")


@pytest.mark.parametrize("dark", [False, True])
def test_every_view_is_readable_on_a_phone(nodes: Watched, alice: Page, dark: bool) -> None:
    with nodes.cluster["b"].session() as client:
        client.subscribe("shop." + "long" * 40)
        alice.show(f"http://127.0.0.1:{nodes.ports['a']}/#/overview", 390, 800, dark=dark)
        top = "document.querySelector('{}').getBoundingClientRect().top".format
        alice.wait_for(f"{top('.node')} < {top('#tiles')}")
        for view, selector, text in (
            ("topics", "#list", "longlong"),
            ("live", "#live", "Watch a topic"),
            ("failures", "#list-cards", "Refused requests"),
            ("settings", "#list-cards", "shop.*"),
            (f"clients?session={client.id}", "#session", "longlong"),
        ):
            go(alice, view)
            shows(alice, selector, text)
            assert alice.value("document.documentElement.scrollWidth") == 390, view
            assert alice.value(CONTRAST) == [], view


def test_the_command_line_has_the_same_functions_and_permissions(nodes: Watched, tmp_path: Path) -> None:
    url = ("--url", f"http://127.0.0.1:{nodes.ports['a']}")
    alice, bob = ((*url, "--authid", name, "--ticket", f"{name}'s") for name in ("alice", "bob"))
    with commands(tmp_path) as wampha, nodes.cluster["b"].session() as client:
        client.subscribe("shop.cli")
        client.publish("shop.cli", [1], retain=True)
        for arguments, reason in (
            (("status", *url), "needs a login"),
            (("sessions", *url, "--authid", "bob", "--ticket", "wrong"), "wrong password"),
            (("kill", str(client.id), *bob), "may only read"),
        ):
            refused = wampha(*arguments)
            assert refused.code == 4 and reason in refused.err, refused.err
        assert "shop.cli" in wampha("session", str(client.id), *bob).out
        assert "retained" in wampha("stored", "shop.cli", *bob).out
        assert wampha("topics", "shop.cli", "--rates", "--json", *bob).lines[0]["topics"][0]["per_s"] is not None
        assert wampha("drain", "--keep-running", "--node", "b", "--wait", *alice).code == 0
        assert client.is_sent_away()
        assert "The nodes are: a, b, c" in wampha("take-back", "--node", "x", *alice).err
        assert "The nodes are: a, b, c" in wampha("sessions", "--node", "x", *bob).err
        assert "accepts clients again" in wampha("take-back", "--socket", str(nodes.socket("b"))).err
    nodes.becomes("b", "/readyz", 200)
    nodes.cluster["b"].wait_for_log("admin_action action='take-back' node='b'")


def test_a_confined_operator_uses_the_commands(nodes: Watched, tmp_path: Path) -> None:
    carol = ("--url", f"http://127.0.0.1:{nodes.ports['a']}", "--authid", "carol", "--ticket", "carol's")
    with commands(tmp_path) as wampha, nodes.cluster["b"].session() as client:
        client.publish("shop.carol", [1], retain=True)
        deleted = wampha("stored", "--delete", "--realm", "realm1", "--retained", "shop.carol", "--yes", *carol)
        assert deleted.code == 0 and "Deleted 1 retained" in deleted.out, deleted.err
        assert "GET /status concerns all realms" in wampha("status", *carol).err


def test_a_confined_operator_gets_each_view_but_the_overview(nodes: Watched, _tabs: dict[str, Page]) -> None:
    page = _tabs["bob"]
    activate(page, "#log-out")
    page.wait_for("document.body.classList.contains('locked')")
    page.complaints.clear()
    log_in(page, "carol", "carol's")
    shows(page, "#cluster", "realm realm1")
    shows(page, "#operator", "may act in realm realm1")
    shows(page, "#lists-title", "Clients")
    for hidden in ("#tabs a", "#verdict", "footer"):
        assert not page.value(f"document.querySelector({hidden!r}).checkVisibility()"), hidden
    with nodes.cluster["b"].session() as client:
        go(page, f"clients?session={client.id}")
        shows(page, "#session-details", "realm1")
    for view in ("topics", "procedures", "stored", "jobs"):
        go(page, view)
        shows(page, "#lists-title", view.capitalize())
        shows(page, "#list-more", "in total")
    go(page, "sites")
    shows(page, "#connected-sites", "No site is connected")
    go(page, "failures")
    shows(page, "#list-more", "last 24 hours")
    go(page, "settings")
    assert "Listeners" not in shows(page, "#list-cards", "Realm realm1")
    go(page, "live")
    fill(page, watch_topic="shop.news")
    activate(page, "#trace-start")
    shows(page, "#watch-state", "Tracing")
    assert page.complaints == [] and page.value("document.querySelector('#banner').hidden")
    activate(page, "#log-out")
    page.wait_for("document.body.classList.contains('locked')")
    log_in(page, "bob", "bob's")
    shows(page, "#operator", "read only")


def test_a_reload_that_removes_an_operator_ends_the_login(nodes: Watched, _tabs: dict[str, Page]) -> None:
    node = nodes.cluster["a"]
    settings: dict[str, Any] = json.loads(json.dumps(node.settings))
    del settings["monitoring"]["auth"]["operators"]["bob"]
    node.log_path.with_suffix(".yaml").write_text(json.dumps(settings))
    assert ask(nodes.socket("a"), "/reload", "POST").json["restart"] == []
    _tabs["bob"].wait_for("document.body.classList.contains('locked')")
    assert forced(_tabs["alice"], "take-back") == 200


def test_a_command_logs_in_over_https(tmp_path: Path) -> None:
    authority = Authority.new(1)
    write(tmp_path, "ca", authority.key, authority.certificate)
    write(tmp_path, "node", *authority.sign("node", ["localhost"], 1))
    client_port, port = free_ports(2)
    endpoint = f"ssl:{port}:interface=127.0.0.1:privateKey={tmp_path}/node.key:certKey={tmp_path}/node.pem"
    monitoring = {"endpoint": endpoint, "auth": {"operators": {"ann": {"ticket": "ann's"}}}}
    node = NodeProcess(tmp_path, "a", client_port, {**client_settings(client_port), "monitoring": monitoring})
    arguments = ("sessions", "--url", f"https://localhost:{port}", "--authid", "ann", "--ticket", "ann's")
    with node.serving(), node.session() as client, commands(tmp_path) as wampha:
        assert "certificate verify failed" in wampha(*arguments).err
        assert str(client.id) in wampha(*arguments, "--ca", str(tmp_path / "ca.pem")).out
        node.wait_for_log("operator_logged_out operator='ann'")
        context = ssl.create_default_context(cafile=tmp_path / "ca.pem")
        context.set_alpn_protocols(["h2", "http/1.1"])  # as Prometheus and browsers do
        with context.wrap_socket(
            socket.create_connection(("127.0.0.1", port), 30), server_hostname="localhost"
        ) as line:
            line.sendall(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert line.recv(12) == b"HTTP/1.1 200"


def test_a_restart_is_shown_as_a_planned_stop(nodes: Watched, alice: Page, tmp_path: Path) -> None:
    nodes.cluster["b"].stop()
    shows(alice, "[data-node=b]", "has stopped cleanly")
    # A note that an earlier test has caused in this cluster takes the place of the stop, for five minutes.
    verdict = "2 of 3 nodes are ready( · planned stop of b|, but some clients are affected)"
    alice.wait_for(f"/{verdict}/.test(document.querySelector('#verdict').innerText)")
    shows(alice, "#notes", "b: planned stop")
    assert alice.value("document.querySelector('#problems').hidden")
    nodes.cluster["b"].launch().wait_until_serving()
    shows(alice, "#verdict", "All 3 nodes are ready")
    alice.wait_for("document.querySelector('#stops').innerText.includes('b: planned stop')", within_s=20)
    login = ("--url", f"http://127.0.0.1:{nodes.ports['a']}", "--authid", "alice", "--ticket", "alice's")
    with commands(tmp_path) as wampha:
        assert "b: planned stop" in wampha("problems", *login).out.partition("EVENT")[2]


def test_a_note_on_affected_clients_shows_a_hostile_name_as_text(nodes: Watched, alice: Page) -> None:
    for _ in range(6):  # either worker may get a connection
        with Session(nodes.cluster["c"].port, details={"authid": HOSTILE}, ticket="secret") as client:
            client.connection.send([999])
            client.next(ABORT)
    shows(alice, "#notes", f"Largest user: {HOSTILE!r} in realm 'realm1' (6 times)")
    assert alice.value("document.querySelectorAll('#notes img, #notes script').length") == 0
    assert alice.value("document.querySelector('#verdict').className") == "verdict warn"
    assert 'wampha_disruptions{kind="protocol_violated"}' in nodes.metrics("c")
