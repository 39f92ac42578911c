"""SIGHUP means a reload, unless the terminal has just closed."""

from __future__ import annotations

import os
import pty
import signal
from collections.abc import Iterator

import pytest

from tests.support.core import FakeClock
from wampha.node.terminal import POLL_S, RECENT_S, Terminal, own_terminal


@pytest.fixture
def window() -> Iterator[tuple[int, int]]:
    """A pseudo-terminal's master and slave descriptors. The test closes the master."""
    ends = pty.openpty()
    yield ends
    os.close(ends[1])


def test_an_open_terminal_does_not_count_as_closed(window: tuple[int, int]) -> None:
    clock = FakeClock()
    terminal = Terminal(window[1], clock)
    os.write(window[0], b"somebody types\n")
    clock.advance(100 * POLL_S)
    assert not terminal.has_just_closed()
    os.close(window[0])


def test_a_terminal_counts_as_just_closed_for_a_few_seconds(window: tuple[int, int]) -> None:
    clock = FakeClock()
    terminal = Terminal(window[1], clock)
    clock.advance(100 * POLL_S)
    os.close(window[0])
    assert terminal.has_just_closed()
    clock.advance(RECENT_S + POLL_S)
    assert not terminal.has_just_closed(), "a later SIGHUP means a reload"


def test_a_process_under_nohup_ignores_its_terminal() -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # as nohup does
    try:
        assert own_terminal(FakeClock()) is None
    finally:
        signal.signal(signal.SIGHUP, before)
