"""A callee whose connection is full of calls stays connected while it reads (protocol rule 246)."""

from __future__ import annotations

import pytest

from tests.support.transports import Bench
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.messages.model import NO_OPTIONS, Invocation
from wampha.messages.payload import Payload
from wampha.routing.rules.slow_policy import SlowPolicy

PIECE = Payload.of(["x" * (16 * KIB)])


def invoke(bench: Bench, count: int) -> None:
    for request in range(count):
        subscribers(bench)[0].client.send(Invocation(request, 1, NO_OPTIONS, PIECE))
    bench.delivery.flush()


def wait(bench: Bench, seconds: int) -> None:
    for _ in range(seconds):
        bench.clock.advance(1)


@pytest.mark.parametrize("policy", SlowPolicy)
def test_calls_fill_the_queue_without_costing_the_callee_anything(policy: SlowPolicy) -> None:
    bench = Bench(client_queue_bytes_max=64 * KIB)
    bench.router.slow_clients = policy
    callee = bench.open_rawsocket()
    client = subscribers(bench)[0].client
    callee.full()
    invoke(bench, 3)
    assert bench.router.conversations[0].times_full == 0
    invoke(bench, 17)
    assert bench.router.conversations[0].times_full > 0
    assert bench.slow.total_bytes == client.call_bytes > 20 * 16 * KIB
    bench.delivery.deliver(subscribers(bench), event(b" " * KIB, 7))
    client.send(["result"])
    wait(bench, 10)
    callee.drained()
    wait(bench, 15)
    assert not callee.aborted
    received = messages(callee)
    assert len(received) == 22
    assert [received[20][0], received[21]] == [36, ["result"]]
    assert bench.slow.total_bytes == client.call_bytes == 0


@pytest.mark.parametrize(("calls", "is_cut"), [(3, False), (5, True)])
def test_a_full_callee_that_reads_nothing_is_disconnected(calls: int, is_cut: bool) -> None:
    bench = Bench(client_queue_bytes_max=64 * KIB, ping_timeout_s=5, ping_interval_s=60)
    callee = bench.open_rawsocket()
    callee.full()
    invoke(bench, calls)
    wait(bench, 4)
    assert not callee.aborted
    wait(bench, 2)
    assert callee.aborted == is_cut
    assert bench.counted.get("clients_cut_slow", 0) == is_cut


def test_a_full_callee_that_reads_slowly_stays() -> None:
    bench = Bench(client_queue_bytes_max=64 * KIB, ping_timeout_s=5, ping_interval_s=60)
    callee = bench.open_rawsocket()
    client = subscribers(bench)[0].client
    callee.full()
    invoke(bench, 20)
    callee.write = lambda _: client.pauseProducing()  # it takes one frame at a time
    for _ in range(5):
        wait(bench, 4)
        client.resumeProducing()
    assert client.call_bytes > 64 * KIB
    assert not callee.aborted


def test_above_the_node_limit_viewers_in_their_reserve_go_before_a_callee_with_a_longer_queue() -> None:
    bench = Bench(client_queue_bytes_max=64 * KIB, clients_queue_bytes_max=1024 * KIB)
    callee, *viewers = transports = [bench.open_rawsocket() for _ in range(11)]
    for transport in transports:
        transport.full()
    invoke(bench, 7)
    for publication in range(100):
        bench.delivery.deliver(subscribers(bench)[1:], event(b" " * KIB, publication))
        bench.delivery.flush()
    bench.clock.advance(0)
    assert any(each.aborted for each in viewers)
    assert not callee.aborted
