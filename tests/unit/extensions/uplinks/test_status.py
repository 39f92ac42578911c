"""An uplink's process reports changes to its node, and limits how often it reports losses."""

from __future__ import annotations

import asyncio

import pytest

from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.reports import Progress, Report, Trouble
from wampha.observe.status.uplinks import cluster_uplinks


class Reporting(Status):
    def __init__(self) -> None:
        self.time = 0.0
        self._sent: list[Report] = []
        super().__init__(self._sent.append, lambda: self.time)

    def take(self) -> list[Report]:
        sent = list(self._sent)
        self._sent.clear()
        return sent


def test_a_problem_is_sent_when_it_begins_and_ends() -> None:
    status = Reporting()
    for message in (None, "refused", "refused", None, None):
        status.report("down", "topics", message)
    assert status.take() == [Trouble("down", "topics", "refused"), Trouble("down", "topics", None)]


def test_progress_has_all_lines_and_backlogs_and_is_sent_only_after_a_change() -> None:
    status = Reporting()
    status.backlogs.update(one=lambda: (10, 3.0), other=lambda: (5, 7.0))
    status.on_line("topics", True)
    status.on_line("stored", False)
    status.on_ready()
    status.send_changes()
    assert status.take() == [Progress(is_ready=True, is_up=False, backlog_bytes=15, backlog_age_s=7.0)]


def test_a_repeated_loss_is_sent_later_and_never_forgotten() -> None:
    status = Reporting()
    loss = Trouble("dropped", "export a", "too slow")
    for _ in range(1000):
        status.report("dropped", "export a", "too slow")
    assert status.take() == [loss]
    status.time += 10
    status.send_changes()
    assert status.take() == [loss]
    status.report("dropped", "export a", "too slow")
    assert status.take() == []

    async def stop() -> None:
        running = asyncio.create_task(status.run())
        await asyncio.sleep(0)
        running.cancel()
        await asyncio.wait([running])

    asyncio.run(stop())
    assert status.take() == [loss]


@pytest.mark.limit("_MESSAGE_CHARACTERS_MAX")
def test_a_long_message_of_the_other_site_is_shortened() -> None:
    status = Reporting()
    status.report("refused", "topics", "x" * 100_000)
    assert status.take() == [Trouble("refused", "topics", "x" * 400)]


def test_the_cluster_shows_each_uplink_once_and_one_that_no_node_runs_as_down() -> None:
    def node(name: str, **states: str) -> dict:
        return {"name": name, "uplinks": [{"realm": "r", "name": key, "state": state} for key, state in states.items()]}

    nodes = [node("a", one="standby", two="standby"), node("b", one="up"), node("c", one="standby"), {"name": "old"}]
    found = [(each["name"], each["state"], each["node"]) for each in cluster_uplinks(nodes)]
    assert found == [("one", "up", "b"), ("two", "down", None)]
