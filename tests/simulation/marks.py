"""Markers for single seeds and cases."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Any, Final

import pytest

from tests.simulation import declined

# For seeds that have found a fault, or notice a planted one, with all defaults declined. Other settings change a run.
RECORDED: Final = pytest.mark.declined(declined.ALL)
WITH_TIMER: Final = pytest.mark.declined(declined.INTACT_MAJORITY)  # a timer ends the wait for a voter


def recorded(*seeds: int) -> list[Any]:
    return [pytest.param(seed, marks=RECORDED) for seed in seeds]


def slow(*values: object) -> Any:
    """Return a case for the second tier."""
    return pytest.param(*values, marks=pytest.mark.slow)


def with_timer(scenes: Iterable[object], timed: Container[object]) -> list[Any]:
    """Return the scenes as cases. In the `timed` ones, a timer ends the wait for a voter."""
    return [pytest.param(scene, marks=WITH_TIMER) if scene in timed else scene for scene in scenes]
