"""Seeds in which each reader must get exactly the events that its realm, role and name allow."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.simulation.marks import RECORDED
from tests.simulation.nodes.run import FoundViolationsError, Setting, run
from wampha.routing.pubsub import subscription
from wampha.routing.pubsub.broker import Broker
from wampha.routing.pubsub.subscription import Subscription
from wampha.routing.sessions.receiver_filter import ReceiverFilter
from wampha.transport.output.delivery import Delivery

pytestmark = pytest.mark.slow

# The functions that select receivers, or rely on an earlier selection. Add each new fast path.
PATHS = {
    Broker: ("_deliver", "_deliver_to_all", "_targets", "send_queued", "publish_here"),
    Subscription: ("receiving", "candidates", "_indexed", "narrow"),
    ReceiverFilter: ("select", "objection"),
    Delivery: ("deliver_all",),
}


def test_a_cluster_keeps_users_apart_on_each_fast_path(monkeypatch: pytest.MonkeyPatch) -> None:
    unused = set()

    def watched(function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **kwargs: Any) -> Any:
            unused.discard(function)
            return function(*args, **kwargs)

        unused.add(function)
        return call

    for owner, names in PATHS.items():
        for name in names:
            monkeypatch.setattr(owner, name, watched(getattr(owner, name)))
    world = run(1, Setting(bystanders=True))
    assert not unused
    assert all(world.counts.values()), world.counts


def test_a_standalone_node_keeps_users_apart() -> None:
    run(1, Setting(bystanders=True, voters=1))


@pytest.mark.release
@RECORDED
def test_an_unfiltered_pattern_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subscription, "_permitted", lambda sessions, _: tuple(sessions))
    with pytest.raises(FoundViolationsError, match="got events that are not for it"):
        run(1, Setting(bystanders=True, voters=1))
