"""The HTTP bridge, tested with raw requests and a router on a simulated clock."""

from __future__ import annotations

import base64
import datetime
import hashlib
import hmac
import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.support.core import Node, Peer, RecorderOutbox
from tests.support.transports import Bench
from tests.support.website import Connection, HttpAnswer, Website
from tests.unit.routing.inboxes.holders import leave_inbox
from wampha.limits import Limits, RoleLimits
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Authorizer, Permission, Permissions
from wampha.routing.sessions.end_reasons import Ending, EndReason
from wampha.state.commands import ExtendedHistorySpec
from wampha.system.clock import ReactorClock
from wampha.transport.output.delivery import Delivery

JSON = {"Content-Type": "application/json"}
CONTENT = {"content_type": "application/json"}


class Outbox(RecorderOutbox):
    """Resumes the producers that wait because of backpressure."""

    delivery: Delivery

    def unblock(self, awaited: Any) -> None:
        self.delivery.unblock(awaited)


class Web:
    """A node and a listener with a publisher path and a caller path."""

    def __init__(
        self, origins: tuple[str, ...] = ("same-host",), node: Mapping[str, Any] | None = None, **settings: Any
    ) -> None:
        bench = self.bench = Bench()
        self.clock, self.gate = bench.clock, bench.lease_gate
        outbox = Outbox()
        outbox.delivery = bench.delivery
        self.node = Node(clock=ReactorClock(bench.clock), outbox=outbox, **(node or {}))
        self.gate.open = self.node.ledger.serving  # type: ignore[misc]
        bench.router = bench.service.router = self.node.router  # type: ignore[assignment, misc]
        bench.service.origins.replace(origins)
        given = {"realm": "realm1", "role": "user", **settings}
        timeout_s = {"timeout_s": given.pop("timeout_s", 60.0)}
        self.website = Website(
            {"path": "publish", "type": "publisher", **given},
            {"path": "call", "type": "caller", **timeout_s, **given},
            bench=bench,
        )

    def send(self, path: str, body: bytes, headers: Mapping[str, str] = JSON, method: str = "POST") -> Connection:
        """Send a request and do not wait for the answer."""
        lines = [f"{method} {path} HTTP/1.1", "Host: localhost:8080", f"Content-Length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        connection = self.website.connect()
        connection.send("\r\n".join([*lines, "", ""]).encode() + body)
        return connection

    def ask(self, path: str, document: Any, headers: Mapping[str, str] = JSON, method: str = "POST") -> HttpAnswer:
        """Send a request and take its answer, which must come at once."""
        body = document if isinstance(document, bytes) else json.dumps(document).encode()
        return self.send(path, body, headers, method).answer()


def document_of(answer: HttpAnswer) -> Any:
    """Return the JSON document of a response."""
    return json.loads(answer.body)


def callee(web: Web, procedure: str = "com.add") -> Peer:
    peer = web.node.join()
    peer.registered(procedure)
    return peer


# ---- publisher


def test_an_event_is_published_and_the_answer_is_its_id() -> None:
    web = Web()
    subscriber = web.node.join()
    subscriber.subscribed("com.topic")
    answer = web.ask("/publish", {"topic": "com.topic", "args": ["é", 1.5], "kwargs": {"a": None}})
    event = subscriber.one()
    assert (answer.status, document_of(answer)) == (200, {"id": event.publication})
    assert (event.payload.args(), event.payload.kwargs()) == (["é", 1.5], {"a": None})
    assert answer.headers["content-type"] == "application/json; charset=UTF-8"


def test_a_key_counts_for_its_path_also_in_another_session() -> None:
    web = Web(node={"histories": (ExtendedHistorySpec("prefix", "orders.", 100, 10**6, ordered=True),)})
    paths = [{"path": path, "type": "publisher", "realm": "realm1", "role": "user"} for path in ("publish", "other")]
    websites = [web.website, Website(*paths, bench=web.bench)]
    subscriber = web.node.join()
    subscriber.subscribed("orders.new")

    def publish(site: int, path: str, key: str) -> int:
        web.website = websites[site]
        connection = web.send(path, json.dumps({"topic": "orders.new", "options": {"key": key}}).encode())
        for _ in range(3):
            web.node.ledger.commit()
            web.clock.advance(0.05)
            web.node.router.ticked()
        return int(document_of(connection.answer())["id"])

    first = publish(0, "/publish", "a")
    assert publish(0, "/publish", "a") == publish(1, "/publish", "a") == first
    others = [publish(1, "/publish", "b"), publish(1, "/other", "a")]
    assert [event.publication for event in subscriber.take()] == [first, *others]


@pytest.mark.parametrize("key", [17, "", ["a"], "é" * 129])
def test_a_key_that_is_no_short_string_is_refused(key: Any) -> None:
    response = Web().ask("/publish", {"topic": "com.topic", "options": {"key": key}})
    assert response.status == 400
    assert b"`options.key` must be a string" in response.body


@pytest.mark.parametrize(
    "nothing",
    [{}, {"args": [], "kwargs": [], "options": []}, {"args": None, "kwargs": {}, "options": None}, {"options": ""}],
)
def test_empty_arguments_from_php_and_python_are_accepted(nothing: dict[str, Any]) -> None:
    web = Web()
    subscriber = web.node.join()
    subscriber.subscribed("com.topic")
    assert web.ask("/publish", {"topic": "com.topic", **nothing}).status == 200
    assert subscriber.one().payload.count == 0


def test_receivers_can_be_chosen_and_unknown_options_do_not_matter() -> None:
    web = Web()
    one, other = web.node.join(), web.node.join()
    for peer in (one, other):
        peer.subscribed("com.topic")
    options = {"exclude": one.session, "acknowledge": False, "exclude_me": False, "ppt_scheme": "x_own", "whatever": 1}
    assert "id" in document_of(web.ask("/publish", {"topic": "com.topic", "options": options}))
    assert (one.take(), len(other.take())) == ([], 1)


def test_a_publication_may_have_unknown_keys_without_a_receiver_list() -> None:
    document = {"topic": "com.topic", "kwargs": {"exclude": 1}, "exclude_me": True, "id": 1, "meta": {"excluded": 0}}
    assert Web().ask("/publish", document).status == 200


def test_the_role_applies_and_a_denied_event_gets_an_error_status() -> None:
    some = Permission(uri="com.open", match="exact", allow=frozenset(("publish",)))
    web = Web(role="guest", node={"roles": {"guest": Permissions([some])}})
    assert web.ask("/publish", {"topic": "com.open"}).status == 200
    answer = web.ask("/publish", {"topic": "com.closed"})
    assert (answer.status, document_of(answer)["error"]) == (403, "wamp.error.not_authorized")
    assert web.ask("/publish", {"topic": "not a uri"}).status == 400
    assert web.ask("/publish", {"topic": "wamp.session.on_join"}).status == 400


def test_all_requests_of_a_path_share_one_visible_session() -> None:
    web = Web()
    watcher = web.node.join()
    watcher.subscribed("com.topic", disclose_me=True)
    for _ in range(2):
        web.ask("/publish", {"topic": "com.topic", "options": {"disclose_me": True}})
    first, second = watcher.take()
    assert first.details["publisher"] == second.details["publisher"] in web.node.router.session_manager.sessions


# ---- caller


def test_a_call_is_answered_by_its_result() -> None:
    web = Web()
    adder = callee(web)
    connection = web.send("/call", b'{"procedure": "com.add", "args": [2, 3]}')
    assert not connection.writes
    invocation = adder.one()
    assert invocation.payload.args() == [2, 3]
    adder.result(invocation.request, Payload.of([5]))
    web.clock.advance(0)
    answer = connection.answer()
    assert (answer.status, document_of(answer)) == (200, {"args": [5]})


@pytest.mark.parametrize(
    ("payload", "expected"),
    [
        (Payload.of([]), {"args": [None]}),
        (Payload.of([1, 2]), {"args": [1, 2]}),
        (Payload.of([], {"a": 1}), {"kwargs": {"a": 1}}),
        (Payload.of([b"\x01"], {"a": 1}), {"args": ["\0AQ=="], "kwargs": {"a": 1}}),
    ],
)
def test_results_look_as_crossbar_writes_them(payload: Payload, expected: dict[str, Any]) -> None:
    web = Web()
    adder = callee(web)
    connection = web.send("/call", b'{"procedure": "com.add"}')
    adder.result(adder.one().request, payload)
    web.clock.advance(0)
    assert document_of(connection.answer()) == expected


def test_errors_of_a_call_are_answered_with_200_as_clients_expect() -> None:
    web = Web()
    adder = callee(web)
    connection = web.send("/call", b'{"procedure": "com.add"}')
    adder.error(adder.one().request, "com.error.full", Payload.of(["no room"], {"left": 0}))
    web.clock.advance(0)
    answer = connection.answer()
    assert (answer.status, document_of(answer)) == (
        200,
        {"error": "com.error.full", "args": ["no room"], "kwargs": {"left": 0}},
    )
    answer = web.ask("/call", {"procedure": "com.nobody"})
    assert (answer.status, document_of(answer)["error"]) == (200, "wamp.error.no_such_procedure")


@pytest.mark.parametrize("extra", [b'"weeks": 4', b'"options": {"weeks": 4}', b'"weeks\xff": 4'])
@pytest.mark.parametrize("procedure", [b"wampha.history.clear", b"wamp.session.kill_all"])
def test_only_the_routers_procedures_refuse_an_unknown_key_or_option(procedure: bytes, extra: bytes) -> None:
    web = Web()
    refused = web.ask("/call", b'{"procedure": "%b", %b}' % (procedure, extra))
    assert refused.status == 400 and "'weeks" in document_of(refused)["error"]
    assert web.ask("/call", b'{"procedure": "com.nobody", %b}' % extra).status == 200


@pytest.mark.parametrize("options", [None, [], {"disclose_me": True}])
def test_wamphas_own_procedures_accept_the_known_keys(options: Any) -> None:
    document = {"procedure": "wampha.retained.list", "args": ["com.a"], "kwargs": {}, "options": options}
    assert document_of(Web().ask("/call", document)) == {"args": [[]]}


def test_a_call_times_out_and_its_callee_is_interrupted() -> None:
    web = Web(timeout_s=5.0)
    adder = web.node.join(features={"callee": ("call_canceling",)})
    adder.registered("com.add")
    connection = web.send("/call", b'{"procedure": "com.add"}')
    adder.take()
    web.clock.advance(4.9)
    assert not connection.writes
    web.clock.advance(0.2)
    web.clock.advance(0)
    assert connection.answer().status == 504
    assert type(adder.one()).__name__ == "Interrupt"


def test_a_call_continues_after_its_client_disconnects() -> None:
    web = Web()
    adder = callee(web)
    connection = web.send("/call", b'{"procedure": "com.add"}')
    connection.lose()
    invocation = adder.one()
    adder.result(invocation.request)
    web.clock.advance(0)
    assert web.ask("/publish", {"topic": "com.topic"}).status == 200


# ---- session rules


def test_a_request_waits_for_the_lease_and_then_gets_503() -> None:
    web = Web()
    web.node.ledger.is_serving = False
    soon, late = (web.send("/publish", b'{"topic": "com.topic"}') for _ in range(2))
    web.clock.advance(1.0)
    assert not soon.writes
    web.node.ledger.is_serving = True
    web.gate.poll()
    web.clock.advance(0)
    web.clock.advance(0)
    assert (soon.answer().status, late.answer().status) == (200, 200)

    web.node.ledger.is_serving = False
    connection = web.send("/publish", b'{"topic": "com.topic"}')
    web.clock.advance(3.0)
    web.clock.advance(0)
    answer = connection.answer()
    assert (answer.status, answer.headers["retry-after"]) == (503, "1")
    web.gate.rejecting = True
    assert web.ask("/publish", {"topic": "com.topic"}).status == 503


def test_a_killed_session_is_reopened() -> None:
    web = Web()
    callee(web)
    connection = web.send("/call", b'{"procedure": "com.add"}')
    (session,) = [each for each in web.node.router.open_sessions() if each.client.peer.endpoint.startswith("/call")]
    assert session.connection is not None
    session.connection.dismiss(Ending(EndReason.EXPELLED, "wamp.close.killed", "Go."))
    web.clock.advance(0)
    web.clock.advance(0)
    assert document_of(connection.answer())["error"] == "wamp.error.canceled"
    assert document_of(web.ask("/call", {"procedure": "com.nobody"}))["error"] == "wamp.error.no_such_procedure"


def test_requests_above_the_rate_limit_wait() -> None:
    limits = RoleLimits(session_messages_per_s=1.0, session_messages_burst=1)
    web = Web(node={"role_limits": {"user": limits}})
    assert web.ask("/publish", {"topic": "com.topic"}).status == 200
    connection = web.send("/publish", b'{"topic": "com.topic"}')
    web.clock.advance(0.5)
    assert not connection.writes
    web.clock.advance(0.6)
    for _ in range(3):
        web.clock.advance(0)
    assert connection.answer().status == 200


def test_a_timed_out_call_is_canceled_despite_the_rate_limit() -> None:
    limits = RoleLimits(session_messages_per_s=0.5, session_messages_burst=1)
    web = Web(timeout_s=0.5, node={"role_limits": {"user": limits}})
    adder = web.node.join(features={"callee": ("call_canceling",)})
    web.clock.advance(5)
    adder.registered("com.add")
    web.clock.advance(5)
    connection = web.send("/call", b'{"procedure": "com.add"}')
    adder.take()
    web.clock.advance(0.5)
    assert connection.answer().status == 504
    assert not adder.take()
    web.clock.pump([0.5] * 6)
    assert type(adder.one()).__name__ == "Interrupt"


def test_a_dynamic_authorizer_is_asked() -> None:
    web = Web(role="asked", node={"roles": {"asked": Authorizer("com.may", cache_s=0.0)}})
    authorizer = callee(web, "com.may")
    connection = web.send("/publish", b'{"topic": "com.topic"}')
    invocation = authorizer.one()
    assert invocation.payload.args()[1:3] == ["com.topic", "publish"]
    authorizer.result(invocation.request, Payload.of([False]))
    for _ in range(4):
        web.clock.advance(0)
    assert connection.answer().status == 403


@pytest.mark.parametrize(
    ("body", "says"),
    [
        (b"", "not a valid JSON request"),
        (b"[1]", "Expected `object`"),
        (b"{", "not a valid JSON request"),
        (b'{"args": []}', "`topic`"),
        (b'{"topic": 5}', "$.topic"),
        (b'{"topic": "a", "args": "text"}', "`args` must be a list"),
        (b'{"topic": "a", "kwargs": [1]}', "`kwargs` must be an object"),
        (b'{"topic": "a", "options": {"eligible": ["x"]}}', "eligible"),
        (b'{"topic": "a", "options": {"eligible_authid": null}}', "eligible_authid is null"),
        (b'{"topic": "a", "options": {"eligible_authids": ["ann"]}}', "eligible_authids"),
        (b'{"topic": "a", "eligible_authid": ["ann"]}', "`eligible_authid` has no effect there. Move it into"),
        (b'{"topic": "a", "eligible_authids": ["ann"]}', "`eligible_authids` has no effect there"),
        (b'{"topic": "a", "Options": {"eligible": [1]}}', "`eligible` has no effect in `Options`"),
        (b'{"topic": "a", "other": {"\\ud800": 1}}', "not a valid JSON request"),
        (b'{"topic": "a", "options": ["x"]}', "`options` must be an object"),
        (b'{"topic": "a", "options": {"x": "\xff"}}', "not a valid JSON request"),
        (b'{"topic": "a", "options": {"x": ' + b"[" * 100_000 + b"]" * 100_000 + b"}}", "not a valid JSON request"),
        (b'{"topic": "a\xff"}', "not a valid JSON request"),
        (b'{"topic": "a", "args": [' + b"[" * 100 + b"]" * 100 + b"]}", "deep"),
    ],
)
def test_an_invalid_document_gets_an_error_message(body: bytes, says: str) -> None:
    answer = Web().ask("/publish", body)
    assert answer.status == 400
    assert says in json.dumps(document_of(answer), ensure_ascii=False)


def test_an_oversized_body_is_refused_and_the_connection_stays_open() -> None:
    web = Web(body_bytes_max=1000)
    body = json.dumps({"topic": "com.topic", "args": ["x" * 2000]}).encode()
    connection = web.send("/publish", body)
    answer = connection.answer()
    assert (answer.status, answer.body) == (413, b"The request body must not exceed 1000 bytes.\n")
    assert connection.ask("/publish", "POST", b'{"topic": "com.topic"}', **CONTENT).status == 200


@pytest.mark.limit("_DROPPED_TIMES_MAX")  # the connection closes
def test_a_far_oversized_body_aborts_the_connection() -> None:
    connection = Web(body_bytes_max=1000).send("/publish", b"")
    connection.answer()
    connection.send(b"POST /publish HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
    for _ in range(8):
        connection.send(b"3e8\r\n" + b"x" * 1000 + b"\r\n")
    assert not connection.aborted
    connection.send(b"1\r\nx\r\n")
    assert connection.aborted
    connection.lose()


@pytest.mark.limit("_UNREAD_BYTES_MAX")  # HTTP 413
def test_the_body_is_limited_on_paths_that_read_none() -> None:
    answer = Web().ask("/elsewhere", b"x" * 70_000)
    assert answer.status == 413


# ---- browsers


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),  # Guzzle 5
        ({"Content-Type": "application/json;charset=utf-8"}, 200),
        ({"Content-Type": "application/json; charset=latin-1"}, 400),
        ({"Content-Type": "application/x-www-form-urlencoded"}, 400),
        ({"Content-Type": "text/plain"}, 400),
        ({"Origin": "http://localhost"}, 400),  # a browser with a body that has no type
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 400),
        ({**JSON, "Origin": "http://localhost:3000"}, 200),
        ({**JSON, "Origin": "https://evil.example"}, 403),
    ],
)
def test_no_foreign_page_can_publish(headers: dict[str, str], status: int) -> None:
    assert Web().ask("/publish", {"topic": "com.topic"}, headers).status == status


