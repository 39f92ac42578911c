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
    KINDS,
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
    setup = with_default_limits(nodes, KINDS)
    (everywhere,) = setup.areas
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
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_store_with_the_default_size_fills_up(nodes: int, kind: str) -> None:
    setup = with_default_limits(nodes, (kind,))
    jobs = setup.areas[kind].jobs
    budget = jobs.bytes_max if jobs else 32 * MIB
    with running(nodes, setup, nodes) as run:
        assert run.publish(run.event(kind, 100, retain=False, protocol="HTTP"))
        assert not run.publish(run.event(kind, setup.size_max + EXTRAS_BYTES, retain=False, protocol="HTTP"))
        for _ in range(budget // setup.size_max + 1):
            run.publish(run.event(kind, setup.size_max, retain=False, protocol="WAMP with CBOR"))
        run.check_stores()
        run.retry()
    assert bool(run.seen["acknowledged after a refusal"]) == (jobs is not None)
