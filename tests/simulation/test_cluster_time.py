"""The nodes agree on a time, whatever their wall clocks show (protocol rules 280-282)."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

import msgspec
import pytest

from tests.simulation.world import HostClock, World
from wampha.ledger.cluster_time import SETTLE_S
from wampha.ledger.frames import Ping
from wampha.ledger.member import RaftMember

WEEK_S = 7 * 86_400


@pytest.fixture
def ahead(monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    """Return the seconds by which each node's wall clock is ahead, for the test to change."""
    errors: dict[str, int] = defaultdict(int)
    monkeypatch.setattr(
        HostClock, "wall_ms", lambda clock: clock._machine.wall_ms() + 1000 * errors[clock._host.name] + 10**12
    )
    return errors


def started() -> World:
    world = World(1, observers=1, drift=1e-6)  # the monotonic clocks differ too
    world.until_serving()
    return world


def errors_s(world: World, lifetime_s: float = 0) -> set[int]:
    times = (host.ledger.time.now_ms(lifetime_s) for host in world.alive if host.ledger.serving())
    return {round((each - 10**12) / 1000 - world.clock.time) for each in times}


@pytest.mark.slow
@pytest.mark.parametrize("error_s", [WEEK_S, -600])
def test_one_wrong_clock_changes_no_time_and_only_its_node_reports_it(ahead: dict[str, int], error_s: int) -> None:
    world = started()
    for wrong in (world.leader, world.followers[0], world.hosts["w0"]):
        ahead.clear()
        ahead[wrong.name] = error_s
        world.run(SETTLE_S + 2)
        assert errors_s(world) == errors_s(world, 300) == {0}
        for host in world.alive:
            assert host.ledger.time.status() == {"clock_ahead_s": error_s * (host is wrong), "clock_jump_s": 0}


def test_a_new_leader_keeps_the_time_although_its_only_follower_disagrees(ahead: dict[str, int]) -> None:
    world = started()
    ahead.update(zip((each.name for each in world.followers if each.name != "w0"), (WEEK_S, -600), strict=True))
    world.kill(world.leader.name)
    world.run(2 * SETTLE_S)
    assert errors_s(world) == errors_s(world, 300) == {0}


@pytest.mark.parametrize("name", ["v0", "v1", "v2"])
def test_no_node_of_a_new_cluster_ever_serves_by_a_fast_clock(ahead: dict[str, int], name: str) -> None:
    ahead[name] = WEEK_S
    world = World(1, drift=1e-6)
    assert not world.run(6, until=lambda: bool(errors_s(world) - {0}))
    assert errors_s(world) == {0}


@pytest.mark.slow
def test_a_jump_of_all_clocks_ends_no_lifetime_early_even_after_a_rolling_restart(ahead: dict[str, int]) -> None:
    world = started()
    ahead.update(dict.fromkeys(world.hosts, WEEK_S))
    world.run(SETTLE_S + 2)
    assert {host.ledger.time.status()["clock_jump_s"] for host in world.alive} == {WEEK_S}
    for name in world.voters:
        world.kill(name)
        world.start(name)
        world.run(5)
        world.until_serving()
    assert (errors_s(world), errors_s(world, 300)) == ({WEEK_S}, {0})
    assert errors_s(world, 2) == {WEEK_S}  # such data is newer than the jump


@pytest.mark.parametrize("count", [1, 2])
def test_the_leader_never_decides_alone_while_voters_report_no_clock(
    ahead: dict[str, int], monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    world, ping = started(), RaftMember.ping
    silent = [each.member for each in world.followers if each.name != "w0"][:count]

    def ping_without_clock(member: RaftMember, *args: Any, **options: Any) -> Ping:
        found = ping(member, *args, **options)
        return msgspec.structs.replace(found, wall=None) if member in silent else found

    monkeypatch.setattr(RaftMember, "ping", ping_without_clock)
    ahead[world.leader.name] = WEEK_S
    world.run(SETTLE_S + 2)
    assert errors_s(world) == errors_s(world, 300) == {0}


def test_a_restart_of_all_nodes_counts_the_time_in_between(ahead: dict[str, int]) -> None:
    world = started()
    for name in list(world.hosts):
        world.kill(name)
    ahead.update(dict.fromkeys(world.hosts, 3600))
    for name in list(world.hosts):
        world.start(name)
    world.until_serving()
    assert errors_s(world, 300) == {3600}
