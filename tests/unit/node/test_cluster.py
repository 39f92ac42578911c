"""Events from the links and the ledger reach the right part of the node."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from wampha.links.streams import Gap
from wampha.node.cluster import LedgerEventDispatcher, LinkMessageDispatcher
from wampha.state.commands import Incarnation

OTHER = Incarnation("b", 7)


class Recorder:
    """Records every method call."""

    def __init__(self, calls: list[tuple[Any, ...]]) -> None:
        self._calls = calls

    def __getattr__(self, name: str) -> Any:
        return lambda *args, **kwargs: self._calls.append((name, *args, *kwargs.values()))


class Parts:
    def __init__(self) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.router = self.delivery = self.ledger = Recorder(self.calls)
        self.router.gaps = Recorder(self.calls)
        self.cluster = SimpleNamespace(raft=None)


@pytest.mark.parametrize("noticed_first", ["a", "b"])
def test_the_sender_announces_a_gap_everywhere_and_the_receiver_locally(noticed_first: str) -> None:
    parts = Parts()
    LinkMessageDispatcher(noticed_first, cast(Any, parts)).on_gap(Gap("a", "b", 3))
    everywhere = noticed_first == "a"
    details = {"frames": 3, "noticed_by": noticed_first}
    assert parts.calls[0] == ("announce", "wampha.link.on_gap", ["a", "b"], details, everywhere)
    assert parts.calls[1:] == ([] if everywhere else [("report",)]), "only the receiver's extensions are notified"


def test_link_events_reach_the_router_and_delivery() -> None:
    parts = Parts()
    link_message_dispatcher = LinkMessageDispatcher("a", cast(Any, parts))
    message = cast(Any, object())
    link_message_dispatcher.on_data(OTHER, message)
    link_message_dispatcher.on_chunk_end(True)
    link_message_dispatcher.on_relieved(OTHER)
    link_message_dispatcher.on_peer_lost(OTHER)
    assert parts.calls == [("relayed", OTHER, message), ("flush",), ("unblock", OTHER), ("node_lost", OTHER)]


def test_a_standalone_node_expects_no_link_events() -> None:
    with pytest.raises(AssertionError):
        LinkMessageDispatcher("a", cast(Any, Parts())).on_down("b", False)


def test_the_links_tick_even_if_the_router_fails() -> None:
    class Failing:
        def ticked(self) -> None:
            raise RuntimeError("a bug in the router")

    parts = Parts()
    parts.router = cast(Any, Failing())
    parts.delivery = cast(Any, SimpleNamespace(write_batcher=SimpleNamespace(had_input=True)))
    ledger_event_dispatcher = LedgerEventDispatcher("a", cast(Any, parts), cast(Any, Recorder(parts.calls)))
    with pytest.raises(RuntimeError):
        ledger_event_dispatcher.ticked()
    assert parts.calls == [("on_ledger_tick",)]
