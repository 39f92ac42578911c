"""An operator changes the voters back and forth, in any order, while random faults occur (protocol rules 90-97).

    python -m tests.simulation.voter_changes --first 0 --seeds 200

The usual invariants must hold throughout. Once the faults end, the last list must take effect.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence

from tests.simulation import declined
from tests.simulation.chaos import Chaos
from tests.simulation.runs import LINKS, NODES
from tests.simulation.world import World
from wampha.ledger.timing import RHO
from wampha.names.voters import share_majority

THREE = ("v0", "v1", "v2")
FIVE = (*THREE, "v3", "v4")
REPLACED = ("a0", "v0", "v1")
# In each run, the operator moves between the lists of one family.
FAMILIES = ((THREE, FIVE), (THREE, REPLACED), (THREE, FIVE, (*THREE, "a0", "a1")), (FIVE, (*THREE, "a0", "a1")))
CHANGE_S = 15.0  # enough for four steps after the last reload, and for a new leader


def configure(world: World, name: str, voters: Sequence[str]) -> None:
    """Write a node's `cluster.voters`. Reload the node if it runs."""
    world.configured[name] = tuple(voters)
    host = world.hosts.get(name)
    if host and host.alive:
        host.run(host.ledger.want_voters, ({voter: f"{voter}:9000" for voter in voters},))


def change(world: World, voters: Sequence[str]) -> None:
    """Follow the manual: reload all nodes with the new list, and start the new voters."""
    for name in dict.fromkeys([*world.hosts, *voters]):
        configure(world, name, voters)
        if name not in world.hosts:
            world.start(name)


def in_effect(world: World, voters: Sequence[str]) -> bool:
    return all(host.ledger.serving() and set(host.voter_list.names()) == set(voters) for host in world.alive)


class Operator(Chaos):
    """Adds an operator to the faults, who edits one node after another, and often changes the goal halfway."""

    def __init__(self, world: World, family: Sequence[Sequence[str]], **chaos: object) -> None:
        super().__init__(world, **chaos)
        self._family, self._goal = family, family[0]

    def _rage(self, seconds: float) -> None:
        self.world.clock.call_later(0.0, self._choose_goal)
        super()._rage(seconds)

    def _choose_goal(self) -> None:
        if not self._active:
            return
        goal = self._chance.choice([each for each in self._family if each != self._goal])
        if self._is_reachable(goal):
            self._goal, spread_s = goal, self._chance.choice([0.1, 0.1, 3.0])
            for name in dict.fromkeys([*self.world.hosts, *goal]):
                self._later(0.0, spread_s, lambda name=name: self._edit(name))
        self._later(1.0, 8.0, self._choose_goal)

    def _is_reachable(self, goal: Sequence[str]) -> bool:
        """Return True if the goal shares a majority with every list that a node knows, or may soon know."""
        known = [host.voter_list.names() for host in self.world.hosts.values()]
        if len(set(self._goal).union(*known)) > len(FIVE):  # a sixth voter may be added at any moment
            return len(goal) == len(FIVE)
        return all(share_majority(each, goal) for each in known)

    def _edit(self, name: str) -> None:
        """Give a node the list. It reloads, or restarts with it. A removed voter may stop instead."""
        world, deed = self.world, self._chance.random()
        if not self._active:
            return
        if name not in world.hosts:
            world.configured[name] = tuple(self._goal)
            world.start(name).on_wake = self._operate
        elif deed < 0.15:
            world.configured[name] = tuple(self._goal)
            self._kill(name)
        elif deed < 0.5 and name not in self._goal and world.hosts[name].alive:
            world.configured[name] = tuple(self._goal)
            world.kill(name)
        else:
            configure(world, name, self._goal)

    def _restart_one(self) -> None:
        self._kill(self._chance.choice(self._names()))

    def _settle(self) -> None:
        world = self.world
        world.network.heal()
        world.network.slow.clear()
        change(world, self._goal)
        for name, host in list(world.hosts.items()):
            if host.alive and host.ledger._cluster_identity.leaving:
                host.ledger.stop()
                world.kill(name)
            if not host.alive:
                world.start(name)
            elif host.stopped:
                host.wake()
        done = world.run(12.0 + CHANGE_S, lambda: in_effect(world, self._goal))
        assert done, [(host.ledger.status(), host.counters.problems.current()) for host in world.alive]
        super()._settle()
        assert not [problem for host in world.alive for problem in host.counters.problems.current()]


def run(seed: int, seconds: float = 20.0) -> World:
    """Raise AssertionError if the run of this seed violates an invariant, or ends with other voters."""
    family = FAMILIES[seed % len(FAMILIES)]
    world = World(seed, len(family[0]), certified=bool(seed // 4 % 2), drift=RHO)
    world.network.half_open = 0.3
    world.until_serving()
    kinds = tuple(world.chance.sample(LINKS + NODES, world.chance.randint(2, 5)))
    Operator(world, family, kinds=kinds, faults=world.chance.choice([0.3, 0.6, 1.5]), load=20).run(seconds, rounds=1)
    for counter in ("ledger_failures", "log_conflicts"):
        assert not any(host.counters[counter] for host in world.hosts.values()), counter
    return world


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=1)
    declined.add_option(parser)
    options = parser.parse_args()
    failed = 0
    for seed in range(options.first, options.first + options.seeds):
        with declined.for_seed(seed, options.declined):
            try:
                run(seed)
            except AssertionError as error:
                failed += 1
                print(f"seed {seed} {declined.option()}: {str(error)[:2000]}")
    print(f"{failed} of {options.seeds} seeds failed")
    raise SystemExit(1 if failed else 0)


if __name__ == "__main__":
    main()
