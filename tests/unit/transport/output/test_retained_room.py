"""A new subscriber's large retained events have room of their own."""

from __future__ import annotations

import pytest

from tests.support.transports import Bench
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.routing.rules.slow_policy import SlowPolicy

LARGE = b" " * (32 * KIB) + b"[1]"


def send_retained(bench, count, total_bytes_max):
    for number in range(count):
        bench.delivery.deliver(subscribers(bench), event(LARGE, number))
        subscribers(bench)[0].client.add_room_for_last_event(total_bytes_max)


@pytest.mark.parametrize("policy", SlowPolicy)
def test_a_slow_subscriber_gets_more_retained_events_than_its_queue_holds(policy):
    bench = Bench(client_queue_bytes_max=64 * KIB)
    bench.router.slow_clients = policy
    subscriber = bench.open_rawsocket()
    subscriber.full()
    send_retained(bench, 20, 1024 * KIB)
    bench.delivery.deliver(subscribers(bench), event(publication=20))
    subscriber.drained()
    assert [message[2] for message in messages(subscriber)] == list(range(21))


def test_repeated_subscriptions_disconnect_a_client_that_does_not_read():
    bench = Bench(client_queue_bytes_max=64 * KIB)
    subscriber = bench.open_rawsocket()
    subscriber.full()
    send_retained(bench, 16, 64 * KIB)
    bench.clock.advance(0)
    assert subscriber.aborted


def test_the_room_ends_when_the_client_has_caught_up():
    bench = Bench(client_queue_bytes_max=64 * KIB)
    subscriber = bench.open_rawsocket()
    subscriber.full()
    send_retained(bench, 20, 1024 * KIB)
    subscriber.drained()
    subscriber.full()
    for _ in range(14):
        bench.delivery.deliver(subscribers(bench), event(LARGE))
    bench.clock.advance(0)
    assert subscriber.aborted


def test_a_retained_event_is_written_before_the_next_one_is_queued():
    bench = Bench()
    subscriber = bench.open_rawsocket()
    send_retained(bench, 3, 1024 * KIB)
    assert len(messages(subscriber)) == 3
