"""A slow client's results have room of their own (protocol rule 249)."""

from __future__ import annotations

import pytest

from tests.support.transports import Bench
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.messages.model import NO_OPTIONS, Result
from wampha.messages.payload import Payload
from wampha.routing.rules.slow_policy import SlowPolicy

PIECE = Payload.of(["x" * (16 * KIB)])


def answer(bench, count):
    for request in range(count):
        subscribers(bench)[0].client.send(Result(request, NO_OPTIONS, PIECE))
    bench.delivery.flush()
    bench.clock.advance(0)


@pytest.mark.parametrize("policy", SlowPolicy)
def test_results_take_no_room_from_events(policy):
    bench = Bench(client_queue_bytes_max=64 * KIB)
    bench.router.slow_clients = policy
    caller = bench.open_rawsocket()
    client = subscribers(bench)[0].client
    caller.full()
    answer(bench, 12)
    for number in range(3):
        bench.delivery.deliver(subscribers(bench), event(b" " * (16 * KIB), number))
    client.recall(lambda _: False)
    assert client.result_bytes // (16 * KIB) == 12
    caller.drained()
    assert len(messages(caller)) == 15
    assert client.result_bytes == 0


def test_results_disconnect_a_client_at_four_times_its_limit():
    bench = Bench(client_queue_bytes_max=64 * KIB)
    caller = bench.open_rawsocket()
    caller.full()
    answer(bench, 16)
    assert not caller.aborted
    answer(bench, 1)
    assert caller.aborted


def test_only_callers_with_unread_results_are_crowded_near_the_nodes_limit():
    bench = Bench(clients_queue_bytes_max=1024 * KIB)
    for _ in range(2):
        bench.open_rawsocket().full()
    answer(bench, 47)
    assert not any(each.client.is_crowded for each in subscribers(bench))
    answer(bench, 1)
    assert [each.client.is_crowded for each in subscribers(bench)] == [True, False]
