"""The liveness simulation passes, and notices each wrong variant. `python -m tests.simulation.liveness` runs more."""

from __future__ import annotations

import dataclasses
import functools
import itertools
from unittest.mock import Mock, patch

import pytest

from tests.simulation.liveness.backends import QUEUED, SHARED, BackendTrial, Job
from tests.simulation.liveness.cluster import Cluster
from tests.simulation.liveness.lasting import Fault, Lasting
from tests.simulation.liveness.mutants import MUTANTS, Mutant
from tests.simulation.liveness.run import Setting, run
from tests.simulation.liveness.trial import Clients, Trial, TrialFailedError
from tests.simulation.marks import RECORDED
from tests.simulation.nodes.run import FoundViolationsError
from tests.support.seed_search import search
from wampha.system.clock import MonotonicClock

SEEDS = range(30)  # another one may find a mutant after a change of the code


def _first_finding(mutant: Mutant) -> int | None:
    for seed in search(mutant.seed, SEEDS):
        try:
            run(seed, dataclasses.replace(mutant.setting, durable=0))
        except FoundViolationsError as found:
            if found.world.violations[0].rule in mutant.rules:
                return seed
    return None


@RECORDED
@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_the_product_passes_the_seed_of_each_wrong_variant(name: str) -> None:
    _passes(MUTANTS[name].seed, MUTANTS[name].setting)


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize("name", MUTANTS)
def test_a_seed_finds_the_wrong_variant_and_passes_without_it(name: str) -> None:
    mutant = MUTANTS[name]
    with pytest.MonkeyPatch.context() as patch:
        mutant.apply(patch)
        seed = _first_finding(mutant)
    assert seed is not None
    _passes(seed, mutant.setting)


@functools.cache
def _passes(seed: int, setting: Setting) -> None:
    run(seed, dataclasses.replace(setting, recovery=Setting.recovery, durable=0))


@pytest.mark.slow
def test_a_lost_answer_a_second_answer_and_a_second_run_are_noticed() -> None:
    with Cluster(1, voters=3, observers=0, doubled=0, election_timeout_s=0.5, stores=False) as world:
        world.start_all(certified=False)
        world.until_serving()
        clients = Clients(world, world.voters, 0.25)
        caller, copy = clients.backends.callers[0], clients.backends.copies[0]
        world.run(1.0)
        caller.call(SHARED, is_long=True)
        with pytest.raises(TrialFailedError, match="stuck"):
            Trial(world, Lasting(world), clients).run(0.5, moves=False)
        answered = next(request for request, job in caller.calls.items() if job.answer)
        caller._received(caller._connection, [50, answered, {}])
        copy._received(copy._connection, [68, 1, 1, {}, [0]])
    assert [each.rule for each in world.violations] == ["once", "once"]


@pytest.mark.parametrize(("may_return", "has_started", "is_stuck"), [(0, 0, True), (1, 1, True), (1, 0, False)])
def test_a_frozen_copy_excuses_only_calls_that_came_back(may_return: int, has_started: int, is_stuck: bool) -> None:
    awake, frozen = (Mock(process=Mock(stopped=stopped)) for stopped in (False, True))
    caller, findings = Mock(), []
    caller.calls = {each: Job(caller, QUEUED, False, bool(may_return), awake if has_started else None) for each in "12"}
    caller.calls["later"] = Job(caller, QUEUED, False, False, awake, "result")
    BackendTrial(Mock(), [awake, frozen], [caller], lambda _, find: findings.extend(find()))._finish_earlier_calls()
    assert bool(findings) == is_stuck


@pytest.mark.slow
def test_a_seed_with_two_lasting_faults_passes_and_always_gives_the_same_run() -> None:
    setting = Setting(
        voters=3, observers=0, doubled=1, seconds=2.0, watch=1.0, lasting=("slow_disk", "one_way"), steady=0
    )
    first = run(1, setting).digest()
    with patch.object(MonotonicClock, "now", itertools.count().__next__):  # as on a very busy machine
        assert run(1, setting).digest() == first


@pytest.mark.slow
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
