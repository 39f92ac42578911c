"""A crashed node's patterns decide on its early death, like its other procedures (protocol rule 464)."""

from __future__ import annotations

from itertools import count
from unittest.mock import patch

import pytest

from tests.support.core import Cluster
from tests.support.default_rules import procedure_with
from wampha.limits import Limits
from wampha.routing.rpc.waiting import absent_callees

RULES = (
    procedure_with("prefix", "", repeatable=True),
    procedure_with("exact", "hasty.get", repeatable=True, wait_s=0),
    procedure_with("exact", "own.get", repeatable=True, wait_s=0),
)


def would_miss_calls(match: str, *uris: str, step_s: float = 0.0) -> bool:
    cluster = Cluster("a", "b")
    for uri in uris:
        cluster["a"].join().register(uri, match=match)
    cluster["b"].join().register("api.", match="prefix")
    cluster["b"].join().register("own.get")
    cluster["b"].join().register("shop..get", match="wildcard")
    cluster.settle()
    ledger = cluster["a"].ledger
    dead = ledger.incarnation
    times = count(1000, step_s)
    return absent_callees.would_miss_calls(
        ledger.tables, dead, {dead}, rules_of=lambda _: RULES, limits=Limits(), within_s=1.5, now=lambda: next(times)
    )


@pytest.mark.parametrize(
    ("match", "uri", "waits"),
    [
        ("exact", "patient.get", False),
        ("prefix", "hasty.", True),
        ("wildcard", "hasty.", True),
        ("prefix", "api.users.", True),
        ("prefix", "own.", False),
        ("prefix", "shop.users.", True),
        ("wildcard", "shop.users.", True),
        ("wildcard", "shop..put", False),
        ("wildcard", ".users.get", False),
    ],
)
def test_a_registration_counts_with_the_uris_that_it_serves(match: str, uri: str, waits: bool) -> None:
    assert would_miss_calls(match, uri) == waits


def test_empty_components_do_not_multiply_the_work() -> None:
    with patch.object(absent_callees, "_survives", return_value=False) as survives:
        assert not would_miss_calls("wildcard", "deep" + "." * 10)
    assert 0 < survives.call_count < 10


@pytest.mark.parametrize(("step_s", "waits"), [(0.016, False), (0.017, True)])
def test_a_search_of_over_a_tenth_of_a_second_gets_the_usual_wait(step_s: float, waits: bool) -> None:
    """The clock advances before each registration, and before each of its URIs."""
    assert would_miss_calls("exact", "one.get", "two.get", "three.get", step_s=step_s) == waits


def test_the_router_times_the_search_with_its_monotonic_clock() -> None:
    node = Cluster("a")["a"]
    with patch.object(absent_callees, "would_miss_calls") as search:
        node.router.would_miss_calls(node.ledger.incarnation, (), 1.5)
    assert search.call_args.kwargs["now"] == node.clock.now
