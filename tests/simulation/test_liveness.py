"""The liveness simulation passes, and notices each wrong variant. `python -m tests.simulation.liveness` runs more."""

from __future__ import annotations

import dataclasses
import itertools
from unittest.mock import patch

import pytest

from tests.simulation.liveness.cluster import Cluster
from tests.simulation.liveness.lasting import Fault, Lasting
from tests.simulation.liveness.mutants import MUTANTS, Mutant
from tests.simulation.liveness.run import Setting, run
from tests.simulation.liveness.trial import Clients, Trial
from tests.simulation.nodes.run import FoundViolationsError
from wampha.system.clock import MonotonicClock

SEEDS = range(30)  # another one may find a mutant after a change of the code


def _first_finding(mutant: Mutant) -> int | None:
    for seed in dict.fromkeys((mutant.seed, *SEEDS)):
        try:
            run(seed, dataclasses.replace(mutant.setting, durable=0))
        except FoundViolationsError as found:
            if found.world.violations[0].rule in mutant.rules:
                return seed
    return None


@pytest.mark.parametrize("name", MUTANTS)
def test_a_seed_finds_the_wrong_variant_and_passes_without_it(name: str) -> None:
    mutant = MUTANTS[name]
    with pytest.MonkeyPatch.context() as patch:
        mutant.apply(patch)
        seed = _first_finding(mutant)
    assert seed is not None
    run(seed, dataclasses.replace(mutant.setting, recovery=Setting.recovery, durable=0))


def test_a_seed_with_two_lasting_faults_passes_and_always_gives_the_same_run() -> None:
    setting = Setting(voters=3, observers=0, doubled=1, seconds=2.0, watch=1.0, lasting=("slow_disk", "one_way"))
    first = run(1, setting).digest()
    with patch.object(MonotonicClock, "now", itertools.count().__next__):  # as on a very busy machine
        assert run(1, setting).digest() == first


@pytest.mark.parametrize("between", ["voter", "observer"])
def test_an_observer_that_starts_joins_only_through_a_voter_and_names_the_missing_link(between: str) -> None:
    with Cluster(1, voters=3, observers=2, doubled=0, election_timeout_s=0.5, stores=False) as world:
        world.start_all(certified=False)
        world.until_serving()
        clients, lasting = Clients(world, world.voters[:2], 0.25), Lasting(world)
        follower = next(name for name in world.voters if not world.watch.leads(world.hosts[name]))
        kept = follower if between == "voter" else "w1"
        lasting.begin(Fault("leaf", ("w0",), tuple(name for name in world.names if name not in ("w0", kept))))

        def strangers_after(seconds: float) -> list[str]:
            world.run(seconds)
            trial = Trial(world, lasting, clients)
            trial.run(0.5, moves=False)
            return trial.strangers

        assert not strangers_after(5.0), "a member may take a detour through any node"
        world.kill("w0")
        world.run(6.0)
        world.start("w0")
        assert strangers_after(5.0) == ([] if between == "voter" else ["w0"])
        assert world.hosts["w0"].node.ledger.serving() == (between == "voter")
        lasting.repair()
        assert not strangers_after(5.0)
    assert not world.violations
