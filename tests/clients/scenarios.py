"""Everyday faults that clients must survive."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.clients.crowd import Crowd
from tests.clients.deployment import Deployment
from tests.clients.outcome import Outcome
from tests.clients.services import Authenticator
from tests.clients.ways import Way

PATIENCE_S: Final = 60.0
IDLE_S: Final = 60.0
PAUSE_S: Final = 7.0
CUT_S: Final = 40.0  # longer than a node's default timeout for an unresponsive client
ABSENT_S: Final = 3.0  # the authenticator restarts this long after the node
PICTURES: Final = 200  # of 100 kB each
FILM_S: Final = 12.0  # a client needs 40 s to read all events; its queue stays below 16 MiB
LAST_S: Final = 5.0
SLOW_MAX: Final = 20  # keeps the total queued data far below `limits.clients_queue_bytes_max`
Outcomes = Mapping[str, Outcome]


def idle(crowd: Crowd, patience_s: float) -> Outcomes:
    """After an idle period, measure how long an event and a call take."""
    crowd.ticker.quiet.set()
    time.sleep(IDLE_S)
    began = time.monotonic()
    crowd.ticker.quiet.clear()
    number = crowd.wait_for_answers(patience_s)
    found = {}
    for client in crowd.clients:
        first = next((at for at in client.answered.times if at > began), None)
        found[client.way.name] = client.outcome(first - began if first and client.answered.last >= number else None)
    return found


def restart(crowd: Crowd, patience_s: float) -> Outcomes:
    """Stop the node with SIGTERM, and restart it."""

    def fault() -> None:
        (node,) = crowd.nodes
        node.stop()
        node.launch().wait_until_serving()

    return crowd.live_through(fault, patience_s)


def rolling(crowd: Crowd, patience_s: float) -> Outcomes:
    """Drain and restart the nodes one after another. New connections go to the serving nodes."""

    def fault() -> None:
        for node in crowd.nodes:
            crowd.deployment.lead_to(crowd.deployment.nodes.others(node))
            node.stop()
            node.launch().wait_until_serving()
            crowd.deployment.nodes.wait_until_whole()
            crowd.deployment.lead_to(crowd.nodes)

    return crowd.live_through(fault, patience_s)


def kill(crowd: Crowd, patience_s: float) -> Outcomes:
    """Kill the node with SIGKILL, and restart it."""

    def fault() -> None:
        (node,) = crowd.nodes
        node.kill()
        node.launch().wait_until_serving()

    return crowd.live_through(fault, patience_s)


def pause(crowd: Crowd, patience_s: float) -> Outcomes:
    """Pause the node that has all clients. The others continue without it, and new connections go to any node."""

    def fault() -> None:
        node = crowd.nodes[0]
        crowd.deployment.lead_to(crowd.nodes)
        node.pause()
        time.sleep(PAUSE_S)
        node.resume()

    return crowd.live_through(fault, patience_s)


def cut(crowd: Crowd, patience_s: float) -> Outcomes:
    """Silently drop all packets between the clients and the node for a while."""

    def fault() -> None:
        crowd.deployment.nodes.network.part(["clients"], [node.name for node in crowd.nodes])
        time.sleep(CUT_S)
        crowd.deployment.nodes.network.heal()

    return crowd.live_through(fault, patience_s)


def login(crowd: Crowd, patience_s: float) -> Outcomes:
    """Restart everything, the authenticator last."""

    def fault() -> None:
        (node,) = crowd.nodes
        node.stop()
        if crowd.authenticator is not None:
            crowd.authenticator.end()
        node.launch().wait_until_serving()
        time.sleep(ABSENT_S)
        crowd.authenticator = Authenticator(node)

    return crowd.live_through(fault, patience_s)


def slow(crowd: Crowd, patience_s: float) -> Outcomes:
    """Publish 20 MB faster than clients read. Measure how long after the last event new events get through."""
    crowd.ticker.show_film(PICTURES, FILM_S)
    began = time.monotonic()
    number = crowd.wait_for_answers(patience_s)
    # A library with one thread per event may still be processing the last ones.
    crowd.wait_until(lambda: all(len(client.read.numbers) >= PICTURES for client in crowd.clients), LAST_S)
    found = {}
    for client in crowd.clients:
        first = next((at for at, told in client.answered if told >= number), None)
        lost = PICTURES - len(client.read.numbers)
        found[client.way.name] = client.outcome(first - began if first else None, f"{lost} events lost" if lost else "")
    return found


def again(crowd: Crowd, patience_s: float) -> Outcomes:
    """Make each client send GOODBYE and rejoin."""
    before = {client: client.joined for client in crowd.clients}

    def fault() -> None:
        for client in crowd.clients:
            client.again()
        crowd.wait_until(lambda: all(client.joined > count for client, count in before.items()), patience_s)

    return crowd.live_through(fault, patience_s)


@dataclass(frozen=True)
class Scenario:
    """A column of the table."""

    run: Callable[[Crowd, float], Outcomes]
    title: str
    cluster: bool = False
    tickets: bool = False
    loses_connections: bool = True
    clients_max: int = 100  # clients per batch
    alone: bool = False  # True if the scenario stops the only node

    @property
    def name(self) -> str:
        """Return the name for the command line."""
        return self.run.__name__

    def portions(self, ways: Sequence[Way]) -> Iterator[Sequence[Way]]:
        """Yield batches of clients. Clients that delay the only node's shutdown run separately, to spare the others."""
        waited_for = [way for way in ways if self.alone and way.transport in way.library.keeps_open]
        for some in ([way for way in ways if way not in waited_for], waited_for):
            yield from (some[first : first + self.clients_max] for first in range(0, len(some), self.clients_max))


SCENARIOS: Final = (
    Scenario(idle, "60 s of silence", loses_connections=False),
    Scenario(restart, "SIGTERM and start", alone=True),
    Scenario(rolling, "rolling restart of three nodes", cluster=True),
    Scenario(kill, "`kill -9` and start"),
    Scenario(pause, "SIGSTOP for 7 s", cluster=True),
    Scenario(cut, "network cut for 40 s"),
    Scenario(login, "authenticator restarts", tickets=True, alone=True),
    Scenario(slow, "20 MB read slowly", loses_connections=False, clients_max=SLOW_MAX),
    Scenario(again, "GOODBYE and HELLO", loses_connections=False),
)


def play(
    scenarios: Sequence[Scenario], folder: Path, ways: Iterable[Way], patience_s: float = PATIENCE_S
) -> dict[str, Outcomes]:
    """Run the scenarios in order with fresh clients and nodes, and return the outcomes by scenario.

    The first scenario determines the deployment.
    """
    first = scenarios[0]
    with Deployment(folder, cluster=first.cluster) as deployment:
        if first.run is pause:
            deployment.lead_to([next(iter(deployment.nodes))])
        with Crowd(deployment, ways, tickets=first.tickets) as crowd:
            return {scenario.name: scenario.run(crowd, patience_s) for scenario in scenarios}
