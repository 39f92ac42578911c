"""Restart all nodes in turn under load, with reconnecting clients, and measure losses and downtime.

    python -m tests.integration.rolling_restart --rounds 3 --clients 60

This prints one line per restart and a summary. Each node gets SIGTERM and starts again. The next node follows once the
status says `ready`. The test uses `restart_all`.

Each client subscribes to a shared topic, publishes numbers, and registers a procedure that another client calls. When
its session ends, it reconnects to the next address.

    python -m tests.integration.rolling_restart --rounds 2 --earlier ../wampha-0.1

This starts with the code of another checkout. The first round upgrades each node, and the second rolls it back.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests.support.nodes import Cluster, NodeProcess, eventually
from tests.support.wampclient import (
    CALL,
    ERROR,
    EVENT,
    GOODBYE,
    INVOCATION,
    PUBLISH,
    PUBLISHED,
    RESULT,
    YIELD,
    AnsweredError,
    ConnectionEndedError,
    Session,
)

TOPIC: Final = "test.shared"
LOOK_S: Final = 0.01  # shortest wait for a message, and the pause between attempts to connect
STOP_LOOK_S: Final = 0.05  # a client notices within this time that it must stop
READY_S: Final = 30.0
LONG_S: Final = 1.0  # a failed attempt that took longer than this counts as a stall
SETTLE_S: Final = 1.0  # load before the first restart and after the last
SHUTDOWN: Final = "wamp.close.system_shutdown"
GOING: Final = (
    "wamp.error.canceled",
    "wamp.error.no_such_procedure",
    "wamp.error.unavailable",
)  # errors while a callee fails over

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


class Client:
    """A client that fails over to another node when its session ends."""

    def __init__(self, number: int, nodes: list[NodeProcess], clients: int, period_s: float) -> None:
        self.lives: Final[list[Life]] = []
        self.gaps_s: Final[list[float]] = []  # time from the end of a session until the next one is fully set up
        self.failed_s: Final[list[float]] = []  # duration of each failed connection attempt
        self.problems: Final[list[str]] = []
        self._number: Final = number
        self._clients: Final = clients
        self._period_s: Final = period_s
        self._addresses: Final = itertools.cycle(nodes[number % len(nodes) :] + nodes[: number % len(nodes)])
        self._stopping: Final = threading.Event()
        self._leaving: Final = threading.Event()
        self._thread: Final = threading.Thread(target=self._run)
        self._ids: Final = itertools.count(1_000_000)  # distinct from the request ids of `Session`

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """End the current session and stop."""
        self._stopping.set()

    def leave(self) -> None:
        """End the current session and start another."""
        self._leaving.set()

    def join(self) -> None:
        """Wait for the thread to end."""
        self._thread.join(30)
        if self._thread.is_alive():
            self.problems.append("it hangs")

    def _run(self) -> None:
        try:
            lost = time.monotonic()
            while not self._stopping.is_set():
                node = next(self._addresses)
                began = time.monotonic()
                try:
                    session = node.session("rawsocket", "msgpack")
                except (OSError, ConnectionEndedError):
                    self.failed_s.append(time.monotonic() - began)
                    time.sleep(LOOK_S)
                    continue
                with session:
                    self._live(session, node, lost)
                lost = time.monotonic()
        except Exception as failure:
            self.problems.append(f"it failed: {failure!r}")

    def _live(self, session: Session, node: NodeProcess, lost: float) -> None:
        life = Life(self._number, len(self.lives), node.name)
        self.lives.append(life)
        try:
            self._settle(session)
            life.began = time.monotonic()
            self.gaps_s.append(life.began - lost)
            for message in self._messages(session, life):
                self._handle(session, life, message)
        except AnsweredError as error:
            life.problems.append(f"refused: {error.uri}")
        except ConnectionEndedError as ended:
            life.goodbye = SHUTDOWN if ended.sent_away else ""
        except OSError:
            pass
        if not life.began and session.inbox and session.inbox[-1][0] == GOODBYE:
            life.goodbye = session.inbox[-1][2]
        life.ended = time.monotonic()

    def _settle(self, session: Session) -> None:
        session.subscribe(TOPIC)
        session.register(f"test.procedure{self._number}")

    def _messages(self, session: Session, life: Life) -> Iterator[list[Any]]:
        """Yield incoming messages until the session ends, and send requests in between."""
        self._calls: dict[int, float] = {}
        self._publications: dict[int, int] = {}
        due, count = time.monotonic(), 0
        while not self._stopping.is_set() and not self._leaving.is_set():
            if time.monotonic() >= due:
                due += self._period_s
                count += 1
                self._send(session, life, count)
            wait_s = min(max(due - time.monotonic(), LOOK_S), STOP_LOOK_S)
            try:
                message = session.inbox.popleft() if session.inbox else session.connection.receive(wait_s)
            except TimeoutError:
                continue
            if message[0] == GOODBYE:  # only nodes of an older release send it
                life.goodbye = message[2]
                return
            yield message
        life.at_the_end = True
        self._leaving.clear()

    def _send(self, session: Session, life: Life, count: int) -> None:
        publication, call = next(self._ids), next(self._ids)
        self._publications[publication] = count
        self._calls[call] = time.monotonic()
        callee = (self._number + 1) % self._clients
        payload = [self._number, life.ordinal, count]
        session.connection.send_many(
            [
                [PUBLISH, publication, {"acknowledge": True, "exclude_me": False}, TOPIC, payload],
                [CALL, call, {}, f"test.procedure{callee}", payload],
            ]
        )

    def _handle(self, session: Session, life: Life, message: list[Any]) -> None:
        code = message[0]
        if code == EVENT:
            life.heard.append(tuple(message[4]))  # type: ignore[arg-type]
        elif code == PUBLISHED:
            life.acknowledged.append((time.monotonic(), self._publications.pop(message[1])))
        elif code == INVOCATION:
            session.connection.send([YIELD, message[1], {}, message[4]])
        elif code == RESULT:
            self._answered(life, message[1], "result")
        elif code == ERROR and message[1] == CALL:
            self._answered(life, message[2], message[4])
        elif code == ERROR:
            life.problems.append(f"refused: {message}")

    def _answered(self, life: Life, call: int, answer: str) -> None:
        if self._calls.pop(call, None) is None:
            life.problems.append(f"call {call} ended twice")
        elif answer not in ("result", *GOING):
            life.problems.append(f"a call ended with {answer}")
        life.answers[answer] += 1


@dataclass
class Stop:
    """The record of one node restart."""

    node: str
    told: float
    stopped: float = 0.0
    ready: float = 0.0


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
        found = [f"client {number}: {each}" for number, client in enumerate(self.clients) for each in client.problems]
        for life in self.lives:
            who = f"client {life.client}, session {life.ordinal} at {life.node}"
            found += [f"{who}: {problem}" for problem in life.problems]
            found += [f"{who}: {problem}" for problem in self._interrupted(life)]
            found += [f"{who}: {problem}" for problem in out_of_order(life)]
            found += [f"{who}: {problem}" for problem in self._missed(life)]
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

    def report(self) -> Iterator[str]:
        """Yield the lines of a readable report."""
        gaps = sorted(gap for client in self.clients for gap in client.gaps_s[1:]) or [0.0]
        failed = [seconds for client in self.clients for seconds in client.failed_s]
        answers: Counter[str] = Counter()
        for life in self.lives:
            answers += life.answers
        yield f"sessions: {len(self.lives)}; events heard: {sum(len(life.heard) for life in self.lives)}"
        yield f"acknowledged publications: {sum(len(life.acknowledged) for life in self.lives)}"
        yield "calls ended with: " + ", ".join(f"{name} {count}" for name, count in answers.most_common())
        yield f"from the end to REGISTERED elsewhere: median {statistics.median(gaps):.3f} s, worst {gaps[-1]:.3f} s"
        yield f"attempts that failed: {len(failed)}, worst after {max(failed, default=0.0):.3f} s"
        long = sum(seconds > LONG_S for seconds in failed)
        yield f"attempts that failed after more than {LONG_S:g} s: {long}"


def out_of_order(life: Life) -> Iterator[str]:
    """Report duplicates, gaps and reordering in each publisher session's numbers (P3, P4, P5)."""
    last: dict[tuple[int, int], int] = {}
    for client, ordinal, count in life.heard:
        before = last.get((client, ordinal))
        if before is not None and count != before + 1:
            yield f"event {count} of client {client} came after {before}"
        last[client, ordinal] = count


