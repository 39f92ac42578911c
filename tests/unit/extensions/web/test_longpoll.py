"""WAMP over HTTP long-poll, tested with raw requests and a router that records messages."""

from __future__ import annotations

import json
import tracemalloc
from collections.abc import Iterator
from itertools import count, repeat
from typing import Any, Final

import pytest
from twisted.internet.error import ConnectionLost
from twisted.python.failure import Failure

from tests.support.fakerouter import FakeConversation
from tests.support.transports import Bench
from tests.support.website import HttpAnswer, Website
from tests.unit.extensions.web.polling import Client
from wampha.errors import RetryLater
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.transport.liveness import TcpStatus

HELLO = b'[1,"realm1",{"roles":{}}]'


def longpoll(**given: Any) -> Website:
    path = {key: given.pop(key) for key in ("request_timeout_s", "session_timeout_s", "origins") if key in given}
    bench = Bench(**given)
    website = Website({"path": "/lp", "type": "longpoll", **path}, bench=bench)
    website.services["/lp"].on_closed = lambda ended: bench.connection_limit.leave(
        ended.transport.getPeer(), refused=ended.refusal is not None
    )  # as a listener does
    return website


def test_each_message_uses_one_request_in_both_directions() -> None:
    website = longpoll()
    client = Client(website)
    waiting = client.begin("receive")
    assert client.send(HELLO).status == 204
    assert client.conversation.received == [json.loads(HELLO)]
    assert not waiting.writes
    for number in range(2):
        client.conversation.client.send([2, number, {}])
    website.bench.turn()
    first = waiting.answer()
    assert (first.status, json.loads(first.body)) == (200, [2, 0, {}])
    assert first.headers["content-type"] == "application/json; charset=utf-8"
    assert json.loads(client.receive().body) == [2, 1, {}]


@pytest.mark.parametrize(
    ("protocol", "sent", "received"),
    [
        ("wamp.2.json.batched", b"[1]\x1e[2]\x1e", b'[3, {"a": 1}, "x"]\x1e[4]\x1e'),
        ("wamp.2.msgpack.batched", b"\0\0\0\x03[1]\0\0\0\x03[2]", b'\0\0\0\x12[3, {"a": 1}, "x"]\0\0\0\x03[4]'),
    ],
)
def test_a_batch_is_several_messages(protocol: str, sent: bytes, received: bytes) -> None:
    client = Client(longpoll(), protocol)
    assert client.send(sent).status == 204
    assert client.conversation.received == [[1], [2]]
    for message in ([3, {"a": 1}, "x"], [4]):
        client.conversation.client.send(message)
    assert client.receive().body == received


def test_the_size_of_a_batch_is_limited() -> None:
    client = Client(longpoll(), "wamp.2.json.batched")
    for _ in range(3):
        client.conversation.client.send(["x" * 50_000])
    assert [client.receive().body.count(b"\x1e") for _ in range(2)] == [2, 1]


def test_a_malformed_batch_is_refused() -> None:
    client = Client(longpoll(), "wamp.2.msgpack.batched")
    assert client.send(b"\0\0\0\x09[1]").status == 400
    assert len(client.conversation.violations) == 1


def test_a_receive_request_ends_after_a_timeout_or_when_another_arrives() -> None:
    website = longpoll(request_timeout_s=10.0)
    client = Client(website)
    first = client.begin("receive")
    second = client.begin("receive")
    assert (first.answer().status, second.writes) == (204, [])
    website.bench.pass_time(9.8)
    assert not second.writes
    website.bench.pass_time(0.4)
    assert second.answer().status == 204
    client.conversation.client.send([5])
    assert client.receive().body == b"[5]"


def test_a_session_expires_when_its_client_stops_polling() -> None:
    website = longpoll(session_timeout_s=30.0)
    client = Client(website)
    waiting = client.begin("receive")
    website.bench.pass_time(35)  # the client polls during the first 10 s
    assert waiting.answer().status == 204
    assert not client.conversation.losses
    waiting = client.begin("receive")
    waiting.lose()
    website.bench.pass_time(35)
    assert client.conversation.losses == 1
    assert website.bench.counted["clients_cut_silent"] == 1
    assert (client.receive().status, client.send(b"[1]").status) == (404, 404)
    assert len(website.services["/lp"].deadlines) == 0


def test_closing_a_session_is_idempotent() -> None:
    website = longpoll()
    client = Client(website)
    waiting = client.begin("receive")
    assert client.post(f"{client.id}/close").status == 204
    assert waiting.answer().status == 204
    website.bench.turn()
    assert (client.conversation.losses, client.conversation.ending.message) == (1, "It closed the connection")  # type: ignore[union-attr]
    assert client.post(f"{client.id}/close").status == 204
    assert client.receive().status == 404
    assert len(website.bench.connection_limit) == 0


