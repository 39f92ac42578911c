"""The client reports each oversized answer once, and blames the right message for a close."""

from __future__ import annotations

import pytest

from tests.support.wampclient import INVOCATION, REGISTER, YIELD
from tests.unit.python_client.network import Line, Network, error_of

TOO_LARGE = "wamp.error.payload_size_exceeded"


def answer(network: Network, size: int, **welcome: int) -> Line:
    network.start()
    line = network.admit(**welcome)
    registration = network.client.register("read", lambda _: "x" * (size - len('[70,1,{},[""]]')))
    line.confirm(REGISTER, 5)
    line.send(INVOCATION, 1, 5, {})
    line.take(YIELD)
    registration.unregister()
    return line


def close(line: Line) -> None:
    line.websocket.send_close(1009)
    line.flush()


def test_an_answer_at_the_limit_is_no_error(network: Network) -> None:
    answer(network, 1000, x_message_bytes_max=1000)
    assert network.errors == []


@pytest.mark.parametrize("welcome", [{}, {"x_message_bytes_max": 1000}], ids=["not announced", "announced"])
def test_an_answer_that_closes_the_connection_is_reported_once(network: Network, welcome: dict[str, int]) -> None:
    close(answer(network, 1001, **welcome))
    network.admit()
    assert network.errors.pop().uri == TOO_LARGE
    assert network.errors == []


def test_a_skipped_answer_is_not_blamed_for_a_later_close(network: Network) -> None:
    line = answer(network, 5000, x_message_bytes_max=1000)
    assert "read was too large: 5000 bytes, and the limit is 1000" in str(network.errors.pop())
    call = network.client.call("large", "x" * 2000, repeatable=True)
    close(line)
    assert network.admit().unread == []
    assert error_of(call) == (TOO_LARGE, True)
