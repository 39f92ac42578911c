"""Settings for all unit tests."""

from __future__ import annotations

import gc
from collections.abc import Iterator

import pytest


@pytest.fixture(scope="module", autouse=True)
def fewer_collections() -> Iterator[None]:
    """Collect garbage as rarely as a node does. The simulations keep Python's thresholds, which suit them better."""
    before = gc.get_threshold()
    gc.set_threshold(20_000, 10, 10)
    yield
    gc.set_threshold(*before)
