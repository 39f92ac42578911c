"""Calls that stay on their node: `balance: local` (protocol rule 242)."""

from __future__ import annotations

from collections import Counter, deque

import pytest

from tests.unit.routing.backends import Shop
from wampha.messages.model import Invocation

LOCAL = {"least_busy": True, "local": True}


class Serial:
    """A shop whose copies each handle one call after the other. `ticks` has each copy's time for a call, in 50 ms."""

    def __init__(self, shop, ticks):
        self.shop = shop
        self.ticks = ticks
        self.queues = [deque() for _ in ticks]
        self.done = [0] * len(ticks)
        self.remote = 0  # calls that have left their node
        self._worked = [0] * len(ticks)
        self._open = Counter()  # by the caller's node

    def _fetch(self, caller):
        self.shop.cluster.settle()
        for home, copy, queue in zip("abc", self.shop.copies, self.queues, strict=True):
            requests = [each.request for each in copy.take() if isinstance(each, Invocation)]
            queue.extend(requests)
            if home != caller:
                self.remote += len(requests)

    def run(self, ticks, callers, running):
        """Keep `running` calls open for each of the `callers`' nodes."""
        for _ in range(ticks):
            for name in callers:
                self._open[name] -= len(self.shop.callers[name].take())
                while self._open[name] < running:
                    self._open[name] += 1
                    self.shop.send(name)
                self._fetch(name)
            self.shop.run(0.05)
            for place in range(len(self.queues)):
                self._work(place)
            self.shop.cluster.settle()

    def _work(self, place):
        self._worked[place] += bool(self.queues[place])
        if self._worked[place] >= self.ticks[place]:
            self._worked[place] = 0
            self.done[place] += 1
            self.shop.copies[place].result(self.queues[place].popleft())


def burst(shop, caller, count):
    """Send calls at once, and return how many each copy has got."""
    for _ in range(count):
        shop.send(caller)
    return [len(shop.work(copy)) for copy in shop.copies]


@pytest.mark.parametrize("invoke", ["roundrobin", "random"])
@pytest.mark.parametrize("concurrency", [None, 500])
def test_calls_and_bursts_stay_on_their_node(invoke, concurrency):
    shop = Shop(invoke=invoke, concurrency=concurrency, queue=10, **LOCAL)
    assert shop.shares(10, "b") == [0, 10, 0]
    assert burst(shop, "b", 100) == [0, 100, 0]


def test_a_short_pause_does_not_scatter_quick_calls():
    shop = Shop(**LOCAL)
    burst(shop, "a", 30)
    for _ in range(4):
        shop.call()
    assert burst(shop, "a", 100) == [104, 0, 0]


def test_no_copy_idles_beside_a_backlog_of_quick_calls():
    shop = Shop(**LOCAL)
    shop.shares(10, "a")
    queues = [deque() for _ in shop.copies]
    done = []
    for _ in range(60):  # 100 calls are open, and a copy answers three in 2 ms
        for _ in range(100 - sum(map(len, queues))):
            shop.send()
        shop.cluster.settle()
        for node in shop.cluster.nodes.values():
            node.tick(0.002)
        done.append(0)
        for copy, queue in zip(shop.copies, queues, strict=True):
            queue.extend(each.request for each in copy.take() if isinstance(each, Invocation))
            for _ in range(min(3, len(queue))):
                copy.result(queue.popleft())
                done[-1] += 1
        shop.cluster.settle()
    assert done[-20:] == [9] * 20


def test_an_error_counts_wherever_it_is_in_a_burst():
    shop = Shop(**LOCAL)
    shop.shares(10, "a")
    for _ in range(6):
        shop.send()
    shop.cluster.settle()
    first, *others = shop.copies[0].take()
    shop.copies[0].result(first.request)
    for each in others:
        shop.copies[0].error(each.request, "wamp.error.runtime_error")
    assert shop.shares(10, "a") == [0, 5, 5]


def test_a_first_burst_is_spread_because_its_calls_may_be_long():
    assert min(burst(Shop(**LOCAL), "a", 35)) >= 10


def test_a_node_without_a_callee_uses_all_others():
    assert Shop("bc", **LOCAL).shares(20, "a") == [10, 10]


