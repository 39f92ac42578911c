"""Calls and publications keep their order, and are repeated only if that is safe."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from twisted.internet.defer import Deferred

from tests.support.wampclient import CALL, CANCEL, ERROR, EVENT, PUBLISH, RESULT, SUBSCRIBE, UNSUBSCRIBE
from tests.unit.python_client.network import CANCELED, DENIED, POSITION, UNAVAILABLE, Network, error_of
from wampha_client import Hooks, Outgoing, Result


def test_requests_wait_for_the_session_and_keep_their_order(network: Network) -> None:
    network.start()
    call = network.client.call("add", b"abc", kwargs={"x": 1}, meta={"_tenant": "t"})
    publication = network.client.publish("news", retain=True, eligible=[], key="k")
    line = network.admit()
    assert line.answer("add", 1, "\0YWJj")[2:] == [{"_tenant": "t"}, "add", ["\0YWJj"], {"x": 1}]
    options = line.confirm(PUBLISH, 9)[2]
    assert options == {
        "acknowledge": True,
        "retain": True,
        "exclude_me": False,
        "eligible": [],
        "transaction_hash": "k",
    }
    assert call.result == Result([1, b"abc"])
    assert publication.result == 9


def test_only_a_repeatable_call_runs_again_after_a_failover(network: Network) -> None:
    line = network.connect()
    plain = network.client.call("pay")
    repeatable = network.client.call("read", repeatable=True)
    network.fail_over(line).answer("read", 5)
    assert error_of(plain) == (CANCELED, True)
    assert repeatable.result == 5


def test_a_planned_close_lets_the_next_session_send_the_untaken_requests(network: Network) -> None:
    line = network.connect()
    taken = network.client.call("first")
    testament = network.client.call("wamp.session.add_testament")
    untaken = network.client.call("second")
    line.send(RESULT, 0, {"x_taken": [line.take(CALL)[1]]})
    network.fail_over(line).answer("second", 5)
    assert error_of(taken) == (CANCELED, True)
    assert error_of(testament) == (CANCELED, False)
    assert untaken.result == 5


def test_another_user_does_not_send_an_untaken_request(network: Network) -> None:
    line = network.connect()
    call = network.client.call("pay")
    line.send(RESULT, 0, {"x_taken": []})
    assert network.fail_over(line, authid="bob").unread == []
    assert error_of(call) == (CANCELED, False)


@pytest.mark.parametrize("store", ["ordered", "keys"])
def test_a_stored_publication_is_repeated_with_its_key_before_later_ones(network: Network, store: str) -> None:
    old = network.connect()
    network.client.publish("news", 1)
    new = network.fail_over(old)
    network.client.publish("news", 2)
    new.answer(POSITION, {store: True})
    first = old.take(PUBLISH)
    assert new.confirm(PUBLISH, 8)[2:] == first[2:]
    assert new.confirm(PUBLISH, 9)[2]["transaction_hash"] != first[2]["transaction_hash"]


@pytest.mark.parametrize(("authid", "is_ordered"), [("ann", False), ("bob", True)])
def test_a_publication_fails_if_the_router_would_not_know_its_key(
    network: Network, authid: str, is_ordered: bool
) -> None:
    line = network.connect()
    publication = network.client.publish("news")
    network.fail_over(line, authid=authid).answer(POSITION, {"ordered": is_ordered})
    assert error_of(publication) == (CANCELED, True)


def test_an_anonymous_publication_is_never_repeated(network: Network) -> None:
    network.start()
    publication = network.client.publish("news")
    network.admit(authmethod="anonymous").lose()
    assert error_of(publication) == (CANCELED, True)


@pytest.mark.parametrize(("key", "timeout_s", "expires"), [(None, 30, True), (None, 31, False), ("own", 30, False)])
def test_only_a_random_key_that_outlasts_all_repeats_may_expire(
    network: Network, key: str | None, timeout_s: float, expires: bool
) -> None:
    network.start()
    network.client.publish("jobs", key=key, timeout_s=timeout_s)
    options = network.admit(x_key_lifetime_s=60).confirm(PUBLISH, 1)[2]
    assert options.get("x_key_expires", False) == expires


def test_a_job_is_not_repeated_if_its_key_expired_while_the_machine_slept(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    network.start()
    job = network.client.publish("jobs")
    line = network.admit(x_key_lifetime_s=60)
    monkeypatch.setattr("wampha_client._requests.time.time", lambda: 31)
    network.fail_over(line).answer(POSITION, {"keys": True})
    assert error_of(job) == (CANCELED, True)


def test_an_undelivered_call_is_repeated_before_the_procedures_later_calls(network: Network) -> None:
    line = network.connect()
    network.client.call("pay", 1)
    line.refuse(CALL, UNAVAILABLE, x_undelivered=True)
    network.client.call("pay", 2)
    network.client.call("other")
    line.answer("other")
    network.wait(0.5)
    assert [line.answer("pay")[4] for _ in range(2)] == [[1], [2]]


def test_an_undelivered_call_fails_if_a_later_one_has_overtaken_it(network: Network) -> None:
    line = network.connect()
    first = network.client.call("pay", 1)
    network.client.call("pay", 2)
    line.refuse(CALL, UNAVAILABLE, x_undelivered=True)
    line.answer("pay")
    network.wait(0.5)
    assert error_of(first) == (UNAVAILABLE, False)


def test_a_repeatable_call_outlasts_an_unavailable_callee(network: Network) -> None:
    line = network.connect()
    call = network.client.call("read", repeatable=True)
    line.refuse(CALL, UNAVAILABLE)
    network.wait(0.5)
    line.answer("read", 5)
    assert call.result == 5


@pytest.mark.parametrize(
    ("kind", "uri", "error", "may_have_run"),
    [
        (CALL, "pay", DENIED, False),
        (CALL, "pay", UNAVAILABLE, False),
        (CALL, "pay", "app.failed", True),
        (CALL, "wampha.history.clear", UNAVAILABLE, True),
        (PUBLISH, "news", DENIED, False),
        (PUBLISH, "news", UNAVAILABLE, True),
    ],
)
def test_an_error_says_if_the_request_may_have_run(
    network: Network, kind: int, uri: str, error: str, may_have_run: bool
) -> None:
    line = network.connect()
    send = network.client.call if kind == CALL else network.client.publish
    request = send(uri)
    line.refuse(kind, error)
    assert error_of(request) == (error, may_have_run)


def test_an_event_that_only_a_device_missed_counts_as_published(network: Network) -> None:
    line = network.connect()
    publication = network.client.publish("news")
    line.send(ERROR, PUBLISH, line.take(PUBLISH)[1], {}, "too_large", [], {"outcome": "published"})
    assert error_of(publication) == ("too_large", True)


def test_a_timeout_drops_a_queued_call_and_cancels_a_sent_one(network: Network) -> None:
    network.start(timeout_s=2)
    queued = network.client.call("first", timeout_s=1)
    sent = network.client.call("second")
    network.wait(1)
    line = network.admit()
    request = line.take(CALL, "second")[1]
    network.wait(1)
    assert line.unread == [[CANCEL, request, {"mode": "killnowait", "x_reason": "wamp.error.timeout"}]]
    assert error_of(queued) == ("wamp.error.timeout", False)
    assert error_of(sent) == ("wamp.error.timeout", True)


@pytest.mark.parametrize(("limit", "value"), [("_REQUESTS_MAX", 1), ("_BYTES_MAX", 150)])
def test_a_full_queue_refuses_requests_until_an_answer(
    network: Network, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(f"wampha_client._requests.{limit}", value)
    line = network.connect()
    for _ in range(2):
        network.client.call("first", "x" * 100)
        refused = network.client.call("second", "x" * 100)
        line.answer("first")
        assert error_of(refused) == ("wampha.error.queue_full", False)


def test_a_request_that_was_too_large_for_the_node_is_not_repeated(network: Network) -> None:
    line = network.connect()
    large = network.client.call("large", "x" * 20_000, repeatable=True)
    network.client.call("small", repeatable=True)
    assert line.take(CALL)[4] == ["x" * 20_000]
    line.websocket.send_close(1009)
    line.flush()
    network.admit().answer("small")
    assert error_of(large) == ("wamp.error.payload_size_exceeded", True)


def test_each_part_of_a_stream_restarts_its_timeout(network: Network) -> None:
    async def read() -> list[int]:
        return [part async for part in network.client.stream("count", timeout_s=1)]

    line = network.connect()
    parts = Deferred.fromCoroutine(read())
    _, request, options, *_ = line.take(CALL)
    for number in (1, 2, 3):
        network.wait(0.75)
        line.send(RESULT, request, {"progress": number < 3}, [number])
    assert options == {"receive_progress": True}
    assert parts.result == [1, 2, 3]


def test_a_command_follows_its_subscription_and_takes_only_its_own_reply(network: Network) -> None:
    line = network.connect()
    reply = network.client.request("lamp.set", timeout_s=10)
    line.answer(POSITION, {})
    network.wait(3)
    line.confirm(SUBSCRIBE, 5)
    properties = line.confirm(PUBLISH, 1)[2]["_mqtt"]
    assert properties["response_topic"] == "lamp/set/reply"
    assert properties["message_expiry"] == 7
    line = network.fail_over(line)
    line.answer(POSITION, {})
    line.confirm(SUBSCRIBE, 5)
    line.send(EVENT, 5, 2, {"_mqtt": {"correlation_data": "\0YWJj"}}, ["other"])
    line.send(EVENT, 5, 3, {"_mqtt": properties}, ["own"])
    assert reply.result == "own"
    line.take(UNSUBSCRIBE)


def test_a_hook_adds_metadata_and_lasts_until_the_answer(network: Network) -> None:
    finished = []

    @contextmanager
    def trace(request: Outgoing) -> Iterator[None]:
        request.meta["_trace"] = request.kind
        yield
        finished.append(request.uri)

    line = network.connect(hooks=[Hooks(around_request=trace)])
    network.client.call("pay")
    assert finished == []
    assert line.answer("pay")[2] == {"_trace": "call"}
    assert finished == ["pay"]