@pytest.mark.parametrize("origin", ["localhost:8080", "pc17", "*", ""])
def test_an_origin_that_no_browser_sends_is_ignored(origin: str) -> None:
    web = Web()
    for headers in ({"Origin": origin}, {**JSON, "Origin": origin}):
        answer = web.ask("/publish", {"topic": "com.topic"}, headers)
        assert answer.status == 200
        assert "access-control-allow-origin" not in answer.headers
    assert (
        web.ask("/publish", {"topic": "com.topic"}, {**JSON, "Origin": "http://evil.example", "origin": origin})[0]
        == 403
    )


@pytest.mark.parametrize(
    ("header", "status"),
    [(b"Origin: http://caf\xe9", 403), (b"Content-Type: application/json; charset=\xe9", 400), (b"Host: caf\xe9", 200)],
)
def test_headers_with_invalid_utf8_are_checked_as_usual(header: bytes, status: int) -> None:
    connection = Web(networks=("192.0.2.0/24",)).website.connect()
    header += b"" if header.startswith(b"Host") else b"\r\nHost: a"
    connection.send(b'POST /publish HTTP/1.1\r\n%b\r\nContent-Length: 15\r\n\r\n{"topic":"a.b"}' % header)
    assert connection.answer().status == status


def test_an_allowed_origin_gets_cors_headers() -> None:
    web = Web(origins=("https://*.example.com",))
    asked = {"Origin": "https://app.example.com", "Access-Control-Request-Headers": "content-type"}
    answer = web.ask("/publish", b"", asked, method="OPTIONS")
    assert answer.status == 200
    assert answer.headers["access-control-allow-origin"] == "https://app.example.com"
    assert answer.headers["access-control-allow-headers"] == "content-type"
    foreign = web.ask("/publish", b"", {**asked, "Origin": "https://evil.example"}, method="OPTIONS")
    assert foreign.status == 403
    assert "access-control-allow-origin" not in foreign.headers


