"""The time that a stopping node gives to its components' calls."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from twisted.internet.task import Clock

from wampha.config.node import Drain
from wampha.extensions.components.extension import ComponentsExtension


@pytest.mark.parametrize("deadline_s", [25, 60])
def test_components_are_not_stopped_while_the_router_may_still_give_them_calls(
    deadline_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = Mock(reactor=Clock())
    components = Mock()
    extension = ComponentsExtension(host)
    monkeypatch.setattr(extension, "_create", lambda: components)
    extension.prepare(Mock(components=[], node=Mock(drain=Drain(deadline_s=deadline_s))))()
    extension.on_serving()

    extension.drain()
    calls_s = host.router.session_manager.drain_components.call_args.kwargs["calls_s"]
    host.reactor.advance(calls_s - 0.1)
    components.end_components.assert_not_called()
    host.reactor.advance(deadline_s - calls_s)
    components.end_components.assert_called_once()


def test_the_guard_gets_the_shorter_grace_of_a_cluster_that_a_reload_creates(monkeypatch: pytest.MonkeyPatch) -> None:
    components = Mock(clustered=False, grace_s=2.5)
    extension = ComponentsExtension(Mock())
    monkeypatch.setattr(extension, "_create", lambda: components)
    extension.prepare(Mock(cluster=None))()
    extension.on_serving()
    extension.prepare(Mock(cluster=Mock(election_timeout_s=0.5, dead_after_s=2)))()
    extension.on_clustered()
    assert components.grace_s == 1
