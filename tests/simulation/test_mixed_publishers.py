"""A batch that waits for other nodes' early events neither starves nor hangs (protocol rule 254)."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.simulation.liveness.cluster import Cluster
from tests.simulation.liveness.steady import Load, round_trips_max
from tests.simulation.marks import slow
from wampha.routing.storage.event_store_writer import EventStoreWriter

ROUND_TRIP_S = 0.05


@pytest.fixture
def world() -> Iterator[Cluster]:
    with Cluster(1, voters=3, observers=0, doubled=1, election_timeout_s=0.5, stores=False) as cluster:
        cluster.start_all()
        cluster.until_serving()
        yield cluster


def writer_of(world: Cluster, name: str) -> EventStoreWriter:
    return world.hosts[name].node.router._store.writer


def run_until_postponed(world: Cluster, load: Load, name: str) -> None:
    writer = writer_of(world, name)
    for _ in range(100):
        load.run(0.4)
        if writer._waiting and writer._would_add_delay():
            return
    pytest.fail("no batch has waited")


@pytest.mark.parametrize("power", [False, slow(True)])
def test_a_batch_goes_on_after_the_death_of_the_node_that_it_waits_for(world: Cluster, power: bool) -> None:
    load = Load(world, ROUND_TRIP_S, between=["event"])
    run_until_postponed(world, load, load.bystander.node)
    _, awaited = writer_of(world, load.bystander.node)._turns.waiting[0]
    assert awaited.name != load.bystander.node
    world.kill(awaited.name, power)
    survivors = [each for each in load.backends if each.node != awaited.name]
    assert world.run(10.0, lambda: not any(each.pending for each in survivors))
    assert [(each.joins, each.errors) for each in survivors] == [(1, [])] * 3
    assert max(load.run(15)[1:]) < round_trips_max(world)


@pytest.mark.slow
def test_the_delay_stays_limited_beside_a_node_whose_batches_never_wait(world: Cluster) -> None:
    load = Load(world, ROUND_TRIP_S, between=["event"])
    writer_of(world, world.followers[0])._would_add_delay = lambda: False
    assert max(*load.run(60), load.longest_pending()) < round_trips_max(world)


@pytest.mark.slow
def test_a_full_batch_does_not_wait(world: Cluster) -> None:
    load = Load(world, ROUND_TRIP_S, between=["event"])
    name = load.bystander.node
    writer = writer_of(world, name)
    for _ in range(20):
        run_until_postponed(world, load, name)
        world.network.cut("no markers", [(other, name) for other in world.names if other != name])
        world.run(ROUND_TRIP_S)  # a marker that is already under way can still end the wait
        if writer._waiting and writer._would_add_delay():
            break
        world.network.heal("no markers")
        load.run(10)
    else:
        pytest.fail("no batch has waited for a missing marker")
    number = writer._number
    world.run(0.05)
    assert writer._number == number
    for client in load.clients:
        if client.node == name:
            client.process.enter(client.ask, 16, {"retain": True}, client.uri, ["x" * 60_000])
    assert world.run(0.1, lambda: writer._number > number)
