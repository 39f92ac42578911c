"""A test cluster with an ordered history."""

from __future__ import annotations

from typing import Any

import msgspec

from tests.support.core import ALL, Cluster, Peer
from tests.support.default_rules import rules_with
from wampha.messages.model import Error, Published, Result
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Permissions
from wampha.state.commands import ExtendedHistorySpec, HistorySpec

RESUME, POSITION = "wampha.history.resume", "wampha.history.position"
DOCS = ExtendedHistorySpec("prefix", "doc.", 100, 10**6, ordered=True)
PLAIN = HistorySpec("prefix", "log.", 100, 10**6)


def docs(**changes: Any) -> ExtendedHistorySpec:
    return msgspec.structs.replace(DOCS, **changes)


class Place:
    """A publisher on node a, and a subscriber on node b."""

    def __init__(self, *specs: HistorySpec, **options: Any) -> None:
        self.cluster = Cluster("a", "b", histories=specs or (DOCS, PLAIN), **options)
        self.run()
        self.publisher, self.client = self.cluster["a"].join(), self.cluster["b"].join()

    def run(self, ticks: int = 2, seconds: float = 0.05) -> None:
        for _ in range(ticks):
            for node in self.cluster.nodes.values():
                node.tick(seconds)
            self.cluster.settle()

    def configure(self, name: str, *specs: HistorySpec) -> None:
        self.cluster[name].router.reconfigure([rules_with("realm1", {"user": Permissions([ALL])}, histories=specs)])
        self.run()

    def publish(self, value: Any, topic: str = "doc.1", peer: Peer | None = None, **options: Any) -> Any:
        """Return the publication id, or the ERROR."""
        peer = peer or self.publisher
        peer.publish(topic, Payload.of([value]), acknowledge=True, **options)
        self.cluster.settle()
        (answer,) = (each for each in peer.take() if isinstance(each, Published | Error))
        return answer.publication if isinstance(answer, Published) else answer

    def subscribed(self, topic: str = "doc.1", **options: Any) -> int:
        self.client.subscribe(topic, **options)
        self.cluster.settle()
        subscription: int = self.client.take()[-1].subscription
        return subscription

    def ask(self, procedure: str, *args: Any, **kwargs: Any) -> Any:
        """Return the result's only argument, or the ERROR."""
        self.client.ask(procedure, *args, **kwargs)
        return self.answer()

    def answer(self) -> Any:
        self.cluster.settle()
        for _ in range(5):
            for each in self.client.take():
                if isinstance(each, Result | Error):
                    return each.payload.args()[0] if isinstance(each, Result) else each
            self.run(1)
        return None

    def resume(self, subscription: int, start: dict[str, Any]) -> Any:
        """Return the values of the events after the position in `start`, or "missed"."""
        page = self.ask(RESUME, subscription, start["position"], start["epoch"])
        assert not page["more"]
        assert not (page["missed"] and page["events"])
        return "missed" if page["missed"] else [event["args"][0] for event in page["events"]]
