"""These tests need network namespaces. CI must run them; elsewhere they skip with a reason."""

from __future__ import annotations

import os

import pytest

from tests.chaos.namespaces import why_impossible


@pytest.fixture(scope="session", autouse=True)
def namespaces_are_permitted() -> None:
    """Skip with a reason if network namespaces are unavailable. In CI, fail instead."""
    if (why := why_impossible()) is not None:
        if os.environ.get("CI"):
            pytest.fail(f"CI must run the tests of client libraries, but {why}")
        pytest.skip(why)
