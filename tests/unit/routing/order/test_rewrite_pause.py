"""Only a recent sync on a majority of the disks excuses a slow one (protocol rule 425)."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from wampha.routing.order.rewrite_pause import RewritePause
from wampha.state.commands import Incarnation


@pytest.mark.parametrize(
    ("voters", "answer_s", "is_excused"), [("abc", 1.9, True), ("abc", 2.1, False), ("abcd", 0.1, False)]
)
def test_two_other_voters_must_be_a_majority_and_sync_in_time(voters: str, answer_s: float, is_excused: bool) -> None:
    ports, queries = Mock(), Mock()
    ports.ledger.voters = list(voters)
    ports.ledger.tables.up = [Incarnation(name, 1) for name in "abc"]
    ports.ledger.incarnation = Incarnation("a", 1)
    pause = RewritePause(ports, cluster_queries=queries, pace=Mock())
    ports.clock.now.return_value = 0.0
    pause.ticked()
    ports.clock.now.return_value = answer_s
    for call in queries.ask.call_args_list:
        _, on_answer = call.args
        on_answer(Mock(answers=dict.fromkeys(call.kwargs["nodes"], "")))
    pause.ticked()
    assert ports.ledger.journal.excuse_lag.called is is_excused
