"""Describe how a child process ended."""

from __future__ import annotations

import signal

import pytest
from twisted.internet.error import ProcessTerminated
from twisted.python.failure import Failure

from wampha.supervisor.child_process import _describe_exit


@pytest.mark.parametrize(
    ("number", "name"), [(signal.SIGKILL, "SIGKILL"), (signal.SIGRTMIN + 1, f"signal {signal.SIGRTMIN + 1}")]
)
def test_a_signal_is_described_even_if_python_has_no_name_for_it(number: int, name: str) -> None:
    assert _describe_exit(Failure(ProcessTerminated(signal=number))) == f"was ended by {name}"
