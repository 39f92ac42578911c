"""Fixtures for the link tests: a virtual clock, an in-memory network, and the log."""

from __future__ import annotations

import pytest
from twisted.internet.task import Clock
from twisted.logger import formatEvent, globalLogPublisher

from tests.unit.links.harness import Network


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def network(clock: Clock) -> Network:
    return Network(clock)


@pytest.fixture
def logged():
    """Collect the log lines of the links in a list."""
    lines: list[str] = []

    def observe(event) -> None:
        if event["log_namespace"].startswith("wampha.cluster"):
            lines.append(formatEvent(event))
        assert "log_failure" not in event, formatEvent(event)

    globalLogPublisher.addObserver(observe)
    yield lines
    globalLogPublisher.removeObserver(observe)
