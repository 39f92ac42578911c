"""A node's status: the table digest, row counts and process usage."""

from __future__ import annotations

import json
import resource
from typing import Any

import pytest
from twisted.internet.task import Clock

from wampha.base.metrics import Counters
from wampha.observe.status.status import StatusReport, process_usage, table_sizes, to_json_line
from wampha.state.commands import AddRoute, Command, Incarnation, Leave, RemoveRoute, Up
from wampha.state.machine import Machine
from wampha.system.clock import ReactorClock

OWNER = Incarnation("node1", 1)
TOPIC = ("realm1", "exact", "a.topic")
CAME_UP = Up(OWNER, (), "host:1", "1.0")


class Replica:
    """A state machine with a `StatusReport`."""

    def __init__(self, *commands: Command) -> None:
        self.machine = Machine(Counters())
        self.clock = Clock()
        self.applied = 0
        self.status_report = StatusReport(node=self, ledger=self, clock=ReactorClock(self.clock))
        self.results: list[dict[str, Any]] = []
        self.apply(*commands)

    def status(self) -> dict[str, Any]:
        return {"applied": self.applied}

    def apply(self, *commands: Command) -> None:
        for command in commands:
            self.applied += 1
            self.machine.execute(self.applied, command)

    def ask(self) -> None:
        self.status_report.ask(self.results.append)

    def answer(self) -> Any:
        self.ask()
        while not self.results:
            self.clock.advance(0)
        return self.results.pop()


def many(count: int, first: int = 1) -> list[Command]:
    return [AddRoute(OWNER, number, "realm1", "exact", f"topic.{number}") for number in range(first, first + count)]


def test_only_equal_tables_have_equal_digests() -> None:
    log = (CAME_UP, AddRoute(OWNER, 1, *TOPIC))
    assert Replica(*log).answer() == Replica(*log).answer()
    assert Replica(*log).answer()["digest"] != Replica(*log[:1]).answer()["digest"]


@pytest.mark.slow
@pytest.mark.limit("_PIECES_MAX")
def test_large_tables_are_hashed_in_batches_as_they_were_at_the_start() -> None:
    rows = many(10_000)
    expected = Replica(CAME_UP, *rows).answer()
    replica = Replica(CAME_UP, *rows)
    replica.ask()
    replica.apply(*many(3, first=10_001), RemoveRoute(OWNER, 10_004, "realm1", "exact", "topic.9999"), Leave(OWNER))
    assert replica.results == [], "the result comes in a later iteration"
    replica.clock.advance(0)
    assert replica.results == [expected]
    assert not replica.clock.getDelayedCalls()


@pytest.mark.slow
def test_a_concurrent_request_gets_a_later_digest() -> None:
    replica = Replica(CAME_UP, *many(10_000))
    first = Replica(CAME_UP, *many(10_000)).answer()
    replica.ask()
    replica.apply(*many(1, first=10_001))
    replica.ask()
    replica.ask()
    for _ in range(20):
        replica.clock.advance(0)
    assert replica.results[0] == first
    assert replica.results[1] == replica.results[2] == Replica(CAME_UP, *many(10_001)).answer()


def test_a_digest_does_not_disturb_a_snapshot_in_progress() -> None:
    replica = Replica(CAME_UP, *many(1000))
    encoder = replica.machine.begin_snapshot()
    pieces = [encoder.piece()]
    replica.answer()
    assert [*pieces, *iter(encoder.piece, None)] == replica.machine.snapshot()


def test_rows_are_counted() -> None:
    replica = Replica(CAME_UP, AddRoute(OWNER, 1, *TOPIC))
    assert table_sizes(replica.machine.tables) == {"routes": 1, "registrations": 0}
    replica.apply(RemoveRoute(OWNER, 2, *TOPIC))
    assert table_sizes(replica.machine.tables) == {"routes": 0, "registrations": 0}


def test_process_usage_is_empty_if_no_descriptor_is_left() -> None:
    assert process_usage()["resident_bytes"] > 0
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, before[1]))
    try:
        assert process_usage() == {}
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


def test_the_status_is_one_line_of_json() -> None:
    status = {**process_usage(), "sentence": "two\nlines"}
    assert "\n" not in to_json_line(status)
    assert json.loads(to_json_line(status)) == status
