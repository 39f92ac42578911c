"""An acknowledged publication is in all its stores. Any other is in none, and has reached no subscriber."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import cycle
from random import Random
from typing import Final

import pytest

from tests.simulation.file_site import FileSite
from tests.simulation.store_model.model import MIB
from tests.simulation.store_model.publishers import PROTOCOLS
from tests.simulation.store_model.run import Run
from tests.simulation.store_model.setups import (
    EXTRAS_BYTES,
    PACKET_BYTES_MAX,
    Setup,
    with_default_limits,
    with_small_limits,
)

pytestmark = pytest.mark.slow

ROUNDS: Final = 3
STEPS: Final = 20  # in each round
OUTCOMES: Final = {
    *(f"{protocol} {outcome}" for protocol in PROTOCOLS for outcome in ("acknowledged", "refused")),
    "dropped from a history",
    "dropped from an MQTT queue",
}


@contextmanager
def running(nodes: int, setup: Setup, seed: int) -> Iterator[Run]:
    with FileSite(nodes, seed=seed, **setup.sections()) as site:
        yield Run(site, setup, Random(seed))


def publish_drawn_events(nodes: int, seed: int) -> Run:
    chance = Random(seed)
    setup = with_small_limits(chance)
    with running(nodes, setup, seed) as run:
        for number in range(ROUNDS):
            areas = list(setup.areas)[number::ROUNDS]  # so that their stores fill up
            for _ in range(STEPS):
                run.publish(*(run.drawn_event(areas) for _ in range(chance.randint(1, 3))))
            if number == 1:
                run.cut_power()
            run.check_stores()
            run.retry()  # the job queues have room again
        run.check_stores()
    return run


@pytest.mark.parametrize(("nodes", "seed"), [(1, 0), (3, 1)])
def test_drawn_publications_are_stored_or_refused(nodes: int, seed: int) -> None:
    assert set(+publish_drawn_events(nodes, seed).seen) >= OUTCOMES


@pytest.mark.release
@pytest.mark.parametrize("seed", range(2, 30))
@pytest.mark.parametrize("nodes", [1, 3])
def test_further_seeds(nodes: int, seed: int) -> None:
    publish_drawn_events(nodes, seed)


@pytest.mark.parametrize("nodes", [1, 3])
def test_the_largest_event_that_a_store_acknowledges_is_stored(nodes: int) -> None:
    setup = with_small_limits(Random(nodes))
    protocols = cycle(PROTOCOLS)
    with running(nodes, setup, nodes) as run:
        for name in ("retained", "plain", "ordered", "jobs", "durable", "group"):
            run.find_largest(name, setup.lowest_limit(name), retain=name == "retained", protocol=next(protocols))


@pytest.mark.parametrize("nodes", [1, 3])
def test_the_default_limits_store_large_events_and_refuse_larger_ones(nodes: int) -> None:
    setup = with_default_limits(nodes)
    everywhere = list(setup.areas)[-1]
    with running(nodes, setup, nodes) as run:
        for protocol in PROTOCOLS:
            assert run.publish(run.event(everywhere, 100_000, retain=True, protocol=protocol))
        for protocol in ("MQTT 3.1.1 with QoS 1", "MQTT 5.0 with QoS 2"):
            assert run.publish(run.event(everywhere, PACKET_BYTES_MAX - 1000, retain=True, protocol=protocol))
            assert not run.publish(run.event(everywhere, PACKET_BYTES_MAX, retain=True, protocol=protocol))
        assert run.publish(run.event(everywhere, setup.size_max, retain=True, protocol="WAMP with CBOR"))
        assert not run.publish(run.event(everywhere, setup.size_max + EXTRAS_BYTES, retain=True, protocol="HTTP"))
        run.cut_power()
        run.check_stores()


@pytest.mark.release
@pytest.mark.parametrize("nodes", [1, 3])
def test_the_default_stores_fill_up(nodes: int) -> None:
    setup = with_default_limits(nodes)
    with running(nodes, setup, nodes) as run:
        for name, area in setup.areas.items():
            retain = name == "retained"
            assert run.publish(run.event(name, 100, retain=retain, protocol="HTTP"))
            assert not run.publish(run.event(name, setup.size_max + EXTRAS_BYTES, retain=retain, protocol="HTTP"))
            budget = area.jobs.bytes_max if area.jobs else 32 * MIB
            for _ in range(budget // setup.size_max + 1):
                run.publish(run.event(name, setup.size_max, retain=retain, protocol="WAMP with CBOR"))
        run.cut_power()
        run.check_stores()
        run.retry()
        run.check_stores()
    assert run.seen["acknowledged after a refusal"] and run.seen["dropped from an MQTT queue"]