def test_an_invalid_message_ends_the_session_with_a_reason() -> None:
    client = Client(longpoll())
    assert client.post(f"{client.id}/send").status == 400  # an empty body does not end the session
    answer = client.send(b"{not json")
    assert (answer.status, answer.body) == (400, b"This is not a valid WAMP message; the session is closed.\n")
    assert json.loads(client.receive().body)[0] == 3
    assert client.receive().status == 404


@pytest.mark.parametrize(
    "body", [b"", b"[]", b"{}", b'{"protocols": "wamp.2.json"}', b'{"protocols": ["wamp.1"]}', b"\xff"]
)
def test_a_session_needs_a_supported_subprotocol(body: bytes) -> None:
    answer = longpoll().ask("/lp/open", "POST", body)
    assert answer.status == 400
    assert b"wamp.2.json" in answer.body


def test_other_methods_and_paths_get_a_usage_hint() -> None:
    website = longpoll()
    answer = website.ask("/lp")
    assert (answer.status, answer.headers["allow"], b"/lp/open" in answer.body) == (405, "POST, OPTIONS", True)
    assert [website.ask(f"/lp{path}", "POST").status for path in ("", "/x", "/x/y", "/x/send/y")] == [404] * 4


def test_an_allowed_origin_gets_cors_headers() -> None:
    website = longpoll(origins=("https://app.example.com",))
    asked = {"Origin": "https://app.example.com", "Access_Control_Request_Headers": "content-type"}
    answer = website.ask("/lp/open", "OPTIONS", **asked)
    assert (answer.status, answer.headers["access-control-allow-headers"]) == (200, "content-type")
    opened = Client(website, Origin="https://app.example.com").opened
    assert opened.headers["access-control-allow-origin"] == "https://app.example.com"
    assert opened.headers["access-control-allow-credentials"] == "true"
    assert website.ask("/lp/open", "POST", b"{}", Origin="https://example.org").status == 403
    assert website.bench.counted["origins_refused"] == 1


def test_the_usual_message_size_limit_applies() -> None:
    client = Client(longpoll(message_bytes_max=600))
    assert client.begin("send", b" " * 601).answer().status == 413
    assert client.send(b'["' + b"x" * 596 + b'"]').status == 204


def test_reordered_messages_are_put_in_order() -> None:
    website = longpoll()
    client = Client(website)
    late = [client.begin("send", b'[16,%d,{},"a.b"]' % number) for number in (3, 2)]
    website.bench.turn()
    assert client.conversation.received == []
    assert client.send(b'[48,1,{},"a.b"]').status == 204
    assert [message[1] for message in client.conversation.received] == [1, 2, 3]
    assert [each.answer().status for each in late] == [204, 204]


def test_a_repeated_message_is_answered_and_routed_once() -> None:
    client = Client(longpoll())
    assert [client.send(b'[16,%d,{},"a.b"]' % number).status for number in (1, 1, 2)] == [204] * 3
    assert [message[1] for message in client.conversation.received] == [1, 2]


def test_a_message_waits_for_the_lease() -> None:
    website = longpoll()
    client = Client(website)
    website.bench.serving = False
    sending = client.begin("send", b"[1]")
    website.bench.pass_time(1)
    assert (client.conversation.received, sending.writes) == ([], [])
    website.bench.serving = True
    website.bench.pass_time(1)
    assert sending.answer().status == 204
    assert client.conversation.received == [[1]]
    website.bench.lease_gate.rejecting = True
    assert website.ask("/lp/open", "POST", b'{"protocols": ["wamp.2.json"]}').status == 503


def test_queued_messages_are_answered_once_they_are_handled() -> None:
    website = longpoll()
    client = Client(website)
    delivery, came = website.bench.delivery, []

    def handle(_: FakeConversation, message: Any) -> None:
        if len(came) == 0:
            came.append(message)
            raise RetryLater("a node that is behind")

    website.bench.router.on_message = handle
    requests = [client.begin("send", b"[%d]" % number) for number in (1, 2)]
    website.bench.pass_time(5)
    assert [request.writes for request in requests] == [[], []]
    delivery.unblock("a node that is behind")
    website.bench.pass_time(1)
    assert [request.answer().status for request in requests] == [204, 204]
    assert client.conversation.received == [[1], [1], [2]]


