"""Restart nodes in turn beside reconnecting clients, and check that they lose nothing.

Each client subscribes to a shared topic, publishes numbers, and registers a procedure that another client calls. When
its session ends, it reconnects to the next address.
"""

from __future__ import annotations

import itertools
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests.chaos.probes import Probe, together
from tests.support import wampclient as wamp
from tests.support.nodes import Cluster, NodeProcess, eventually

TOPIC: Final = "test.shared"
LOOK_S: Final = 0.01  # shortest wait for a message, and the pause between attempts to connect
STOP_LOOK_S: Final = 0.05  # a client notices within this time that it must stop
READY_S: Final = 30.0
LONG_S: Final = 1.0  # a failed attempt that took longer than this counts as a stall
SETTLE_S: Final = 1.0  # load before the first restart and after the last
SHUTDOWN: Final = "wamp.close.system_shutdown"
# The errors of a call while its callee fails over.
GOING: Final = ("wamp.error.canceled", "wamp.error.no_such_procedure", "wamp.error.unavailable")

Number = tuple[int, int, int]  # client, session number, publication number within the session


@dataclass
class Life:
    """A client's record of one of its sessions."""

    client: int
    ordinal: int
    node: str
    began: float = 0.0  # time of SUBSCRIBED
    ended: float = 0.0
    goodbye: str = ""  # SHUTDOWN if the node drained it; empty if the connection just ended
    at_the_end: bool = False  # ended by the client
    heard: list[Number] = field(default_factory=list)
    acknowledged: list[tuple[float, int]] = field(default_factory=list)  # time of PUBLISHED, and publication number
    answers: Counter[str] = field(default_factory=Counter)  # outcomes of calls
    problems: list[str] = field(default_factory=list)


class Client(Probe):
    """A client that fails over to another node when its session ends."""

    def __init__(self, number: int, nodes: list[NodeProcess], clients: int, period_s: float) -> None:
        self.lives: Final[list[Life]] = []
        self.failed_s: Final[list[float]] = []  # duration of each failed connection attempt
        self._number, self._period_s = number, period_s
        self._callee: Final = f"test.procedure{(number + 1) % clients}"
        self._nodes: Final = itertools.islice(itertools.cycle(nodes), number, None)
        super().__init__()

    def _run(self) -> None:
        while not self._stopping.is_set():
            node, began = next(self._nodes), time.monotonic()
            try:
                session = node.session("rawsocket", "msgpack")
            except (OSError, wamp.ConnectionEndedError):
                self.failed_s.append(time.monotonic() - began)
                time.sleep(LOOK_S)
                continue
            self.lives.append(life := Life(self._number, len(self.lives), node.name))
            with session, suppress(OSError):
                try:
                    self._live(session, life)
                except wamp.AnsweredError as error:
                    life.problems.append(f"refused: {error.uri}")
                except wamp.ConnectionEndedError as ended:
                    life.goodbye = SHUTDOWN if ended.sent_away else ""
            life.ended = time.monotonic()

    def _live(self, session: wamp.Session, life: Life) -> None:
        """Send requests and handle messages until the session ends."""
        session.subscribe(TOPIC)
        session.register(f"test.procedure{self._number}")
        life.began = due = time.monotonic()
        counts, pending = itertools.count(1), dict[int, int]()  # request -> publication number
        while not self._stopping.is_set():
            if time.monotonic() >= due:
                due += self._period_s
                payload = [self._number, life.ordinal, count := next(counts)]
                publish = [wamp.PUBLISH, {"acknowledge": True, "exclude_me": False}, TOPIC, payload]
                pending |= dict.fromkeys(session.pipeline(publish, [wamp.CALL, {}, self._callee, payload]), count)
            wait_s = min(max(due - time.monotonic(), LOOK_S), STOP_LOOK_S)
            with suppress(TimeoutError):
                message = session.inbox.popleft() if session.inbox else session.connection.receive(wait_s)
                self._handle(session, life, message, pending)
        life.at_the_end = True

    def _handle(self, session: wamp.Session, life: Life, message: list[Any], pending: dict[int, int]) -> None:
        match message:
            case [wamp.EVENT, _, _, _, [client, ordinal, count]]:
                life.heard.append((client, ordinal, count))
            case [wamp.PUBLISHED, request, _]:
                life.acknowledged.append((time.monotonic(), pending.pop(request)))
            case [wamp.INVOCATION, request, _, _, args]:
                session.connection.send([wamp.YIELD, request, {}, args])
            case [wamp.RESULT, request, *_] if pending.pop(request, None):
                life.answers["result"] += 1
            case [wamp.ERROR, wamp.CALL, request, _, error, *_] if error in GOING and pending.pop(request, None):
                life.answers[error] += 1
            case [wamp.GOODBYE, _, reason]:  # only nodes of an older release send it
                raise wamp.ConnectionEndedError(sent_away=reason == SHUTDOWN)
            case _:
                life.problems.append(f"a refusal or a second answer: {message}")


