"""Only the router may call a function component, and its results are made serializable."""

from __future__ import annotations

from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest
from autobahn.wamp.exception import ApplicationError
from autobahn.wamp.types import ComponentConfig
from twisted.internet import defer

from wampha.components.functions import FunctionCallee

ROUTER = SimpleNamespace(caller_authid="wampha", caller_authrole="trusted")


def register_function(function: Any, **extra: Any) -> Any:
    """Register `function`, and return a function that calls the procedure as the router and returns the result."""
    registered = []
    session = FunctionCallee(ComponentConfig("realm1", extra), lambda config, controller: function, "com.authenticate")

    def register(endpoint: Any, procedure: str, options: Any) -> defer.Deferred[None]:
        assert (procedure, options.invoke) == ("com.authenticate", "roundrobin")
        registered.append(endpoint)
        return defer.succeed(None)

    session.register = register
    result(session.onJoin(None))
    (endpoint,) = registered
    return lambda *args, call=ROUTER: result(endpoint(*args, call=call))


def result(coroutine: Any) -> Any:
    """Return the result of a coroutine that finishes at once, or raise its exception."""
    results: list[Any] = []
    defer.ensureDeferred(coroutine).addBoth(results.append)
    if hasattr(results[0], "raiseException"):
        results[0].raiseException()
    return results[0]


def test_only_the_router_may_call() -> None:
    authenticate = register_function(lambda realm, authid, details: authid)
    assert authenticate("realm1", "joe", {}) == "joe"
    for authid, role in (("joe", "anonymous"), ("joe", "trusted"), ("wampha", "anonymous"), (None, None)):
        with pytest.raises(ApplicationError, match="Only the router"):
            authenticate("realm1", "joe", {}, call=SimpleNamespace(caller_authid=authid, caller_authrole=role))


@pytest.mark.parametrize("kind", [lambda answer: answer, defer.succeed])
def test_results_are_made_serializable(kind: Any) -> None:
    row = {"role": "user", "since": datetime(2020, 1, 2, tzinfo=UTC), "tags": {"a"}, "row": SimpleNamespace()}
    assert register_function(lambda: kind(row))() == {
        "role": "user", "since": "2020-01-02T00:00:00Z", "tags": ["a"], "row": "namespace()",
    }  # fmt: skip
    assert register_function(lambda: kind(True))() is True  # as an authorizer returns
    assert register_function(lambda: kind(None))() is None


@pytest.mark.parametrize("answer", [7, ["user"], object()])
def test_a_result_of_another_type_is_an_error(answer: Any) -> None:
    with pytest.raises(TypeError, match="must return a str, bool, dict or None"):
        register_function(lambda: answer)()
