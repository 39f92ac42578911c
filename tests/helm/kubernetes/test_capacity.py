"""The guide's steps to add and remove an observer, while clients of the Service keep working."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import AsyncExitStack
from typing import Final

import pytest

from tests.helm.charts import CHART
from tests.helm.kubernetes.release import FULL, MANUAL, VOTERS, WAIT_S, Release, realm
from tests.support.nodes import eventually
from wampha_client.asyncio import Client

pytestmark = pytest.mark.long("make test-kubernetes")

OBSERVER: Final = f"{FULL}-observer-0"
CLIENTS: Final = 120


def sessions(release: Release) -> dict[str, int]:
    return {node["name"]: node["sessions"] for node in release.status()["nodes"]}


def nearly_empty(release: Release) -> list[str]:
    return [note["node"] for note in release.status()["notes"] if note["kind"] == "node_nearly_empty"]


def scale(release: Release, observers: int) -> None:
    (line,) = (each for each in MANUAL.splitlines() if f"--set observers.replicas={observers} " in each)
    words = shlex.split(line.removeprefix("$ helm"))
    release.output("helm", *(CHART if word == "helm/wampha" else word for word in words))


def add_and_remove_an_observer(release: Release, host: str) -> None:
    voters = release.uids()
    scale(release, 1)
    assert nearly_empty(release) == [OBSERVER]
    release.report(f"the observer has joined: {sessions(release)}")
    print(release.documented("wampha rebalance", HOST=host).decode())
    counts = sessions(release)
    release.report(f"after the command: {counts}")
    assert counts == dict.fromkeys([*VOTERS, OBSERVER], pytest.approx(CLIENTS / len(counts), rel=0.15))
    assert not nearly_empty(release) and not release.errors()
    scale(release, 0)
    release.until(lambda: OBSERVER not in release.pods(), "the observer has stopped")
    release.settle("the status has no problem")
    assert release.uids() == voters and not release.errors()


async def subscribe(client: Client) -> list[int]:
    """Return the list to which the client appends each event's number."""
    numbers: list[int] = []
    await client.subscribe("news", lambda event: numbers.append(event.args[0])).ready()
    return numbers


async def publish_through_the_steps(release: Release, host: str) -> None:
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Client([f"ws://{host}/ws"], realm="realm1")) for _ in range(CLIENTS)]
        received = [await subscribe(client) for client in clients]
        ids = [(await client.ready()).id for client in clients]
        steps = asyncio.create_task(asyncio.to_thread(add_and_remove_an_observer, release, host))
        count = 0
        while not steps.done():
            await clients[0].publish("news", count)
            count += 1
            await asyncio.sleep(0.25)
        await steps
        assert [(await client.ready()).id for client in clients] == ids
        await asyncio.to_thread(eventually, lambda: all(count - 1 in each for each in received), WAIT_S, "the last one")
        assert received == [list(range(count))] * CLIENTS
    release.report(f"{CLIENTS} clients kept their sessions, and got all {count} plain events")


def test_the_steps_fill_a_new_observer_and_remove_it(release: Release) -> None:
    release.apply({"config": {"realms": [realm("*")]}})
    release.settle("installed")
    address, port = release.addresses()[0]
    asyncio.run(publish_through_the_steps(release, f"{address}:{port}"))
