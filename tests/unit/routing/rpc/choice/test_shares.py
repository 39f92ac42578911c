"""The shares of copies that fail quickly or are merely busy (protocol rules 240, 242)."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.default_rules import procedure_with
from tests.unit.routing.backends import Shop, invoked
from wampha.messages.payload import Payload
from wampha.routing.rpc.waiting.for_callee_slot import ConcurrencySlots

CRASH = "wamp.error.runtime_error"
REFUSAL = "shop.no_database"


class Handlers:
    """The handlers of a shop's copies. `error(place)` may return an error at once; a result takes four steps."""

    def __init__(self, shop, error):
        self.shop = shop
        self.error = error
        self.got = [0] * len(shop.copies)
        self.steps = 0
        self.running = []  # (the step of its result, copy, request)

    def step(self):
        while self.running and self.running[0][0] <= self.steps:
            _, copy, request = self.running.pop(0)
            copy.result(request)
        self.shop.cluster.settle()
        while any(copy.client.sent for copy in self.shop.copies):
            for place, copy in enumerate(self.shop.copies):
                self._start(place, copy)
            self.shop.cluster.settle()
        self.shop.run(0.05)
        self.steps += 1

    def _start(self, place, copy):
        for invocation in copy.take():
            self.got[place] += 1
            if error := self.error(place):
                copy.error(invocation.request, error)
            else:
                self.running.append((self.steps + 4, copy, invocation.request))

    def burst(self, count, callers="a"):
        for number in range(count):
            self.shop.send(callers[number % len(callers)])
        while sum(self.got) < self.shop.made:
            self.step()
            assert self.steps < 1000
        return self.got

    def steady(self, count):
        for _ in range(count):
            self.shop.send()
            self.step()
        return self.got


def register(shop, *procedures):
    for copy in shop.copies:
        for procedure in procedures:
            copy.register(procedure, **shop.options)
        shop.cluster.settle()
        copy.take()


def burst(shop, count):
    """Send calls at once, and return how many each copy got."""
    for _ in range(count):
        shop.send()
    shop.cluster.settle()
    return [len(invoked(copy)) for copy in shop.copies]


# ---- copies that fail quickly


@pytest.mark.slow
@pytest.mark.parametrize(
    ("homes", "callers", "invoke", "concurrency"),
    [
        ("aaa", "a", "roundrobin", 1),
        ("abc", "abc", "random", 1),
        ("abc", "a", "roundrobin", 4),
        ("abc", "a", "first", 1),
    ],
)
@pytest.mark.parametrize(("error", "listed"), [(CRASH, []), (REFUSAL, [REFUSAL]), (REFUSAL, ["other", "shop.*"])])
def test_a_failing_copy_does_not_empty_the_queue(homes, callers, invoke, concurrency, *, error, listed):
    shop = Shop(homes, invoke=invoke, concurrency=concurrency, queue=100, rest_after=listed)
    assert Handlers(shop, {1: error}.get).burst(90, callers)[1] <= 40


@pytest.mark.parametrize(
    ("error", "listed", "answered"),
    [
        ("shop.exists", [], [19, 0]),
        ("shop.exists", [REFUSAL], [19, 0]),
        (CRASH, [], [5, 1]),
        (CRASH, [CRASH], [5, 0]),
        (REFUSAL, ["*", "*"], [5, 0]),
    ],
)
def test_beside_a_long_call_a_copy_rests_briefly_after_crashes_and_long_after_listed_errors(error, listed, answered):
    shop = Shop("ab", concurrency=1, queue=100, rest_after=listed)
    for _ in range(20):
        shop.send()
    at_once = len(shop.work(shop.copies[1], error))
    shop.run(0.7)
    assert [at_once, len(shop.work(shop.copies[1], error))] == answered


def test_a_far_failing_copy_gets_no_calls_ahead(monkeypatch):
    shop = Shop("aba", concurrency=1, queue=100)
    monkeypatch.setattr(ConcurrencySlots, "calls_within", lambda _, seconds, __: 50 if seconds else 0)
    assert Handlers(shop, {1: CRASH}.get).burst(90)[1] <= 30


