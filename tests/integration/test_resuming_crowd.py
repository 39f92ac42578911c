"""The short form of `make bench ONLY=resuming`."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.scale import resuming

pytestmark = pytest.mark.integration


def test_clients_with_a_topic_each_continue_after_the_leader_is_killed(tmp_path: Path) -> None:
    result = resuming.run(tmp_path, clients=50, topics=500, kills_leader=True, patient=True)
    assert result[resuming.WRONG] == 0