@pytest.mark.limit("_WAITING_BYTES_MAX")  # long-poll: the session ends
def test_queued_messages_of_abandoned_requests_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.transport.longpoll._WAITING_BYTES_MAX", 3000)
    website = longpoll()
    client = Client(website)
    for _ in range(5):
        assert client.send(b'["%b"]' % (b"x" * 400)).status == 204
    website.bench.serving = False
    for losses in (0, 0, 1):
        client.begin("send", b'["%b"]' % (b"x" * 400)).lose()
        website.bench.turn()
        assert client.conversation.losses == losses
    assert client.receive().status == 404


def test_a_slow_client_does_not_delay_shutdown() -> None:
    website = longpoll(goodbye_timeout_s=5.0)
    client = Client(website)
    for number in range(20):
        client.conversation.client.send([number])
    client.conversation.client.finish()
    fetched = 0
    while client.receive().status == 200:
        website.bench.pass_time(1)
        fetched += 1
    assert 4 <= fetched <= 8
    assert website.bench.counted["close_timeouts"] == 1


@pytest.mark.parametrize(("protocol", "separator"), [("wamp.2.json", b""), ("wamp.2.json.batched", b"\x1e")])
def test_clients_share_a_long_event_until_they_have_read_it(protocol: str, separator: bytes) -> None:
    website = longpoll(clients_queue_bytes_max=2**20, client_queue_bytes_max=2**20)
    clients = [Client(website, protocol) for _ in range(10)]
    message = ["x" * 400_000]
    frame = clients[0].conversation.client.group.frame(message)
    tracemalloc.start()
    try:
        for client in clients:
            client.conversation.client.send_frames([frame])
        website.bench.turn()
        connections = [client.begin("receive") for client in clients]
        for connection in connections:
            connection.full()
        website.bench.turn()
        assert tracemalloc.get_traced_memory()[0] < 800_000
    finally:
        tracemalloc.stop()
    for connection in connections:
        connection.drained()
        assert connection.answer().body == json.dumps(message).encode() + separator


def test_the_slow_client_policy_applies_to_a_client_that_does_not_poll() -> None:
    website = longpoll(client_queue_bytes_max=65536)
    message = ["x" * 1000]
    for policy, ends in ((SlowPolicy.DROP_OLDEST, 0), (SlowPolicy.DISCONNECT, 1)):
        website.bench.router.slow_clients = policy
        client = Client(website)
        outbox = client.conversation.client
        for _ in range(600):
            outbox.send_frames([outbox.group.frame(message)] if outbox.group else [])
            website.bench.turn()
        website.bench.turn()
        assert client.conversation.losses == ends
        fetched = 0
        while client.receive().status == 200:
            fetched += 1
            if fetched > 250:
                pytest.fail("so many were never sent")
            if fetched == 100 and not ends:
                break
        assert (fetched >= 100) is (not ends)
    assert website.bench.counted["events_dropped_oldest"] > 0
    assert website.bench.counted["clients_cut_slow"] == 1


def test_a_client_gets_no_response_until_it_reads_the_previous_one() -> None:
    website = longpoll(session_timeout_s=5.0)
    client = Client(website)
    slow = client.begin("receive")
    slow.write = lambda data: slow.full()  # type: ignore[method-assign]
    for number in range(2):
        client.conversation.client.send([number])
    website.bench.pass_time(1)
    other = client.begin("receive")
    website.bench.pass_time(9)
    assert (other.writes, client.conversation.losses) == ([], 0)
    slow.drained()
    website.bench.turn()
    assert other.answer().body == b"[1]"


def test_a_session_counts_against_the_connection_limit() -> None:
    website = longpoll(connections_max=1)
    client = Client(website)
    answer = website.ask("/lp/open", "POST", b'{"protocols": ["wamp.2.json"]}')
    assert (answer.status, b"reached its connection limit" in answer.body) == (503, True)
    client.post(f"{client.id}/close")
    website.bench.turn()
    Client(website)


@pytest.mark.parametrize(
    ("segments", "awaited", "losses"), [(repeat(1), False, 0), (count(), True, 0), (repeat(1), True, 1)]
)
def test_messages_that_did_not_arrive_end_the_session(
    monkeypatch: pytest.MonkeyPatch, segments: Iterator[int], awaited: bool, losses: int
) -> None:
    website = longpoll()
    client = Client(website)
    monkeypatch.setattr(
        "wampha.extensions.web.longpoll.tcp_status", lambda transport: TcpStatus(next(segments), awaited)
    )
    client.conversation.client.send([5])
    assert client.receive().status == 200
    website.bench.pass_time(8)
    assert client.conversation.losses == losses


