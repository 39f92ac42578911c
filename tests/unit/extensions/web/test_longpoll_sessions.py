"""Long-poll requests that reach a node other than the session's."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.support.core import Cluster
from tests.support.transports import Bench
from tests.support.website import Connection, HttpAnswer, Website
from tests.unit.extensions.web.polling import Client
from wampha.state.commands import Incarnation
from wampha.transport.liveness import TcpStatus


class Balanced:
    """Two nodes. Node `a` holds the session, and its requests arrive at node `b`."""

    def __init__(self, **path: Any) -> None:
        self.cluster = Cluster("a", "b")
        section = {"path": "/lp", "type": "longpoll", **path}
        self.sites = {name: Website(section, bench=Bench(), node=self.cluster[name]) for name in ("a", "b")}
        self.client = Client(self.sites["a"])
        self.client.website = self.sites["b"]
        self.conversation = self.client.conversation

    def settle(self) -> None:
        """Deliver messages between the nodes until none is left."""
        for _ in range(4):
            for site in self.sites.values():
                site.bench.turn()
            self.cluster.settle()

    def pass_time(self, seconds: float) -> None:
        for _ in range(round(seconds)):
            for site in self.sites.values():
                site.bench.pass_time(1)
            self.settle()

    def answered(self, request: Connection) -> HttpAnswer:
        self.settle()
        return request.answer()

    def ask(self, step: str, body: bytes = b"", more: str = "") -> HttpAnswer:
        return self.answered(self.client.begin(step, body, more))


def test_messages_go_both_ways_through_another_node() -> None:
    balanced = Balanced()
    assert balanced.ask("send", b"[1]").status == 204
    assert balanced.conversation.received == [[1]]
    waiting = balanced.client.begin("receive")
    balanced.settle()
    assert not waiting.writes
    for number in (2, 3):
        balanced.conversation.client.send([number, "é"])
    answer = balanced.answered(waiting)
    assert (answer.status, json.loads(answer.body)) == (200, [2, "é"])
    assert answer.headers["content-type"] == "application/json; charset=utf-8"
    assert json.loads(balanced.ask("receive").body) == [3, "é"]
    assert balanced.ask("send", b"no message").status == 400
    assert json.loads(balanced.ask("receive").body)[0] == 3
    assert balanced.ask("receive").status == 404


def test_closing_through_another_node_ends_the_session() -> None:
    balanced = Balanced()
    waiting = balanced.client.begin("receive")
    assert balanced.ask("close").status == 204
    assert balanced.answered(waiting).status == 204
    assert balanced.conversation.losses == 1
    assert [balanced.ask(step, b"[1]").status for step in ("send", "receive", "close")] == [404, 404, 204]


def test_messages_are_kept_if_the_client_has_disconnected() -> None:
    balanced = Balanced()
    waiting = balanced.client.begin("receive")
    balanced.settle()
    waiting.lose()
    for number in range(3):
        balanced.conversation.client.send([number])
    balanced.settle()
    assert [balanced.ask("receive").body for _ in range(3)] == [b"[0]", b"[1]", b"[2]"]


def test_a_retried_request_gets_the_same_response_through_another_node() -> None:
    balanced = Balanced()
    for number in range(2):
        balanced.conversation.client.send([number])
    for body, step in ((b"[0]", "receive?mark=1"), (b"[0]", "receive?mark=1"), (b"[1]", "receive?mark=2")):
        assert balanced.ask(step, more="User-Agent: Mozilla/5.0\r\n").body == body


def test_a_forwarded_receive_request_times_out() -> None:
    balanced = Balanced(request_timeout_s=5.0)
    waiting = balanced.client.begin("receive")
    balanced.pass_time(4)
    assert not waiting.writes
    balanced.pass_time(2)
    assert waiting.answer().status == 204


def test_messages_that_did_not_arrive_from_another_node_end_the_session(monkeypatch: pytest.MonkeyPatch) -> None:
    balanced = Balanced()
    monkeypatch.setattr("wampha.extensions.web.longpoll.tcp_status", lambda transport: TcpStatus(1, awaited=True))
    balanced.conversation.client.send([5])
    assert balanced.ask("receive").status == 200
    balanced.pass_time(6)
    assert balanced.conversation.losses == 1


def test_if_the_node_of_a_session_dies_its_requests_are_answered() -> None:
    balanced = Balanced()
    waiting = balanced.client.begin("receive")
    balanced.settle()
    balanced.cluster.die("a")
    balanced.sites["b"].bench.pass_time(2)
    answer = waiting.answer()
    assert (answer.status, b"cannot be reached" in answer.body) == (404, True)
    late = balanced.client.begin("send", b"[1]")
    balanced.sites["b"].bench.turn()
    assert late.answer().status == 404


def test_a_lost_reply_is_resent_or_ends_the_session() -> None:
    balanced = Balanced(request_timeout_s=5.0)
    wires = balanced.cluster.wires
    waiting = balanced.client.begin("receive")
    balanced.settle()
    balanced.sites["a"].bench.pass_time(5.1)  # the answer is on its way,
    wires["a", "b"].clear()  # and lost
    balanced.cluster["a"].router.node_lost(balanced.cluster["b"].incarnation)
    balanced.pass_time(2)
    assert waiting.answer().status == 204
    waiting = balanced.client.begin("receive")
    balanced.settle()
    balanced.conversation.client.send([1])
    for _ in range(2):
        balanced.sites["a"].bench.turn()
    wires["a", "b"].clear()  # with a message
    balanced.cluster["a"].router.node_lost(balanced.cluster["b"].incarnation)
    balanced.pass_time(2)
    assert (waiting.answer().status, balanced.conversation.losses) == (404, 1)


def test_a_new_incarnation_fails_its_pending_requests() -> None:
    balanced = Balanced()
    waiting = balanced.client.begin("receive")
    balanced.settle()
    ledger = balanced.cluster["b"].ledger
    ledger.incarnation = Incarnation("b", 77)
    balanced.sites["b"].bench.pass_time(1.1)
    assert waiting.answer().status == 404


def test_a_backlogged_node_is_queried_after_it_catches_up() -> None:
    balanced = Balanced()
    behind = balanced.cluster["b"].outbox.behind = {}  # a node that grows into a cluster replaces this set
    behind[balanced.cluster["a"].incarnation] = None
    sending = balanced.client.begin("send", b"[1]")
    balanced.settle()
    assert balanced.conversation.received == []
    behind.clear()
    balanced.pass_time(1)
    assert (balanced.conversation.received, sending.answer().status) == ([[1]], 204)
    behind[balanced.cluster["a"].incarnation] = None
    sending = balanced.client.begin("send", b"[2]")
    balanced.pass_time(6)
    assert sending.answer().status == 404


def test_a_session_id_is_valid_only_at_its_path() -> None:
    balanced = Balanced()
    sessions = balanced.sites["a"].sessions
    assert sessions is not None
    assert sessions.find("/lp", balanced.client.id) is not None
    assert sessions.find("/other", balanced.client.id) is None
    elsewhere = balanced.sites["b"].sessions
    assert elsewhere is not None
    assert elsewhere.find("/lp", "77-abc") is None


def test_a_node_that_stops_releases_the_polls_that_it_has_forwarded() -> None:
    balanced = Balanced()
    waiting = balanced.client.begin("receive")
    balanced.settle()
    balanced.cluster["b"].router.close()
    balanced.sites["b"].bench.pass_time(1.1)
    assert waiting.answer().status == 204


def test_a_request_waits_for_a_paused_node() -> None:
    balanced = Balanced()
    sending = balanced.client.begin("send", b"[1]")
    balanced.sites["b"].bench.turn()
    balanced.cluster["b"].run(7.0)
    balanced.settle()
    assert sending.answer().status == 204


@pytest.mark.parametrize("is_browser", [False, True])
def test_a_session_outlives_the_node_that_forwarded_its_poll(is_browser: bool) -> None:
    """A browser's session also outlives a response that was sent before the link broke."""
    balanced = Balanced()
    poll = ("receive?mark=1", b"", "User-Agent: Mozilla/5.0\r\n" if is_browser else "")
    balanced.client.begin(*poll)
    balanced.settle()
    balanced.cluster.hold("b")
    if not is_browser:
        balanced.cluster["a"].router.link_changed(balanced.cluster["b"].incarnation, False)
    balanced.conversation.client.send([1])
    balanced.conversation.client.send([2])
    balanced.settle()
    balanced.client.website = balanced.sites["a"]
    again = balanced.client.begin(*poll)
    balanced.cluster.die("b")
    assert [balanced.answered(again).body, balanced.ask("receive").body] == [b"[1]", b"[2]"]