@contextmanager
def _running(clients: list[Client]) -> Iterator[None]:
    for client in clients:
        client.start()
    try:
        yield
    finally:
        for client in clients:
            client.stop()
        for client in clients:
            client.join()


def restart_all(
    cluster: Cluster,
    *,
    clients: int,
    rounds: int = 1,
    period_s: float = 0.1,
    earlier: Path | None = None,
    told: Any = None,
) -> Outcome:
    """Restart every node of a running cluster `rounds` times under load. Call `told(stop)` after each restart.

    `earlier` is a directory with the code that the nodes run now. Every second round rolls them back to it.
    """
    crowd = [Client(number, list(cluster), clients, period_s) for number in range(clients)]
    stops: list[Stop] = []
    with _running(crowd):
        time.sleep(SETTLE_S)
        for number in range(rounds):
            use_code(cluster, earlier if number % 2 else None)
            for node in cluster:
                stops.append(restart(node))
                if told:
                    told(stops[-1])
        time.sleep(SETTLE_S)
    return Outcome(crowd, stops)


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
    stop.ready = time.monotonic()
    return stop


def _tell(stop: Stop) -> None:
    print(f"{stop.node}: stopped after {stop.stopped - stop.told:.2f} s, ready {stop.ready - stop.stopped:.2f} s later")


def main() -> int:
    """Measure and print. Return 1 if anything was lost."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3, help="how many times each node is restarted")
    parser.add_argument("--clients", type=int, default=60)
    parser.add_argument("--period", type=float, default=1.0, help="seconds between two publications of a client")
    parser.add_argument("--earlier", type=Path, help="a checkout of earlier code, which the nodes begin with")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder))
        if options.earlier:
            use_code(cluster, options.earlier)
            for node in cluster:
                realms = node.settings["realms"]
                node.settings["realms"] = [{key: realm[key] for key in ("name", "roles")} for realm in realms]
        try:
            outcome = restart_all(
                cluster.start(),
                clients=options.clients,
                rounds=options.rounds,
                period_s=options.period,
                earlier=options.earlier,
                told=_tell,
            )
        finally:
            cluster.end()
        cluster.check_logs()
    print(*outcome.report(), sep="\n")
    problems = outcome.problems()
    for problem in problems[:20]:
        print(f"WRONG: {problem}")
    print(f"{len(problems)} problems")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