def test_an_ordinary_error_of_the_healthy_copy_does_not_free_the_failing_one():
    chance = Random(1)
    shop = Shop("ab", concurrency=1, queue=100, rest_after=[REFUSAL])
    handlers = Handlers(shop, lambda place: REFUSAL if place or chance.random() < 0.3 else None)
    assert handlers.burst(90)[1] <= 45


@pytest.mark.parametrize("share", [0.3, 0.8, 1.0])
def test_errors_that_all_copies_return_hardly_delay_the_queue(share):
    chance = Random(1)
    errors = [REFUSAL if chance.random() < share else None for _ in range(150)]
    needed_steps = 4 * errors.count(None) / 3
    handlers = Handlers(Shop(concurrency=1, queue=100, rest_after=[REFUSAL]), lambda _: errors.pop())
    handlers.burst(150)
    assert handlers.steps <= 1.2 * needed_steps + 3


def test_a_failing_copy_serves_the_queue_while_the_other_is_busy_and_recovers_with_one_result():
    shop = Shop("ab", concurrency=1, queue=100, rest_after=[REFUSAL])
    shop.send()
    shop.run(0.2)
    shop.work(shop.copies[0])
    for _ in range(20):
        shop.send()
    assert len(shop.work(shop.copies[1], REFUSAL)) == 5
    shop.run(0.7)
    assert len(shop.work(shop.copies[1])) == 1
    shop.run(0.05)
    assert len(shop.work(shop.copies[1])) == 13


def test_results_of_another_procedure_do_not_hide_a_failing_one():
    shop = Shop("ab", concurrency=1, queue=100)
    register(shop, "q")
    handlers = Handlers(shop, {1: CRASH}.get)
    for _ in range(30):
        shop.send()
    handlers.step()
    for _ in range(2):
        shop.callers["a"].call("q", payload=Payload.of([0]))
    assert shop.work(shop.copies[1]) == [0]
    shop.run(0.2)
    assert not shop.copies[1].take()


@pytest.mark.parametrize("invoke", ["roundrobin", "random"])
@pytest.mark.parametrize("share", [0.8, 1.0])
def test_least_busy_gives_a_failing_copy_only_its_turn(invoke, share):
    chance = Random(1)
    shop = Shop(invoke=invoke, least_busy=True)
    handlers = Handlers(shop, lambda place: REFUSAL if place == 1 and chance.random() < share else None)
    assert handlers.steady(90)[1] <= 40


def test_least_busy_prefers_a_copy_with_an_ordinary_error_to_one_that_hangs():
    shop = Shop("ab", least_busy=True)
    got = 0
    for _ in range(20):
        got += shop.shares(1, "a", stuck={1}, errors={0: REFUSAL})[1]
        got += shop.shares(2, "a", stuck={1})[1]
    assert got == 1


def test_a_call_that_a_full_copy_has_declined_does_not_count_against_it():
    shop = Shop("b", concurrency=1, queue=0, least_busy=True)
    shop.call("c")
    shop.call("a")
    assert shop.work(shop.copies[0]) == [1]
    shop.add("c")
    assert shop.shares(10, "a") == [5, 5]


def balanced_shop(*procedures):
    shop = Shop()
    shop.configure(procedures=(procedure_with("prefix", "", least_busy=True),))
    register(shop, *procedures)
    return shop


def test_a_copy_is_taken_out_for_all_its_procedures():
    procedures = [f"q{number}" for number in range(10)]
    shop = balanced_shop(*procedures)
    crashed = []
    for procedure in procedures * 6:
        shop.callers["a"].call(procedure, payload=Payload.of([0]))
        shop.work(shop.copies[0])
        shop.work(shop.copies[2])
        crashed += shop.work(shop.copies[1], CRASH)
    assert len(crashed) == 5


def test_long_calls_of_another_procedure_only_break_ties():
    shop = balanced_shop()
    shop.copies[0].register("stream", concurrency=100, **shop.options)
    shop.run(0.05)
    for _ in range(20):
        shop.callers["a"].call("stream")
    shop.run(0.05)
    shop.copies[0].take()
    assert shop.shares(4, "a") == [0, 2, 2]
    assert burst(shop, 9) == [3, 3, 3]


