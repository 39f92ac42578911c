"""A damaged file `NAME.voters` harms at most its own node (protocol rules 92, 93, 426)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.simulation.marks import slow
from tests.simulation.nodes.world import World


def damage(world: World, name: str, part: str) -> None:
    """Flip one bit in a stopped node's list, and remove the checksum, which releases up to 0.12.0 did not write."""
    path = Path(world.data_dir(name), f"{name}.voters")
    head, line = path.read_text().splitlines()
    content = json.loads(line)
    content.pop("checksum", None)
    version = content["version"]
    if part == "cluster":
        version[0] |= version[0] + 1
    elif part == "term":
        version[1] ^= 8
    elif part == "number":
        version[2] ^= 8
    line = json.dumps(content)
    if " to " in part:
        line = line.replace(*part.split(" to "), 1)
    path.write_text(f"{head}\n{line}\n")


def lists(world: World) -> set[Any]:
    return {host.node.cluster.raft._roster.current for host in world.running}


DAMAGES = ["v0 to v4", "v1 to v5", "v2 to v6", "v0 to v1", "v0: to v0;", "cluster", "term", "number"]


@pytest.mark.parametrize("part", [DAMAGES[0], *map(slow, DAMAGES[1:])])
def test_the_running_voters_keep_their_list_and_their_leader(part: str) -> None:
    with World(1, observers=0) as world:
        world.start_all(certified=True)
        world.until_serving()
        before = lists(world), world.watch.term(world.leader)
        for name in world.followers:
            world.kill(name)
            damage(world, name, part)
            world.start(name, certified=True)
            world.until_serving()
            world.run(3)
            assert (lists(world), world.watch.term(world.leader)) == before
            assert all(host.node.cluster.linked() for host in world.running)


@pytest.mark.slow
@pytest.mark.parametrize("part", ["v0 to v4", "v1 to v5", "v0 to v1", "term"])
def test_a_new_cluster_has_the_right_voters(part: str) -> None:
    with World(1, observers=0) as world:
        world.start_all(certified=True)
        world.until_serving()
        for name in world.names:
            world.kill(name)
            damage(world, name, part if name == "v1" else "nothing")
        world.start_all(certified=True)
        world.until_serving()
        assert [(each.names(), each.number) for each in lists(world)] == [(world.voters, 0)]
