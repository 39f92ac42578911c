"""New clients wait for a forwarder's subscriptions, but not for ever."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest
from twisted.internet.task import Clock

from wampha.base.problems import Problems
from wampha.config.components import ComponentSettings
from wampha.config.forwarders import FORWARDER, forwarded_topics
from wampha.node.forwarder_wait import WAIT_S, ForwarderWait
from wampha.system.clock import ReactorClock


@pytest.mark.parametrize(("subscribes", "waited_s"), [(True, 1), (False, WAIT_S)])
def test_clients_wait_until_all_topics_have_a_subscriber(subscribes: bool, waited_s: float) -> None:
    subscriptions: list[Any] = [{"topic": "a"}, {"topic": "b", "match": "prefix"}, {"topic": 1}, "malformed"]
    given = {"name": "hook", "class": FORWARDER, "realm": "r", "role": "web", "extra": {"subscriptions": subscriptions}}
    routes = {("r", "exact", "a"): Mock()}
    clock = Clock()
    listeners = Mock()
    problems = Problems(clock.seconds)
    ledger = Mock(tables=Mock(route=lambda *key: routes.get(key)))
    wait = ForwarderWait(listeners=listeners, ledger=ledger, problems=problems, clock=ReactorClock(clock))
    wait.start(list(forwarded_topics([ComponentSettings.model_validate(given)])))
    clock.advance(waited_s - 0.5)
    listeners.set_accepting.assert_called_with(False)
    if subscribes:
        routes["r", "prefix", "b"] = Mock()
    clock.advance(0.5)
    listeners.set_accepting.assert_called_with(True)
    assert [each.kind for each in problems.current()] == ([] if subscribes else ["forwarder_lost_events"])
    assert not clock.getDelayedCalls()
