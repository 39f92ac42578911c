"""Settings for all simulations."""

from __future__ import annotations

import gc
from collections.abc import Iterator

import pytest

from tests.simulation import declined
from tests.simulation.nodes.world import World


@pytest.fixture(scope="module", autouse=True)
def frozen_heap() -> None:
    """Exempt the objects of earlier tests from the full garbage collection that ends each run."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def declined_defaults(request: pytest.FixtureRequest) -> Iterator[None]:
    """Apply the marker `declined`."""
    marker = request.node.get_closest_marker("declined")
    with declined.using(declined.NONE if marker is None else marker.args[0]):
        yield


@pytest.fixture
def encrypted_links(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the nodes' links their TLS, whatever the seed is."""
    monkeypatch.setattr(World, "encrypts_links", True)