def test_least_busy_skips_an_idle_copy_for_a_while_after_a_slow_call():
    shop = Shop(least_busy=True)
    shop.send()
    shop.run(0.2)
    shop.work(shop.copies[0])
    assert shop.shares(20, "a") == [0, 10, 10]
    shop.run(6)
    assert shop.shares(9, "a") == [3, 3, 3]


def test_a_procedure_that_always_crashes_takes_no_copy_from_the_others():
    shop = balanced_shop("q")
    for _ in range(30):
        shop.callers["a"].call("q")
        for copy in shop.copies:
            shop.work(copy, CRASH)
    assert shop.shares(30, "a") == [10, 10, 10]


def test_the_records_of_former_copies_and_procedures_are_dropped():
    shop = Shop()
    register(shop, "q")
    shop.callers["a"].call("q")
    shop.shares(6, "a", errors={0: CRASH})
    node = shop.cluster["a"]
    row = node.ledger.tables.registration("realm1", "exact", "q")
    for copy in shop.copies:
        copy.unregister(row.id)
    shop.copies[2].client_leaves()
    shop.run(61)
    shop.call()
    choice = node.router._realms["realm1"].dealer.choice
    assert (len(choice._records), len(choice._norms)) == (2, 1)
    assert not any(row.id in each.runs or row.id in each.sent_at for each in choice._records.values())


# ---- copies that are merely busy


@pytest.mark.parametrize("homes", ["ab", "abca"])
def test_a_burst_is_spread_over_copies_that_block(homes):
    shop = Shop(homes)
    blocked = range(1, len(homes))
    shop.freeze(*blocked)
    shop.shares(len(homes), "a", stuck=blocked)
    shop.run(3)
    assert len(shop.notes()) == len(blocked)
    assert max(burst(shop, 4 * len(homes))) == 5


def test_a_silent_copy_gets_no_call_while_another_has_none():
    shop = Shop()
    shop.freeze(1)
    shop.shares(3, "a", stuck={1})
    shop.run(3)
    assert shop.shares(12, "a", stuck={0, 1}) == [6, 0, 6]


def test_a_crashing_copy_does_not_take_the_share_of_a_silent_one():
    shop = Shop()
    shop.freeze(1)
    shop.shares(3, "a", stuck={1})
    shop.run(3)
    assert shop.shares(30, "a", stuck={1}, errors={2: CRASH})[2] <= 12


def test_a_copy_that_stays_silent_gets_no_part_of_a_burst():
    shop = Shop()
    shop.freeze(1)
    shop.shares(3, "a", stuck={1})
    shop.run(12.5)
    assert burst(shop, 12) == [6, 0, 6]


@pytest.mark.parametrize(("timeout_ms", "shares"), [(60_000, [5, 3, 4]), (2000, [6, 0, 6])])
def test_a_silent_copy_keeps_its_share_until_one_of_its_calls_times_out(timeout_ms, shares):
    shop = Shop()
    shop.freeze(1)
    shop.shares(3, "a", stuck={1}, timeout=timeout_ms)
    shop.run(3)
    assert burst(shop, 12) == shares


def test_busy_copies_without_pings_leave_a_crashing_one_only_its_share():
    shop = Shop()
    for copy in shop.copies:
        copy.client.trip_s = None
    assert shop.shares(120, stuck={0, 2}, errors={1: CRASH})[1] <= 43


@pytest.mark.parametrize(("options", "more"), [({}, 2), ({"timeout": 3000}, 0)])
def test_a_copy_without_pings_takes_queued_calls_until_one_of_its_calls_is_given_up(options, more):
    shop = Shop("b", concurrency=5, queue=100)
    shop.copies[0].client.trip_s = None
    for _ in range(3):
        shop.call(**options)
    shop.add("c")
    shop.run(25)
    assert len(invoked(shop.copies[0])) == 3
    assert burst(shop, 10) == [more, 5]
