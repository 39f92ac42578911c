"""What links bring goes to the part of the node that it is for."""

from __future__ import annotations

from typing import Any, cast

import pytest

from wampha.cluster.streams import Gap
from wampha.node.cluster import LedgerEventDispatcher, LinkMessageDispatcher
from wampha.state.commands import Owner

OTHER = Owner("b", 7)


class Recorder:
    """A part that notes what it is told."""

    def __init__(self, told: list[tuple[Any, ...]]) -> None:
        self._told = told

    def __getattr__(self, name: str) -> Any:
        return lambda *args, **kwargs: self._told.append((name, *args, *kwargs.values()))


class Parts:
    def __init__(self) -> None:
        self.told: list[tuple[Any, ...]] = []
        self.router = self.delivery = self.ledger = Recorder(self.told)


@pytest.mark.parametrize("noticed_first", ["a", "b"])
def test_a_gap_is_told_everywhere_by_the_sender_and_by_the_receiver_to_its_own(noticed_first: str) -> None:
    parts = Parts()
    LinkMessageDispatcher(noticed_first, cast(Any, parts)).on_gap(Gap("a", "b", 3))
    everywhere = noticed_first == "a"
    details = {"frames": 3, "noticed_by": noticed_first}
    assert parts.told == [("announce", "wampha.link.on_gap", ["a", "b"], details, everywhere)]


def test_messages_and_losses_go_to_the_router_and_what_they_cause_to_the_ways_out() -> None:
    parts = Parts()
    link_message_dispatcher = LinkMessageDispatcher("a", cast(Any, parts))
    message = cast(Any, object())
    link_message_dispatcher.on_data(OTHER, message)
    link_message_dispatcher.on_chunk_end()
    link_message_dispatcher.on_relieved(OTHER)
    link_message_dispatcher.on_owner_lost(OTHER)
    assert parts.told == [("relayed", OTHER, message), ("flush",), ("unblock", OTHER), ("node_lost", OTHER)]


def test_a_node_alone_has_no_mail() -> None:
    with pytest.raises(AssertionError):
        LinkMessageDispatcher("a", cast(Any, Parts())).on_down("b", False)


def test_what_the_ledger_has_to_send_leaves_although_the_router_fails() -> None:
    class Failing:
        def ticked(self) -> None:
            raise RuntimeError("a bug in the router")

    parts = Parts()
    ledger_event_dispatcher = LedgerEventDispatcher(
        name="a",
        serving=cast(Any, parts),
        router=lambda: cast(Any, Failing()),
        links=cast(Any, Recorder(parts.told)),
        tables=lambda: cast(Any, parts),
    )
    with pytest.raises(RuntimeError):
        ledger_event_dispatcher.ticked()
    assert parts.told == [("on_ledger_tick",)]