@dataclass
class Stop:
    """The record of one node restart."""

    node: str
    told: float
    stopped: float = 0.0


@dataclass
class Outcome:
    """The results of all restarts."""

    clients: list[Client]
    stops: list[Stop]

    @property
    def lives(self) -> list[Life]:
        """Return the sessions of all clients."""
        return [life for client in self.clients for life in client.lives]

    def problems(self) -> list[str]:
        """List everything that was lost, duplicated, refused, or interrupted by a node other than the client's own."""
        found = []
        for life in self.lives:
            who = f"client {life.client}, session {life.ordinal} at {life.node}"
            problems = (*life.problems, *self._interrupted(life), *out_of_order(life), *self._missed(life))
            found += [f"{who}: {problem}" for problem in problems]
        waits = [seconds for client in self.clients for seconds in client.failed_s if seconds > LONG_S]
        return found + [f"an attempt failed after {seconds:.2f} s" for seconds in waits]

    def _interrupted(self, life: Life) -> Iterator[str]:
        if life.at_the_end:
            return
        if life.goodbye != SHUTDOWN:
            yield f"it was not sent away, but cut off ({life.goodbye!r})"
        if not any(stop.node == life.node and stop.told <= life.ended <= stop.stopped + LONG_S for stop in self.stops):
            yield "it was interrupted although its node was not stopped"

    def _missed(self, life: Life) -> Iterator[str]:
        """Report acknowledged publications that this session missed, except near its start and end."""
        heard = set(life.heard)
        for other in self.lives:
            owed = {
                (other.client, other.ordinal, count)
                for acknowledged, count in other.acknowledged
                if life.began and life.began + 0.2 < acknowledged < life.ended - LONG_S
            }
            if owed - heard:
                yield f"it missed {len(owed - heard)} of {len(owed)} events of client {other.client}"


def out_of_order(life: Life) -> Iterator[str]:
    """Report duplicates, gaps and reordering in each publisher session's numbers (P3, P4, P5)."""
    last: dict[tuple[int, int], int] = {}
    for client, ordinal, count in life.heard:
        before = last.get((client, ordinal))
        if before is not None and count != before + 1:
            yield f"event {count} of client {client} came after {before}"
        last[client, ordinal] = count


@contextmanager
def running(nodes: list[NodeProcess], clients: int, period_s: float) -> Iterator[Outcome]:
    """Run clients during the block, which adds its stops to the outcome."""
    crowd = [Client(number, nodes, clients, period_s) for number in range(clients)]
    with together(*crowd):
        time.sleep(SETTLE_S)
        yield Outcome(crowd, [])
        time.sleep(SETTLE_S)


def restart_all(cluster: Cluster, *, clients: int) -> Outcome:
    """Restart every node of a running cluster under load, with the installed package."""
    use_code(cluster, None)
    with running(list(cluster), clients, 0.1) as outcome:
        outcome.stops += map(restart, cluster)
    return outcome


def use_code(cluster: Iterable[NodeProcess], folder: Path | None) -> None:
    """Make the nodes run the package in `folder` from their next start on. None selects the installed package."""
    for node in cluster:
        node.environment.pop("PYTHONPATH", None)
        if folder is not None:
            node.environment["PYTHONPATH"] = str(folder.resolve())


def restart(node: NodeProcess) -> Stop:
    """Send SIGTERM, start the node again and wait until it is ready."""
    stop = Stop(node.name, time.monotonic())
    node.stop()
    stop.stopped = time.monotonic()
    node.launch()
    eventually(
        lambda: "accepts" in node.log().rpartition("initialized")[2] or None, READY_S, "clients let in", node.log
    )
    eventually(lambda: node.status()["ready"], READY_S, f"{node.name} is ready", node.log)
    return stop
