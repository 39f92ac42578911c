"""The admin socket's `/accept-loss` passes the voters' names on, and reports each refusal."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from wampha.admin.actions.data_loss import DataLoss
from wampha.admin.http.server import HttpRequest


def answer(ledger: Mock | None, **query: str) -> tuple[int, str]:
    responses = []
    DataLoss(lambda: ledger, Mock()).routes()["/accept-loss"]["POST"](HttpRequest(query, ""), responses.append)
    (response,) = responses
    return response.status, response.body.decode()


@pytest.mark.parametrize(
    ("query", "voters", "said"),
    [({"voters": "d,e"}, ["d", "e"], "without the data of d, e"), ({}, [], "is cleared")],
)
def test_an_accepted_loss_is_confirmed(query: dict[str, str], voters: list[str], said: str) -> None:
    ledger = Mock()
    status, text = answer(ledger, **query)
    ledger.accept_loss.assert_called_once_with(voters)
    assert status == 200 and said in text


def test_an_empty_name_is_refused_and_clears_no_report() -> None:
    ledger = Mock(accept_loss=Mock(side_effect=ValueError("name exactly those voters")))
    assert answer(ledger, voters="") == (409, "Nothing was changed: name exactly those voters.\n")
    ledger.accept_loss.assert_called_once_with([""])


def test_a_standalone_node_refuses() -> None:
    assert answer(None, voters="c") == (409, "Nothing was changed: this node is in no cluster.\n")
