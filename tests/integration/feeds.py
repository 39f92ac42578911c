"""Feed numbered events to the client packages, over connections that a test can break."""

from __future__ import annotations

from tests.chaos.followers import Followers
from tests.chaos.proxy import Weather
from tests.support.nodes import START_S, NodeProcess, eventually
from tests.support.proxies import BreakingLine


def switch(lines: list[BreakingLine], *, up: bool) -> None:
    for line in lines:
        line.weather = Weather(refuses=not up)
        if not up:
            line.hang_up()


def publish(node: NodeProcess, topic: str, numbers: range) -> list[int]:
    with node.session() as session:
        return [session.publish(topic, ["test", number]) for number in numbers]


def seen(followers: Followers, topic: str, last: int) -> list[list[int | str]]:
    """Wait for the event with the number `last`, and return each client's numbers and reports of missed events."""

    def read() -> list[list[int | str]]:
        feeds = [followers.records(f"{name}@{topic}") for name in followers.names]
        return [[each[3] if each[0] == "event" else each[0] for each in feed if each != ["live"]] for feed in feeds]

    eventually(lambda: all(last in feed for feed in read()), START_S, f"all have {last}", lambda: str(read()))
    return read()