def test_other_methods_get_405() -> None:
    answer = Web().ask("/publish", b"", {}, method="GET")
    assert (answer.status, answer.headers["allow"]) == (405, "POST, PUT, OPTIONS")


# ---- signed requests

SIGNED = {"key": "app", "secret": "a secret of both"}


def signed(body: bytes, **changed: str) -> str:
    """Build a signed query as Crossbar's documentation describes."""
    now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    values = {"key": "app", "timestamp": now, "seq": "1", "nonce": "123"} | changed
    text = "".join(values[name] for name in ("key", "timestamp", "seq", "nonce")).encode() + body
    digest = hmac.new(SIGNED["secret"].encode(), text, hashlib.sha256).digest()
    return "?" + urlencode({"signature": base64.urlsafe_b64encode(digest).decode(), **values})


def test_a_path_with_a_secret_accepts_only_signed_requests() -> None:
    web, body = Web(**SIGNED), b'{"topic": "com.topic"}'
    assert web.ask(f"/publish{signed(body)}", body).status == 200
    unsigned = web.ask("/publish", body)
    assert unsigned.status == 400
    assert "lacks key, timestamp, seq, nonce, signature" in document_of(unsigned)["error"]


@pytest.mark.parametrize(
    ("changed", "status"),
    [
        ({"key": "other"}, 401),
        ({"signature": "AAAA"}, 401),
        ({"signature": "\u00e9"}, 401),
        ({"seq": "x"}, 400),
        ({"nonce": "1.5"}, 400),
        ({"timestamp": "yesterday"}, 400),
        ({"timestamp": "2020-01-01T00:00:00.000Z"}, 400),
        ({"timestamp": "2020-13-41T00:00:00.000Z"}, 400),
    ],
)
def test_an_invalid_signature_gets_an_error_message(changed: dict[str, str], status: int) -> None:
    web, body = Web(**SIGNED), b'{"topic": "com.topic"}'
    answer = web.ask(f"/publish{signed(body, **changed)}", body)
    assert answer.status == status
    assert document_of(answer)["error"]


