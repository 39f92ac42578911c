"""These tests need network namespaces. CI must run them; elsewhere they skip with a reason."""

from __future__ import annotations

import pytest

from tests.chaos.namespaces import why_impossible


@pytest.fixture(scope="session", autouse=True)
def namespaces_are_permitted() -> None:
    """Skip with a reason if network namespaces are unavailable."""
    if (why := why_impossible()) is not None:
        pytest.skip(why)
