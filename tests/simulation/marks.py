"""Markers for single seeds and cases."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Any, Final

import pytest

# For seeds that have found a fault without a profile, or notice a planted one. A profile would change their runs.
RECORDED: Final = pytest.mark.defaults(None)


def recorded(*seeds: int) -> list[Any]:
    return [pytest.param(seed, marks=RECORDED) for seed in seeds]


def slow(*values: object) -> Any:
    """Return a case for the second tier."""
    return pytest.param(*values, marks=pytest.mark.slow)


def with_timer(scenes: Iterable[object], timed: Container[object]) -> list[Any]:
    """Return the scenes as cases. The `timed` ones get the last profile in which a timer ends the wait for a voter."""
    return [pytest.param(scene, marks=pytest.mark.defaults("0.14")) if scene in timed else scene for scene in scenes]
