"""Each POST route of the admin socket refuses the input that it would ignore."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Node
from tests.unit.observe.readings import monitor_of
from wampha.admin.actions.data_loss import DataLoss
from wampha.admin.http.actions import Action
from wampha.admin.http.server import HttpRequest

# path -> all its documented parameters, which the command line and the dashboard send too
PARAMETERS = {
    "/accept-loss": "voters",
    "/accept-loss/segments": "",
    "/drain-clients": "node",
    "/forget": "node",
    "/jobs/delete": "realm queue jobs publisher session",
    "/jobs/repeat": "realm queue jobs publisher session",
    "/kill": "session message",
    "/kill-durable": "which realm user",
    "/rebalance": "hosts",
    "/rebalance-stop": "run",
    "/stored/delete": "realm history retained match publication erase",
    "/take-back": "node",
    "/trace": "uri match user realm seconds slower_than",
}


@pytest.fixture
def routes() -> dict[str, Any]:
    return {**monitor_of(Node(), dict).socket_routes(), **DataLoss(lambda: None, None).routes()}


def test_the_table_has_each_route_that_does_more_than_read(routes: dict[str, Any]) -> None:
    assert {path for path, methods in routes.items() if list(methods) != ["GET"]} == PARAMETERS.keys()


@pytest.mark.parametrize("path", PARAMETERS)
def test_input_that_would_be_ignored_is_refused(routes: dict[str, Any], path: str) -> None:
    action = Action.of(routes[path]["POST"])
    query = dict.fromkeys(PARAMETERS[path].split(), "1")
    request = HttpRequest(query, "")
    assert action.problem(request) is None
    unknown = str(action.problem(request._replace(query={**query, "weeks": "4"})))
    assert "'weeks' is unknown" in unknown and ", ".join(query) in unknown
    assert "no body" in str(action.problem(request._replace(body=b'{"weeks": 4}')))
    assert "given twice" in str(action.problem(request._replace(repeats=True)))
