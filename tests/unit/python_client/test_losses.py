"""The client stops repeating work that ends its backends."""

from __future__ import annotations

import pytest

from tests.support.wampclient import CALL, ERROR, SUBSCRIBE
from tests.unit.python_client.network import CANCELED, POSITION, Line, Network, error_of


def lose(line: Line, count: object) -> None:
    keywords = {"outcome": "unknown", "lost_callees": count}
    line.send(ERROR, CALL, line.take(CALL, "read")[1], {}, CANCELED, ["Lost."], keywords)


@pytest.mark.parametrize("counts", [[3], [1, 1, 1], [2, None, "3", None, 1]])
def test_a_repeatable_call_fails_after_three_lost_callees(network: Network, counts: list[object]) -> None:
    line = network.connect()
    call = network.client.call("read", repeatable=True)
    for count in counts:
        lose(line, count)
        network.wait(1)
    assert line.unread == []
    assert error_of(call) == (CANCELED, True)


@pytest.mark.parametrize("repeatable", [False, True])
def test_a_reload_that_ends_its_backends_pauses_for_minutes(network: Network, repeatable: bool) -> None:
    line = network.connect()
    network.client.subscribe("news", print, on_missed=lambda: network.client.call("read", repeatable=repeatable))
    line.answer(POSITION, {})
    line.confirm(SUBSCRIBE, 5)
    line = network.fail_over(line)
    line.answer(POSITION, {})
    line.confirm(SUBSCRIBE, 5)
    for pause_s in (5, 60, 300, 300):
        lose(line, 3 if repeatable else 1)
        network.wait(pause_s - 1)
        assert line.unread == []
        network.wait(1)
    line.answer("read")
    assert {each.uri for each in network.errors} == {CANCELED}
    network.errors.clear()
