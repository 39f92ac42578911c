"""Settings for all simulations."""

from __future__ import annotations

import gc

import pytest


@pytest.fixture(scope="module", autouse=True)
def frozen_heap() -> None:
    """Exempt the objects of earlier tests from the full garbage collection that ends each run."""
    gc.collect()
    gc.freeze()