def test_a_signature_is_valid_only_for_its_body() -> None:
    web, body = Web(**SIGNED), b'{"topic": "com.topic"}'
    assert web.ask(f"/publish{signed(body)}", b'{"topic": "com.other"}').status == 401


# ---- webhooks


def hook(node: Mapping[str, Any] | None = None, **settings: Any) -> tuple[Web, Peer]:
    web = Web(node=node)
    section = {"path": "hook", "type": "webhook", "realm": "realm1", "role": "user", "topic": "com.hook", **settings}
    web.website = Website(section, bench=web.website.bench)
    subscriber = web.node.join()
    subscriber.subscribed("com.hook")
    return web, subscriber


def test_a_webhook_publishes_any_content_type() -> None:
    web, subscriber = hook(success_response="thanks")
    answer = web.ask("/hook", b"a=1&b=2", {"Content-Type": "application/x-www-form-urlencoded", "X-Kind": "push"})
    assert (answer.status, answer.body) == (202, b"thanks")
    (event,) = subscriber.one().payload.args()
    assert (event["body"], event["headers"]["X-Kind"]) == ("a=1&b=2", ["push"])


@pytest.mark.parametrize("name", ["Cookie", "cookie", "COOKIE"])
def test_a_webhook_omits_cookies_but_keeps_the_credentials_of_its_sender(name: str) -> None:
    web, subscriber = hook()
    answer = web.ask("/hook", b"{}", {**JSON, name: "cbtid=login-cookie", "Authorization": "Bearer sender"})
    assert answer.status == 202
    (event,) = subscriber.one().payload.args()
    assert "login-cookie" not in str(event)
    assert event["headers"]["Authorization"] == ["Bearer sender"]


