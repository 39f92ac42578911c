"""Random programs whose sessions never wait for answers see the same on a standalone node and on a cluster."""

from __future__ import annotations

import pytest

from tests.simulation.programs.run import AUTHORIZED, first_failure, runs, shrink

pytestmark = pytest.mark.slow

SEEDS = 40
SEEDS_PER_TEST = 10


@pytest.mark.parametrize("first", range(0, SEEDS, SEEDS_PER_TEST))
def test_a_program_sees_the_same_as_with_a_pause_after_each_message(first: int) -> None:
    failed = first_failure(range(first, first + SEEDS_PER_TEST))
    assert failed is None, shrink(failed).report()


def test_a_slow_authorizer_changes_no_outcome() -> None:
    failed = first_failure(range(SEEDS_PER_TEST), AUTHORIZED)
    assert failed is None, shrink(failed).report()


def test_a_seed_always_gives_the_same_run() -> None:
    assert [run.trace() for run in runs(3)] == [run.trace() for run in runs(3)]
