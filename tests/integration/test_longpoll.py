"""WAMP over HTTP long-poll: real requests to real nodes, and Autobahn|JS in a browser."""

from __future__ import annotations

import json
import shutil
import socket
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest

from tests.chaos.proxy import running
from tests.helm.balancer import Balancer, Target
from tests.support.browser import HOW, Page, browser, program
from tests.support.longpoll import LongPollClient
from tests.support.nodes import START_S, Cluster, NodeProcess, client_settings, eventually, free_ports
from tests.support.proxies import LosingProxy
from tests.support.wampclient import CALL, REGISTER, REGISTERED, YIELD, AnsweredError, Session

LIBRARY: Final = Path(__file__).with_name("js") / "node_modules/autobahn-browser/autobahn.min.js"
MANUAL: Final = (Path(__file__).parents[2] / "docs/reference/web.md").read_text()
PAGE: Final = "<!doctype html><link rel=icon href=data:,><title>blank</title><script src=autobahn.min.js></script>"
PRINCIPALS: Final = {"joe": "secret", "ann": "password"}

# Join, wait for the result of `USE`, then leave. The connection's close status follows that result.
JOIN: Final = """new Promise((resolve) => {
  const connection = new autobahn.Connection({
    transports: [{ type: "longpoll", url: URL }], realm: "realm1", max_retries: 0, ...OPTIONS,
  });
  let found = null;
  connection.onopen = async (session, details) => {
    try { found = await (USE)(session, details); } catch (error) { found = `failed: ${JSON.stringify(error)}`; }
    connection.close();
  };
  connection.onclose = (reason, details) => { resolve([found, reason, details.reason]); return true; };
  connection.open();
})"""
EVENTS: Final = """async (session) => {
  const got = [];
  const all = new Promise((done) => {
    session.subscribe("com.example.topic", ([number]) => { got.push(number); if (got.length === 50) done(); })
      .then(() => {
        for (let number = 0; number < 50; number += 1) {
          session.publish("com.example.topic", [number], {}, { exclude_me: false });
        }
      });
  });
  await all;
  return got;
}"""
CALLS: Final = """async (session) => {
  await session.register("com.example.add", ([a, b]) => a + b);
  const sums = await Promise.all([1, 2, 3].map((each) => session.call("com.example.add", [each, 1])));
  try { await session.call("com.example.nothing"); } catch (error) { sums.push(error.error); }
  return sums;
}"""
WHO: Final = "async (session, details) => `${details.authid} ${details.authmethod}`"


AUTH: Final = {"anonymous": {"role": "anonymous"}}
MEMBERS: Final = {
    "ticket": {"principals": {"joe": {"ticket": PRINCIPALS["joe"], "role": "anonymous"}}},
    "wampcra": {"users": {"ann": {"secret": PRINCIPALS["ann"], "role": "anonymous"}}},
    "cookie": {},
}
PATHS: Final = [
    {"path": "/", "type": "static", "directory": "www"},
    {"path": "/lp", "type": "longpoll", "request_timeout_s": 1.0},
    {"path": "/hasty", "type": "longpoll", "request_timeout_s": 1.0, "session_timeout_s": 2.0},
    {"path": "/members", "type": "longpoll", "auth": MEMBERS},
    {"path": "/public", "type": "longpoll", "origins": ["*"]},
    {"path": "/small", "type": "longpoll", "limits": {"message_bytes_max": 4096}},
    {"path": "/ws", "type": "websocket"},
]


class Site(NamedTuple):
    """The address that clients connect to. Each connection may reach a different process."""

    port: int
    session: Callable[[], Session]
    is_over: Callable[[int], bool] = lambda _: True  # True once the node's side of that port's connection is closed too