def test_an_event_that_is_too_large_for_an_offline_device_gets_413() -> None:
    web = Web(node={"limits": Limits(kept_event_bytes_max=2000), "reports_sessions": True})
    leave_inbox(web.node, web.node.join(), "cmd", web.clock.advance)
    answer = web.ask("/publish", {"topic": "cmd", "args": ["x" * 2000]})
    assert answer.status == 413
    assert "was not published" in document_of(answer)["args"][0]


PARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
TRACED = {**JSON, "TraceParent": PARENT, "tracestate": "a=1", "Tracestate": "b=2", "baggage": "tenant=acme"}
CONTEXT = {"_traceparent": PARENT, "_tracestate": "a=1,b=2", "_baggage": "tenant=acme"}


@pytest.mark.parametrize("settings", [{}, {"baggage": False}, {"baggage": True}], ids=str)
def test_each_kind_of_path_passes_the_trace_context_on_and_baggage_only_if_allowed(settings: dict[str, Any]) -> None:
    expected = dict(CONTEXT)
    if not settings.get("baggage"):
        del expected["_baggage"]
    web, subscriber = hook(**settings)
    assert web.ask("/hook", b"{}", TRACED).status == 202
    assert subscriber.one().details == expected
    web = Web(**settings)
    peer = callee(web)
    peer.subscribed("com.topic")
    web.ask("/publish", {"topic": "com.topic"}, TRACED)
    web.send("/call", b'{"procedure": "com.add"}', TRACED)
    web.ask("/publish", {"topic": "com.topic"})
    assert [each.details for each in peer.take()] == [expected, expected, {}]


