"""Fixtures for the tests of commands."""

from __future__ import annotations

import pytest


@pytest.fixture(autouse=True)
def hide_real_dev_clusters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep commands from finding a `make cluster` that the developer runs in this checkout."""
    monkeypatch.setattr("wampha.cli.dev_clusters._RECORD", "test-cluster.json")