def test_the_callees_of_one_node_share_its_calls():
    assert Shop("aab", **LOCAL).shares(20, "a") == [10, 10, 0]


def test_a_standby_stays_one():
    assert Shop(invoke="last", **LOCAL).shares(6) == [0, 0, 6]


def test_a_reload_turns_it_on_and_off():
    shop = Shop()
    assert shop.shares(6, "a") == [2, 2, 2]
    shop.configure(**LOCAL)
    assert shop.shares(6, "a") == [6, 0, 0]
    shop.configure()
    assert shop.shares(6, "a") == [2, 2, 2]


@pytest.mark.parametrize("ticks", [(1, 1, 1), (4, 1, 1), (20, 2, 1)])
def test_no_copy_idles_if_all_callers_use_one_node(ticks):
    serial = Serial(Shop(**LOCAL), ticks)
    serial.run(300, "a", running=12)
    assert sum(serial.done) >= 0.95 * sum(300 / each for each in ticks)
    assert len(serial.queues[0]) * ticks[0] <= max(ticks[0], 16)


def test_equally_busy_nodes_keep_their_calls():
    serial = Serial(Shop(**LOCAL), (1, 1, 1))
    serial.run(60, "abc", running=8)
    before = serial.remote
    serial.run(100, "abc", running=8)
    assert serial.remote - before <= 15


def test_a_slow_copy_gets_its_calls_back_when_it_has_recovered():
    shop = Shop(**LOCAL)
    shop.call()
    shop.run(2)
    shop.work(shop.copies[0])
    assert shop.shares(20, "a")[0] == 0
    shop.run(10)
    assert shop.shares(20, "a") == [20, 0, 0]


@pytest.mark.parametrize("options", [{}, {"timeout": 500}])
def test_calls_leave_a_copy_whose_handlers_hang(options):
    shop = Shop(**LOCAL)
    shop.shares(10, "a")
    assert shop.shares(300, "a", stuck={0}, **options)[0] <= 7  # those of the first 0.25 s


def test_calls_leave_an_unresponsive_copy_and_return():
    shop = Shop(**LOCAL)
    shop.freeze(0)
    shop.configure()
    shop.shares(3, "c", stuck={0})
    shop.configure(**LOCAL)
    shop.run(2)
    assert shop.shares(20, "a", stuck={0}) == [0, 10, 10]
    shop.wake(0)
    shop.work(shop.copies[0])
    shop.run(1)
    assert shop.shares(20, "a") == [20, 0, 0]


def test_calls_leave_a_draining_copy():
    shop = Shop(**LOCAL)
    shop.shares(10, "a")
    shop.copies[0].call("wampha.session.drain")
    shop.run(0.2)
    assert shop.shares(20, "a") == [0, 10, 10]


@pytest.mark.parametrize(("error", "most"), [("shop.sold_out", 25), ("wamp.error.runtime_error", 5)])
def test_quick_errors_do_not_attract_the_calls(error, most):
    assert Shop(**LOCAL).shares(60, "a", errors={0: error})[0] <= most


def test_a_full_copy_spills_over_and_the_queue_feeds_all():
    serial = Serial(Shop(concurrency=1, queue=10, **LOCAL), (4, 1, 1))
    serial.run(40, "a", running=12)
    assert serial.done == [10, 40, 40]


def test_a_distant_copy_gets_no_calls_that_would_end_sooner_here():
    shop = Shop("ab", **LOCAL)
    near, far = shop.copies
    for _ in range(50):
        shop.send()
    shop.run(0.1)
    shop.work(near)
    shop.run(0.1)
    assert len(shop.work(far)) >= 15
    assert burst(shop, "a", 20) == [20, 0]


def test_a_node_forgets_the_plans_of_ended_registrations():
    shop = Shop("bc")
    for number in range(20):
        for copy in shop.copies:
            copy.register(f"q{number}", invoke="first")
        shop.cluster.settle()
        (registration,) = {copy.one().registration for copy in shop.copies}
        shop.callers["a"].call(f"q{number}")
        shop.work(shop.copies[0])
        for copy in shop.copies:
            copy.unregister(registration)
        shop.run(0.1)
        for copy in shop.copies:
            copy.take()
    assert 0 < len(shop.cluster["a"].router._realms["realm1"].dealer.choice._plans) <= 5