@pytest.mark.parametrize("value", ["", "é", "x" * 5000, f"{PARENT}\r\n more", '","caller_authid":"root'], ids=len)
def test_a_malformed_trace_context_is_omitted(value: str) -> None:
    web = Web(baggage=True)
    subscriber = web.node.join()
    subscriber.subscribed("com.topic")
    headers = {**JSON, **dict.fromkeys(("traceparent", "tracestate", "baggage"), value)}
    assert web.ask("/publish", {"topic": "com.topic"}, headers).status == 200
    assert subscriber.one().details == {}


def test_a_trace_context_takes_no_request_over_a_limit() -> None:
    headers = {**TRACED, "baggage": "b=" + 4000 * "x"}
    history = ExtendedHistorySpec("prefix", "com.", 100, 10**6, ordered=True)
    limits = Limits(kept_event_bytes_max=65_536)
    web = Web(baggage=True, node={"histories": (history,), "limits": limits})
    web.bench.service.limits = limits  # type: ignore[misc]  # a real node's listeners share its limits
    subscriber = web.node.join()
    subscriber.subscribed("com.topic")
    for size in (1000, 62_000, 65_000):
        web.send("/publish", json.dumps({"topic": "com.topic", "args": [size * "x"]}).encode(), headers)
        web.clock.advance(0.05)
        web.node.router.ticked()
    assert [len(each.details.keys() & CONTEXT) for each in subscriber.take()] == [3, 2, 0]


