"""Fixtures for the tests of web paths."""

from __future__ import annotations

import pytest

from tests.unit.extensions.web.agent import Agent
from wampha.extensions.web import proxy


@pytest.fixture
def agent(monkeypatch: pytest.MonkeyPatch) -> Agent:
    agent = Agent()
    monkeypatch.setattr(proxy, "Agent", lambda *_, **__: agent)
    return agent
