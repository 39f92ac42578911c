"""Whole nodes on a virtual clock: they start, serve clients of every kind, and stop with nothing left over."""

from __future__ import annotations

import pytest

from tests.checkers import history as h
from tests.checkers.excuses import Excuses
from tests.checkers.registrations import check_registrations
from tests.simulation.nodes.wire import SPEECHES, Speech
from tests.simulation.nodes.world import World


def serve_and_stop(seed: int, speeches: list[Speech]) -> World:
    with World(seed) as world:
        world.start_all()
        world.until_serving()
        clients = [world.client(node=world.names[place % 4], speech=speech) for place, speech in enumerate(speeches)]
        for client in clients:
            client.connect()
        assert world.run(1.0, lambda: all(client.session for client in clients))
        clients[0].subscribe("com.topic")
        clients[1].register("com.procedure")
        world.run(0.5)
        for client in clients[1:]:
            client.publish("com.topic", acknowledge=True)
            client.call("com.procedure")
        world.run(0.5)
        for client in clients:
            client.finish()
        world.run(1.0)
        world.watch.check_equal_tables()
        world.watch.check_empty_tables()
        for name in world.names:
            world.hosts[name].stop()
            world.run(3.0)
        assert all(host.gone for host in world.hosts.values())
        world.check()
        return world


@pytest.mark.usefixtures("encrypted_links")
def test_clients_of_every_kind_reach_one_another_on_four_nodes_and_nothing_is_left_at_the_end() -> None:
    speeches = sorted(set(SPEECHES), key=str)
    world = serve_and_stop(1, speeches)
    calls = list(world.history.of("call"))
    assert len(calls) == len(world.history.events) == len(speeches) - 1
    assert {(call.outcome, call.answers) for call in calls} == {(h.OK, 1)}
    assert all(operation.outcome == h.OK for operation in world.history.operations if operation.op != "leave")


@pytest.mark.slow
@pytest.mark.usefixtures("encrypted_links")
@pytest.mark.parametrize("seed", [2, 3])
def test_the_same_seed_gives_the_same_run(seed: int) -> None:
    speeches = list(SPEECHES[:4])
    assert serve_and_stop(seed, speeches).digest() == serve_and_stop(seed, speeches).digest()


@pytest.mark.slow
def test_a_new_cluster_gives_away_the_procedure_of_a_suspended_observer() -> None:
    """Rules 54 and 55: the former owner is still connected, but gets no call."""
    voters = ["v0", "v1", "v2"]
    with World(1) as world:
        world.start_all()
        world.until_serving()
        former, successor = (world.client(node=name, reconnects=False) for name in ("w0", "v0"))
        former.connect()
        assert world.run(1.0, lambda: bool(former.session))
        former.register("com.procedure")
        world.run(0.5)
        world.network.cut("late news", [(name, "w0") for name in voters])
        for name in voters:
            world.kill(name)
        for name in voters:
            world.start(name)
        world.until_serving(voters)
        successor.connect()
        assert world.run(1.0, lambda: bool(successor.session))
        successor.register("com.procedure")
        world.run(0.1)
        assert former.session
        former.call("com.procedure")
        successor.call("com.procedure")
        world.run(0.1)
        world.network.heal("late news")
        assert world.run(10.0, lambda: not former.session)
        world.check()
    history = world.history
    assert [operation.outcome for operation in history.of("register")] == [h.OK, h.OK]
    assert [invocation.client for invocation in history.invocations] == [successor.name]
    assert len(history.foundings) == 2
    assert list(check_registrations(history, Excuses(history))) == []