def test_a_browser_that_may_have_missed_a_response_loses_its_session() -> None:
    balanced, browser = Balanced(), "User-Agent: Mozilla/5.0\r\n"
    balanced.client.begin("receive?mark=1", b"", browser)
    balanced.settle()
    balanced.cluster.hold("b")
    balanced.conversation.client.send([1])
    balanced.settle()
    balanced.client.website = balanced.sites["a"]
    following = balanced.client.begin("receive?mark=2", b"", browser)
    balanced.cluster.die("b")
    assert balanced.answered(following).status == 404


def test_a_poll_is_released_when_a_broken_link_returns() -> None:
    balanced = Balanced()
    waiting = balanced.client.begin("receive")
    balanced.settle()
    balanced.cluster["a"].router.link_changed(balanced.cluster["b"].incarnation, False)
    balanced.conversation.client.send([1])
    assert balanced.answered(waiting).status == 204
    balanced.cluster["a"].router.link_changed(balanced.cluster["b"].incarnation, True)
    assert balanced.ask("receive").body == b"[1]"


@pytest.mark.parametrize(
    ("lagging", "new", "lag_s", "status"), [("a", "b", 1, 204), ("b", "a", 1, 204), ("b", "a", 3, 404)]
)
def test_a_node_that_lags_takes_no_new_member_for_dead(lagging: str, new: str, lag_s: int, status: int) -> None:
    balanced = Balanced()
    balanced.cluster.add("c")
    balanced.settle()
    up, incarnation = balanced.cluster[lagging].ledger.tables.up, balanced.cluster[new].incarnation
    index = up.pop(incarnation)
    sending = balanced.client.begin("send", b"[1]")
    balanced.pass_time(lag_s)
    up[incarnation] = index
    balanced.pass_time(1)
    assert sending.answer().status == status
