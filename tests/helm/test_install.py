"""The chart is really installed, upgraded from an earlier commit, rolled back and removed under load (`--short`)."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from tests.helm.editions import commit_before
from tests.helm.install import run

pytestmark = pytest.mark.alone


@dataclass(frozen=True)
class Lived:
    """The results of a release that started with the image and chart of `commit`, or of this checkout if None."""

    commit: str | None
    told: list[str]
    problems: list[str]


@pytest.fixture(scope="module")
def lived(containers: None) -> Lived:
    """Run the short life cycle of one release."""
    told: list[str] = []
    commit = commit_before()
    return Lived(commit, told, run(short=True, commit=commit, tell=told.append))


def test_clients_lose_nothing_during_the_life_cycle_of_a_release(lived: Lived) -> None:
    assert not lived.problems, "\n".join([*lived.problems, *lived.told])


def test_the_run_starts_with_the_image_and_chart_of_an_earlier_commit(lived: Lived) -> None:
    if lived.commit is None:
        pytest.skip("no earlier commit is in this clone: the upgrade and the way back were to the same code")
    assert [line for line in lived.told if f"install {lived.commit[:7]}" in line], lived.told
