"""If only some callees have a `concurrency`, a call waits at its chosen callee instead of coming back."""

from __future__ import annotations

import pytest

from tests.unit.routing.backends import Shop, invoked
from wampha.messages.model import Result


def shop_with_busy_copy(*, queue, other_limit, invoke="roundrobin", **rule):
    """Return a shop whose first copy, on node b, is full. Node a does not know that."""
    shop = Shop("", invoke=invoke, queue=queue, **rule)
    shop.add("b", concurrency=1)
    shop.add("c", **other_limit)
    shop.call("b")
    assert invoked(shop.copies[0]) == [1]
    return shop


@pytest.mark.parametrize("invoke", ["roundrobin", "first"])
@pytest.mark.parametrize("one_queue", [True, False])
def test_no_call_of_a_batch_fails_for_its_order(invoke, one_queue):
    shop = shop_with_busy_copy(queue=10, other_limit={}, invoke=invoke, one_queue=one_queue)
    limited, unlimited = shop.copies
    for _ in range(4):
        shop.send("a")
    at_unlimited = shop.work(unlimited)
    limited.result(1)
    at_limited = shop.work(limited)
    assert (at_limited, at_unlimited) == ([2], [3, 4, 5])
    assert [type(each) for each in shop.callers["a"].take()] == [Result] * 4
    assert shop.counted("calls_rerouted") == 0


@pytest.mark.parametrize(
    ("queue", "other_limit"), [(0, {}), (10, {"concurrency": 5})], ids=["no queues", "each callee has a limit"]
)
def test_otherwise_a_call_still_leaves_a_full_callee(queue, other_limit):
    shop = shop_with_busy_copy(queue=queue, other_limit=other_limit, invoke="first", one_queue=False)
    shop.send("a")
    assert shop.work(shop.copies[1]) == [2]


def test_without_queues_a_call_leaves_a_full_callee_also_after_a_restart():
    shop = Shop("b", invoke="first", queue=0, wait_s=5)
    shop.copies[0].unregister(shop.cluster["b"].ledger.tables.registration("realm1", "exact", shop.procedure).id)
    shop.run(0.1)
    limited = shop.add("b", concurrency=1)
    unlimited = shop.add("c")
    shop.call("b")
    assert invoked(limited) == [1]
    shop.send("a")
    assert shop.work(unlimited) == [2]
