"""The marker of seeds that have found a fault, or that notice a planted one."""

from __future__ import annotations

from typing import Any, Final

import pytest

RECORDED: Final = pytest.mark.defaults(None)  # they were found without a profile, and another one changes their runs


def recorded(*seeds: int) -> list[Any]:
    return [pytest.param(seed, marks=RECORDED) for seed in seeds]
