"""A starting voter waits for direct links to the running voters (protocol rule 435)."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Final

import pytest
from twisted.internet.task import Clock

from tests.support.core import FakeClock
from tests.unit.links.harness import Network, Peer, settle
from wampha.node.direct_links import DirectLinksWait
from wampha.state.commands import Incarnation


class Start:
    """A node that has just got its lease. The voter c is down, and o is an observer."""

    def __init__(self, name: str, *, indirect: str) -> None:
        self.detours: Final = {peer: f"has a detour to {peer}" for peer in indirect}
        self.clock: Final = FakeClock()
        tables = SimpleNamespace(up=[Incarnation(each, 1) for each in "abo"])
        ledger = SimpleNamespace(status=lambda: {"voters": ("a", "b", "c")}, tables=tables)
        links = SimpleNamespace(describe_indirect=self.detours.get)
        self.wait: Final = DirectLinksWait(name=name, links=links, ledger=ledger, clock=self.clock)
        self.wait.on_serving()


def test_the_wait_ends_with_the_detour_and_never_begins_again() -> None:
    start = Start("a", indirect="b")
    start.clock.advance(10)
    assert "has a detour to b" in start.wait.reason()
    start.detours.clear()
    start.clock.advance(0.25)
    assert start.wait.reason() is None
    start.detours["b"] = "has another detour"
    start.wait.on_serving()
    start.clock.advance(1)
    assert start.wait.reason() is None


def test_a_lasting_detour_delays_the_voter_for_45_seconds() -> None:
    start = Start("a", indirect="b")
    start.clock.advance(44.5)
    assert start.wait.reason()
    start.clock.advance(1)
    assert start.wait.reason() is None


@pytest.mark.parametrize(("name", "indirect"), [("a", "aco"), ("o", "ab")])
def test_only_a_voter_waits_and_only_for_other_running_voters(name: str, indirect: str) -> None:
    assert Start(name, indirect=indirect).wait.reason() is None


def test_a_stop_ends_the_wait() -> None:
    start = Start("a", indirect="b")
    start.wait.stop()
    start.clock.advance(1)
    assert start.wait.reason() is None


def test_the_links_describe_a_missing_link_and_a_detour() -> None:
    network = Network(Clock())
    network.cuts.add(("n3", "one:1"))
    *_, last = (Peer(network, name).start() for name in ("n1", "n2", "n3"))
    assert last.links.describe_indirect("n1")
    settle(network.clock, 6)
    assert "only through n2" in last.links.describe_indirect("n1")
    assert last.links.describe_indirect("n2") is None
