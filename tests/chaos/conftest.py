"""Chaos tests need network namespaces. CI must run them; elsewhere they skip with a reason."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.chaos.namespaces import clear_away, why_impossible


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the tests in this directory as chaos tests."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker("chaos")


@pytest.fixture(scope="session")
def _permitted() -> Iterator[str | None]:
    yield why_impossible()
    clear_away()


@pytest.fixture(autouse=True)
def namespaces_are_permitted(request: pytest.FixtureRequest, _permitted: str | None) -> None:
    if not request.node.get_closest_marker("needs_no_hosts"):
        skip_because(_permitted)


def skip_because(reason: str | None) -> None:
    """Skip if there is a reason why network namespaces are unavailable."""
    if reason:
        pytest.skip(reason)