def test_a_webhook_ignores_an_origin_that_no_browser_sends() -> None:
    web, subscriber = hook()
    assert web.ask("/hook", b"a=1", {"Content-Type": "text/plain", "Origin": "localhost:8080"}).status == 202
    assert subscriber.one()


def test_a_web_page_cannot_pretend_to_be_a_service() -> None:
    web, subscriber = hook()
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    assert web.ask("/hook", b"a=1", {**form, "Origin": "http://localhost"}).status == 400
    assert web.ask("/hook", b"a=1", {**form, "Sec-Fetch-Site": "cross-site"}).status == 400
    assert web.ask("/hook", b"\xff", form).status == 400
    assert not subscriber.take()


@pytest.mark.parametrize(("header", "kind"), [("X-Hub-Signature-256", "sha256"), ("X-Hub-Signature", "sha1")])
def test_github_secret_requires_a_valid_signature(header: str, kind: str) -> None:
    web, subscriber = hook(github_secret="shared")
    signature = f"{kind}={hmac.new(b'shared', b'{}', kind).hexdigest()}"
    assert web.ask("/hook", b"{}", {**JSON, header: signature}).status == 202
    assert web.ask("/hook", b"{ }", {**JSON, header: signature}).status == 401
    assert web.ask("/hook", b"{}").status == 401
    assert len(subscriber.take()) == 1


def test_a_webhook_reports_a_failed_publication() -> None:
    web, _ = hook(topic="wamp.reserved", error_response="no")
    answer = web.ask("/hook", b"{}")
    assert (answer.status, answer.body) == (500, b"no")
