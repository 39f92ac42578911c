"""Publications during an outage, and their backlog after it."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from typing import Any, Final

import pytest

from tests.support.wampclient import CALL, GOODBYE, INVOCATION, PUBLISH, REGISTER, RESULT, SUBSCRIBE, YIELD
from tests.unit.python_client.network import DENIED, POSITION, Line, Network, error_of
from wampha_client import Cursor

RATE: Final = [20, 100]


def queue(network: Network, count: int) -> list[Any]:
    outcomes = [network.client.publish("news", number, timeout_s=math.inf) for number in range(count)]
    return [each.addErrback(lambda failure: failure.value.uri) for each in outcomes]


def numbers(line: Line) -> list[int]:
    return [message[4][0] for message in line.unread if message[0] == PUBLISH]


def test_a_catch_up_and_a_renewal_overtake_a_backlog_that_keeps_the_rate(network: Network) -> None:
    network.start(token=lambda: "token")
    network.client.subscribe("news", print, cursor=Cursor(3, "e"))
    queue(network, 300)
    line = network.admit(x_rate=RATE, authextra={"expires_in_s": 4})
    line.confirm(SUBSCRIBE, 5)
    dropped = network.client.publish("pointer", volatile=True)
    network.wait(10)
    assert dropped.result == 0
    uris = [message[3] for message in line.unread]
    assert 99 <= uris.index("wampha.history.resume") <= 102
    assert 155 <= uris.index("wampha.session.renew") <= 165
    assert numbers(line) == list(range(300))
    queue(network, 50)
    assert len(numbers(line)) == 350, "only the backlog is paced"


def test_a_result_and_a_goodbye_follow_the_backlog(network: Network) -> None:
    network.start()
    network.client.register("work", lambda _: None)
    queue(network, 300)
    line = network.admit(x_rate=RATE)
    line.confirm(REGISTER, 5)
    line.send(INVOCATION, 1, 5, {})
    network.client.close()
    assert [message[0] for message in line.unread] == [PUBLISH] * 300 + [YIELD, GOODBYE]


def test_a_position_for_the_application_follows_the_backlog(network: Network) -> None:
    network.start()
    queue(network, 150)
    network.client.call(POSITION).addErrback(lambda _: None)
    line = network.admit(x_rate=RATE)
    network.client.subscribe("news", print)
    network.wait(3)
    assert [message[0] for message in line.unread[-4:]] == [PUBLISH, CALL, CALL, SUBSCRIBE]


def test_the_round_trip_of_a_stream_follows_the_backlog(network: Network) -> None:
    async def parts(_call: object) -> AsyncIterator[str]:
        yield "x" * 300_000

    network.start()
    network.client.register("download", parts)
    queue(network, 300)
    line = network.admit(x_rate=RATE)
    line.confirm(REGISTER, 5)
    line.send(INVOCATION, 1, 5, {"receive_progress": True})
    assert [message[0] for message in line.unread] == [PUBLISH] * 300 + [YIELD, CALL]


def test_a_backlog_that_does_not_end_is_left_to_the_node(network: Network) -> None:
    network.start()
    queue(network, 300)
    line = network.admit(x_rate=RATE)
    for _ in range(35):
        network.wait(1)
        queue(network, 20)
    assert numbers(line) == [*range(300)] + [*range(20)] * 35


def test_new_limits_end_the_pacing(network: Network) -> None:
    network.start()
    queue(network, 300)
    line = network.admit(x_rate=RATE)
    line.send(RESULT, 0, {"x_new_limits": True})
    assert numbers(line) == list(range(300))


def test_a_backlog_outlasts_a_further_outage(network: Network) -> None:
    network.start()
    queue(network, 300)
    line = network.fail_over(network.admit(x_rate=RATE))
    line.answer(POSITION, {"ordered": True})
    assert numbers(line) == list(range(300))


def test_the_default_timeout_of_a_publication_runs_only_while_a_node_has_it(network: Network) -> None:
    network.start()
    first, second, third = (network.client.publish("news", number) for number in range(3))
    network.wait(40)
    line = network.admit(x_rate=[0.02, 1])
    network.wait(29)
    line.lose()
    network.wait(40)
    line = network.admit(x_rate=[0.02, 1])
    line.answer(POSITION, {"ordered": True})
    line.confirm(PUBLISH, 7)
    network.wait(60)
    line.confirm(PUBLISH, 8)
    network.wait(65)
    assert (first.result, second.result, third.called) == (7, 8, False)
    network.wait(10)
    assert error_of(third) == ("wamp.error.timeout", True)


@pytest.mark.parametrize(("of_client", "of_request"), [(30, None), (None, 30)])
def test_a_stated_timeout_includes_the_wait_for_a_connection(network: Network, of_client: Any, of_request: Any) -> None:
    network.start(timeout_s=of_client)
    requests = [network.client.publish("news", timeout_s=of_request), network.client.call("work")]
    network.wait(30)
    assert list(map(error_of, requests)) == [("wamp.error.timeout", False)] * 2


def test_a_full_queue_and_a_refusal_fail_only_their_own_publications(network: Network, monkeypatch: Any) -> None:
    monkeypatch.setattr("wampha_client._requests._REQUESTS_MAX", 3)
    network.start()
    outcomes = queue(network, 4)
    network.wait(60)
    line = network.admit()
    line.confirm(PUBLISH, 7)
    line.refuse(PUBLISH, DENIED)
    line.confirm(PUBLISH, 8)
    assert [each.result for each in outcomes] == [7, DENIED, 8, "wampha.error.queue_full"]


def test_a_volatile_event_neither_waits_nor_is_repeated(network: Network) -> None:
    line = network.connect()
    refused, *outcomes = (network.client.publish("pointer", volatile=True) for _ in range(3))
    line.refuse(PUBLISH, DENIED)
    line.confirm(PUBLISH, 7)
    line.lose()
    outcomes.append(network.client.publish("pointer", volatile=True))
    assert network.admit().unread == []
    assert [each.result for each in outcomes] == [7, 0, 0]
    assert error_of(refused) == (DENIED, False)