@pytest.mark.parametrize(("used_before", "losses"), [(False, 0), (True, 1)])
def test_a_reset_loses_a_response_only_on_a_reused_connection(
    monkeypatch: pytest.MonkeyPatch, used_before: bool, losses: int
) -> None:
    website = longpoll()
    client = Client(website)
    monkeypatch.setattr("wampha.extensions.web.longpoll.tcp_status", lambda transport: TcpStatus(1, awaited=True))
    connection = website.connect()
    for message in ([4], [5]) if used_before else ([5],):
        client.conversation.client.send(message)
        website.bench.turn()
        assert connection.ask(f"/lp/{client.id}/receive", "POST").status == 200
    connection.protocol.connectionLost(Failure(ConnectionLost()))
    monkeypatch.setattr("wampha.extensions.web.longpoll.tcp_status", lambda transport: None)
    website.bench.pass_time(1)
    assert client.conversation.losses == losses


BROWSER: Final = "User-Agent: Mozilla/5.0\r\n"


def asked(client: Client, step: str = "receive", cookie: str = "") -> HttpAnswer:
    connection = client.begin(step, more=f"{BROWSER}Cookie: wampha-mark={cookie}\r\n" if cookie else BROWSER)
    client.website.bench.turn()
    return connection.answer()


def cookie_of(answer: HttpAnswer) -> str:
    return answer.headers["set-cookie"].partition(";")[0].partition("=")[2]


@pytest.mark.parametrize("protocol", ["wamp.2.json", "wamp.2.json.batched"])
def test_a_retried_request_gets_the_same_response_with_or_without_cookies(protocol: str) -> None:
    client = Client(longpoll(), protocol)
    for number in range(2):
        client.conversation.client.send([number])
        client.website.bench.turn()
        sent_on = asked(client)
        address = sent_on.headers["location"]
        assert (sent_on.status, address[:6]) == (307, "?mark=")
        answers = [asked(client, f"receive{address}") for _ in range(3)]
        assert {json.loads(answer.body.rstrip(b"\x1e"))[0] for answer in answers} == {number}
    for number in range(2, 4):
        mark = cookie_of(answers[-1])
        client.conversation.client.send([number])
        answers = [asked(client, cookie=mark) for _ in range(3)]
        assert {json.loads(answer.body.rstrip(b"\x1e"))[0] for answer in answers} == {number}
    assert not client.conversation.losses


@pytest.mark.limit("_REPEATED_MAX")  # the long-poll session ends
def test_a_browser_that_retries_forever_loses_its_session() -> None:
    client = Client(longpoll())
    client.conversation.client.send([1])
    answers = [asked(client, cookie="old").status for _ in range(8)]
    assert answers == [200] * 6 + [404] * 2
    assert client.conversation.losses == 1


def test_a_client_gets_its_last_messages_when_the_node_stops() -> None:
    website = longpoll()
    client = Client(website)
    waiting = client.begin("receive")
    client.conversation.client.send([6, {}, "wamp.close.system_shutdown"])
    client.conversation.client.finish()
    website.bench.turn()
    assert json.loads(waiting.answer().body)[0] == 6
    assert client.receive().status == 404
    other = Client(website)
    waiting = other.begin("receive")
    other.conversation.client.close_for_reconnect("Another node serves.", clean=False)
    website.bench.turn()
    assert waiting.answer().status == 404


def test_recalled_events_leave_the_mailbox_and_the_backlog_and_later_ones_move_up() -> None:
    client = Client(longpoll())
    outbox = client.conversation.client
    for subscription in (2, 2, 2, 1, 2, 1):  # the first two fill the mailbox
        outbox.send([36, subscription, 7, {}, ["x" * 40_000]])
        client.website.bench.turn()
    assert outbox.recall(lambda header: header.id == 2) == 4
    assert [json.loads(client.receive().body)[1] for _ in range(2)] == [1, 1]
    assert not outbox.slow


def test_a_long_message_before_login_is_refused_without_parsing() -> None:
    client = Client(longpoll(options_bytes_max=20_000))
    assert client.post("open", b"x" * 20_001).status == 413
    client.conversation.established = False
    client.send(b"[1," + b"x" * 20_000)
    assert client.conversation.violations == ["HELLO has more than 20000 bytes"]


def test_a_batch_is_split_while_it_is_handled() -> None:
    client = Client(longpoll(), "wamp.2.json.batched")
    assert client.send(b"[1]\x1e[2]\x1e[3]\x1e[4").status == 400
    assert (client.conversation.received, len(client.conversation.violations)) == ([[1], [2], [3]], 1)
