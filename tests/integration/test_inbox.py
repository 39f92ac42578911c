"""The inbox example in a real browser. `python -m tests.chaos.inbox` runs more faults."""

from __future__ import annotations

import socket
import urllib.error
from pathlib import Path

import pytest

from tests.chaos.inbox import Run
from tests.support.browser import HOW, program
from tests.support.commands import LIMIT_S
from tests.support.inbox import ROOT, Example, users


@pytest.fixture
def example(tmp_path: Path) -> Example:
    if program() is None or not (ROOT / ".venv-inbox/.ready").exists():
        pytest.skip(f"run `make lint`, and {HOW}")
    return Example(tmp_path, leave_s=120)  # a failover can be slow on a busy machine


def test_two_users_lose_no_message_with_their_node_and_nothing_outlasts_ctrl_c(example: Example) -> None:
    with example.running(), users(example) as (ann, bob):
        run = Run(example, ann, bob)
        run.begin()
        run.check(run.kill_the_browsers_node)
        run.log_out_and_in(waits_for_the_leave=False)
        with pytest.raises(urllib.error.HTTPError, match="403") as refusal:
            example.announce("forged", key="wrong")
        refusal.value.close()
    assert list(example.temporary.glob("wampha-*")) == []
    for port in example.ports.values():
        socket.create_server(("127.0.0.1", port)).close()


def test_the_command_names_a_port_that_is_in_use(example: Example) -> None:
    with socket.create_server(("127.0.0.1", example.ports["8082"])), example.start() as process:
        assert process.wait(LIMIT_S) == 1
    assert f"wampha: node2 cannot use port {example.ports['8082']}: Address already in use" in example.output()
    assert list(example.temporary.iterdir()) == []