@pytest.fixture(scope="module", params=["one-node", "two-workers", "across-nodes"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("longpoll")
    (folder / "www").mkdir()
    (folder / "www/index.html").write_text(PAGE)
    shutil.copy(LIBRARY, folder / "www")
    with ExitStack() as stack:
        if request.param == "across-nodes":
            cluster = Cluster(folder)
            for node in cluster:
                node.settings["listeners"][0] |= {"paths": PATHS}
            stack.callback(cluster.end)
            cluster.start()
            targets = [Target(node.name, "127.0.0.1", node.port) for node in cluster]
            balancer = stack.enter_context(Balancer(None, lambda: targets))
            yield Site(balancer.port, cluster["a"].session, balancer.is_over)
            cluster.check_logs()
        else:
            port, monitoring = free_ports(2)
            settings = client_settings(port) | {"monitoring": {"endpoint": f"tcp:{monitoring}:interface=127.0.0.1"}}
            settings["listeners"][0] |= {"paths": PATHS}
            if request.param == "two-workers":
                settings["node"] = {"name": "node", "workers": 2}
            node = stack.enter_context(NodeProcess(folder, "node", port, settings).serving())
            eventually(lambda: _is_ready(monitoring), START_S, "all workers serve", node.log)
            yield Site(port, node.session)


def _is_ready(monitoring: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{monitoring}/status", timeout=10) as answer:
            return all(node["ready"] for node in json.load(answer)["nodes"])
    except OSError:
        return False


@pytest.mark.feature("connections")
def test_plain_http_requests_exchange_messages_with_websocket_clients(site: Site) -> None:
    client, other = LongPollClient(site.port).join(), site.session()
    client.send(32, 1, {}, "com.example.both")
    assert client.receive()[:2] == [33, 1]
    other.publish("com.example.both", [1])
    other.publish("com.example.both", [2])
    assert [client.receive()[4] for _ in range(2)] == [[1], [2]]
    assert client.post("receive") == (204, b"")
    other.leave()
    client.send(6, {}, "wamp.close.normal")
    assert client.receive()[0] == 6
    assert client.post("close")[0] == 204
    assert client.post("receive")[0] == 404


@pytest.mark.feature("connections")
def test_an_abandoned_request_loses_no_message_and_a_vanished_client_is_detected(site: Site) -> None:
    client, other = LongPollClient(site.port).join(), site.session()
    client.send(32, 1, {}, "com.example.cut")
    client.receive()
    with socket.create_connection(("127.0.0.1", site.port)) as connection:
        connection.sendall(f"POST /lp/{client.id}/receive HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n".encode())
        port = connection.getsockname()[1]
    # Otherwise the load balancer may accept an answer for the closed connection, and no node could detect the loss.
    eventually(lambda: site.is_over(port), START_S, "the balancer closes its connection, too")
    other.publish("com.example.cut", [1])
    assert client.receive()[4] == [1]

    def there() -> list[int]:
        ((sessions,),) = other.call("wamp.session.list")
        return list(sessions)

    gone = LongPollClient(site.port, "/hasty").join()
    for _ in range(4):  # its polls keep it alive beyond `session_timeout_s`
        assert gone.post("receive") == (204, b"")
    assert {client.session, gone.session} <= set(there())
    eventually(lambda: gone.session not in there(), START_S, "a session of a client that has vanished ends")
    assert client.session in there()
    other.leave()


@pytest.mark.parametrize(
    ("limits", "prefix"),
    [
        ({"connections_max": 30}, []),
        ({"address_connections_max": 30}, []),
        ({"descriptors_reserved": 40}, ["prlimit", "--nofile=70:70"]),
    ],
    ids=["connections_max", "address_connections_max", "open files"],
)
def test_a_session_continues_while_its_node_refuses_new_clients(
    tmp_path: Path, limits: dict[str, int], prefix: list[str]
) -> None:
    (port,) = free_ports(1)
    settings = client_settings(port) | {"limits": {"opening_timeout_s": 60.0, **limits}}
    settings["listeners"][0] |= {"paths": [{"path": "/lp", "type": "longpoll", "request_timeout_s": 1.0}]}
    node = NodeProcess(tmp_path, "node", port, settings)
    node.prefix.extend(prefix)
    with node.serving(), ExitStack() as stack:
        client, *_ = [LongPollClient(port).join() for _ in range(10)]
        for _ in range(30):
            stack.enter_context(socket.create_connection(("127.0.0.1", port)))
        for number in range(5):
            client.send(32, number + 1, {}, f"com.example.topic{number}")
            assert client.receive()[:2] == [33, number + 1]
        assert client.post("receive") == (204, b"")
        with pytest.raises((AssertionError, OSError)):
            LongPollClient(port)
        assert client.post("close")[0] == 204


def test_a_session_continues_while_its_node_has_no_lease(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    for node in cluster:
        node.settings["listeners"][0] |= {"paths": [{"path": "/lp", "type": "longpoll", "request_timeout_s": 0.1}]}
    with ExitStack() as stack:
        stack.callback(cluster.tear_down)
        port = cluster.start()["a"].port
        client = LongPollClient(port).join()
        for other in (cluster["b"], cluster["c"]):
            other.pause()
            stack.callback(other.resume)
        eventually(lambda: refuses_new_clients(port), START_S, "a refusal", poll_s=0.1)
        assert client.post("receive") == (204, b"")
        with socket.create_connection(("127.0.0.1", port), 10) as new, suppress(ConnectionResetError):
            new.sendall(b"GET /ws HTTP/1.1\r\n")
            assert new.recv(1) == b""
        assert client.post("close")[0] == 204


def refuses_new_clients(port: int) -> bool:
    try:
        LongPollClient(port).post("close")
    except (AssertionError, OSError):
        return True
    return False


@pytest.fixture
def page(tmp_path: Path, site: Site) -> Iterator[Page]:
    if program() is None:
        pytest.skip(f"no browser; {HOW}")
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{site.port}/")
        page.wait_for("window.autobahn !== undefined")
        yield page


def joined(page: Page, site: Site, use: str, path: str = "/lp", host: str = "127.0.0.1", **options: str) -> Any:
    given = "".join(f"{name}: {value}, " for name, value in options.items())
    values = {"URL": json.dumps(f"http://{host}:{site.port}{path}"), "OPTIONS": f"{{{given}}}", "USE": use}
    expression = JOIN
    for name, value in values.items():
        expression = expression.replace(name, value)
    return page.value(expression)


@pytest.mark.feature("connections")
def test_autobahn_js_publishes_calls_and_logs_in(page: Page, site: Site) -> None:
    assert joined(page, site, EVENTS) == [list(range(50)), "closed", "wamp.close.normal"]
    assert joined(page, site, CALLS) == [[2, 3, 4, "wamp.error.no_such_procedure"], "closed", "wamp.close.normal"]
    by_ticket = {"authmethods": '["ticket"]', "authid": '"joe"', "onchallenge": "() => SECRET"}
    by_cra = {
        "authmethods": '["wampcra"]',
        "authid": '"ann"',
        "onchallenge": "(session, method, extra) => autobahn.auth_cra.sign(SECRET, extra.challenge)",
    }
    for given, authid, who in ((by_ticket, "joe", "joe ticket"), (by_cra, "ann", "ann wampcra")):
        for secret, expected in (("wrong", None), (PRINCIPALS[authid], who)):
            options = {name: value.replace("SECRET", json.dumps(secret)) for name, value in given.items()}
            assert joined(page, site, WHO, "/members", **options)[0] == expected
    options = {**by_ticket, "authmethods": '["cookie", "ticket"]', "onchallenge": f"() => '{PRINCIPALS['joe']}'"}
    assert joined(page, site, WHO, "/members", **options)[0] == "joe ticket"
    # Another node may need a moment to learn the cookie.
    eventually(lambda: joined(page, site, WHO, "/members", **options)[0] == "joe cookie", START_S, "it is known again")
    assert page.complaints == []


@pytest.mark.parametrize(("path", "transport"), [("/ws", "websocket"), ("/lp/no/websocket", "longpoll")])
def test_the_documented_example_picks_the_available_transport(page: Page, path: str, transport: str) -> None:
    example = MANUAL.partition("## HTTP long-poll")[2].partition("```javascript\n")[2].partition("```")[0]
    assert "/ws`" in example
    example = example.replace("/ws`", f"{path}`")
    opened = "new Promise((done) => connect((session, details) => done(details.transport.type)))"
    assert page.value(f"(() => {{ {example} return {opened}; }})()") == transport


def test_a_page_from_an_allowed_origin_is_accepted(page: Page, site: Site) -> None:
    other = "other.localhost"  # browsers resolve it without DNS
    assert joined(page, site, WHO, "/public", other)[0].endswith(" anonymous")
    assert page.complaints == []
    assert joined(page, site, WHO, "/lp", other)[:2] == [None, "unreachable"]


def _every_fifth_event() -> Callable[[bytes], bool]:
    numbers = count(1)
    return lambda answer: b"\r\n\r\n[36," in answer and next(numbers) % 5 == 0


@pytest.mark.parametrize(
    ("path", "host"), [("/lp", "127.0.0.1"), ("/public", "localhost")], ids=["cookie", "no cookie"]
)
def test_a_repeated_request_recovers_messages_that_a_proxy_lost(page: Page, site: Site, path: str, host: str) -> None:
    with running(LosingProxy(site.port, _every_fifth_event())) as proxy:
        found = joined(page, site._replace(port=proxy.port), EVENTS, path, host)
        assert found == [list(range(50)), "closed", "wamp.close.normal"]
        assert proxy.lost >= 5


def test_an_oversized_result_fails_its_call(site: Site) -> None:
    callee = LongPollClient(site.port, "/small").join()
    callee.send(REGISTER, 1, {}, "com.example.large")
    assert callee.receive()[0] == REGISTERED
    with site.session() as caller:
        for _ in range(3):  # the results reach different processes
            call = caller.start(CALL, {}, "com.example.large")
            invocation = callee.receive()[1]
            assert callee.post("send", [YIELD, invocation, {}, ["x" * 5000]])[0] == 413
            with pytest.raises(AnsweredError, match=r"payload_size_exceeded.*the limit is 4096"):
                caller.answer(call)
