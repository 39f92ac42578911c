"""Far nodes keep their leases and elect a leader, and a node that pauses loses nothing while it is a member."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import pytest

from tests.checkers.history import OK
from tests.simulation.nodes.client import Client
from tests.simulation.regions import Regions
from wampha.ledger.timing import Timing


@pytest.mark.parametrize("round_trip_s", [0.03, 0.08, 0.25])
def test_a_far_node_gets_its_lease_back_while_the_log_grows(round_trip_s: float) -> None:
    with Regions(1, 0.5, (0.001, round_trip_s, round_trip_s)) as world:
        if world.leader.name == "v2":
            world.pause("v2")
            assert world.run(2.0, lambda: world.leader.name != "v2")
            world.wake("v2")
            world.run(2.0)
        world.write(world.leader.name)
        world.write(world.leader.name)
        world.pause("v2")
        world.run(1.0)
        world.wake("v2")
        assert world.run(1.0, world.hosts["v2"].serves)


@pytest.mark.slow
def test_three_regions_keep_their_leases_and_restart_in_turn_under_load() -> None:
    with Regions(1, 2.0, (0.25, 0.25, 0.25)) as world:
        lost = world.count("leases_lost")
        world.write(world.leader.name)
        world.run(4.0)
        assert world.count("leases_lost") == lost
        for name in world.names:
            world.write(next(other for other in world.names if other != name))
            world.hosts[name].stop()
            assert world.run(15.0, lambda name=name: world.hosts[name].gone)
            world.start(name, certified=True)
            world.until_ready(8.0)
        assert (world.count("fences"), world.count("link_gaps")) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_three_regions_replace_a_killed_leader_in_one_election(seed: int) -> None:
    with Regions(seed, 2.0, (0.25, 0.25, 0.25)) as world:
        term, others = world.watch.term(world.leader), world.followers
        world.kill(world.leader.name)
        assert world.run(1.2, lambda: any(world.watch.leads(host) for host in world.running))
        world.run(1.0)
        assert world.watch.term(world.leader) == term + 1
        assert all(world.hosts[name].serves() for name in others)


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader", "follower"])
@pytest.mark.parametrize(("timeout_s", "seconds"), [(0.5, 4.7), (0.5, 5.3), (0.5, 7.0), (2.0, 7.5), (2.0, 10.0)])
def test_a_paused_node_gets_every_event_or_is_declared_dead(who: str, timeout_s: float, seconds: float) -> None:
    with Regions(1, timeout_s) as world:
        paused = world.leader.name if who == "leader" else world.followers[0]
        published, subscriber = world.publish(world.followers[1], paused)
        world.pause(paused)
        world.run(seconds)
        world.wake(paused)
        world.run(2.0)
        world.publishing = False
        world.run(1.0)
        assert not subscriber.session or len(world.history.events) == len(published)
        assert subscriber.session or seconds > Timing.of(timeout_s).silence_s
        assert world.count("link_gaps") == 0


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True])
def test_a_death_is_no_gap_with_a_long_election_timeout(power: bool) -> None:
    with Regions(1, 2.0) as world:
        dead = world.leader.name
        world.publish(world.followers[0], dead)
        world.kill(dead, power)
        world.run(16.0)
        assert world.count("link_gaps") == 0


@pytest.mark.parametrize("round_trip_s", [0.02, 0.25])
def test_two_callees_that_replace_each_other_at_once_both_succeed_beside_a_far_node(round_trip_s: float) -> None:
    def register(client: Client) -> Any:
        send = client._send
        with patch.object(client, "_send", lambda message: send([*message[:2], {"force_reregister": True}, "p"])):
            return client.register("p", "single")

    with Regions(1, 1.0, (0.001, round_trip_s, round_trip_s)) as world:
        clients, proposals = [world.joined("v0"), world.joined("v1")], world.count("proposals")
        requests = [register(client) for client in clients]
        assert world.run(2.0, lambda: all(request.outcome == OK for request in requests))
        assert world.count("proposals") - proposals < 10
