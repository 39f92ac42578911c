"""Fixtures for the Python client's tests that need no node."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from tests.unit.python_client.network import Network
from wampha_client import _backlog, _client, _commands, _feed, _jobs, _login, _pacer, _race, _requests


@pytest.fixture(autouse=True)
def forget_unfinished_races() -> Iterator[None]:
    _race._RIVALS.clear()
    yield
    _race._RIVALS.clear()


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Iterator[Network]:
    """Give the client a virtual clock, and pauses of average length. Fail if it reports an unexpected error."""
    network = Network()
    for module in (_client, _commands, _feed, _jobs, _login, _pacer, _requests):
        monkeypatch.setattr(module, "time", SimpleNamespace(time=network.now, monotonic=network.now))
    for module in (_backlog, _client, _login):
        monkeypatch.setattr(module, "random", SimpleNamespace(random=lambda: 0.5))
    yield network
    unexpected = list(network.errors)
    network.client.close()
    network.wait(4)
    assert unexpected == []
