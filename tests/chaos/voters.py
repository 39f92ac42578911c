"""Change the voters of real nodes from three to five and back, under load, as an operator would.

    python -m tests.chaos.voters --rounds 20

A client on each remaining node publishes stored events and makes calls, and waits for no answer. No client may lose its
session, an event or a call. The longest wait for an answer is the longest pause.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread
from typing import Any, Final

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.wampclient import CALL, EVENT, INVOCATION, PUBLISH, PUBLISHED, RESULT, YIELD

THREE: Final = ("a", "b", "c")
FIVE: Final = (*THREE, "d", "e")
TOPIC: Final = "history.voters"
_PERIOD_S: Final = 0.01  # between two publications, and two calls, of one client


class Client(Thread):
    """A session that subscribes and registers once, and then publishes and calls until it is stopped."""

    def __init__(self, node: NodeProcess, callee: str) -> None:
        super().__init__(name=node.name, daemon=True)
        self.session: Final = node.session()
        self.session.subscribe(TOPIC)
        self.session.register(f"echo.{node.name}")
        self.sending, self.ended = Event(), Event()
        self.published = 0
        self.events: Final[dict[str, list[int]]] = {}  # publisher -> the numbers that arrived
        self.pending: Final[dict[int, float]] = {}  # request -> when it was sent
        self.faults: Final[list[Any]] = []
        self.longest_s = 0.0
        self._callee: Final = callee

    def run(self) -> None:
        due = time.monotonic()
        try:
            while not self.ended.is_set():
                if time.monotonic() >= due:
                    due = time.monotonic() + _PERIOD_S
                    self._send()
                with suppress(TimeoutError):
                    self._handle(self.session.connection.receive(max(0.001, due - time.monotonic())))
        except Exception as error:
            self.faults.append(error)

    def _send(self) -> None:
        if self.sending.is_set():
            self._request(PUBLISH, {"acknowledge": True, "exclude_me": False}, TOPIC, [self.name, self.published])
            self._request(CALL, {}, f"echo.{self._callee}", [])
            self.published += 1

    def _request(self, kind: int, *fields: Any) -> None:
        self.session.requests += 1
        self.pending[self.session.requests] = time.monotonic()
        self.session.connection.send([kind, self.session.requests, *fields])

    def _handle(self, message: list[Any]) -> None:
        if message[0] == EVENT:
            self.events.setdefault(message[4][0], []).append(message[4][1])
        elif message[0] == INVOCATION:
            self.session.connection.send([YIELD, message[1], {}])
        elif message[0] in (PUBLISHED, RESULT):
            self.longest_s = max(self.longest_s, time.monotonic() - self.pending.pop(message[1]))
        else:
            self.faults.append(message)


@contextmanager
def under_load(nodes: Sequence[NodeProcess]) -> Iterator[list[Client]]:
    """Run a client on each node during the block. Then check that each got every answer, and every event in order."""
    clients = [Client(node, nodes[place - 1].name) for place, node in enumerate(nodes)]

    def is_over() -> bool:
        received = (len(client.events.get(each.name, ())) >= each.published for client in clients for each in clients)
        return any(client.faults for client in clients) or (all(received) and not any(c.pending for c in clients))

    for client in clients:
        client.sending.set()
        client.start()
    try:
        yield clients
        for client in clients:
            client.sending.clear()
        eventually(is_over, START_S, "all answers and events")
    finally:
        for client in clients:
            client.ended.set()
            client.join()
            client.session.close()
    assert [client.faults for client in clients] == [[]] * len(clients)
    assert all(client.events == {each.name: list(range(each.published)) for each in clients} for client in clients)


class Operator:
    """Edits the files of a cluster's nodes, and reloads, starts and stops the nodes. Each has a `node.data_dir`."""

    def __init__(self, cluster: Cluster, **section: Any) -> None:
        """`section` has further keys for `cluster`."""
        self.cluster: Final = cluster
        self._section: Final = section
        for node in cluster:
            self._equip(node)

    def add(self, name: str) -> NodeProcess:
        """Return the node with this name, and create its configuration if it is new."""
        if name not in self.cluster.nodes:
            self._equip(self.cluster.observer(name))
        return self.cluster[name]

    def _equip(self, node: NodeProcess) -> None:
        node.settings["node"]["data_dir"] = str(node.log_path.with_suffix(".data"))
        node.settings["cluster"].update(self._section)
        node.expect_log("cannot be reached|refuses this node")

    def configure(self, name: str, voters: Sequence[str]) -> str:
        """Write the list into a node's file. If the node runs, reload it, and return what it logged."""
        for voter in voters:
            self.add(voter)
        node, ports = self.add(name), self.cluster.peer_ports
        node.settings["cluster"]["voters"] = [{"name": each, "address": f"127.0.0.1:{ports[each]}"} for each in voters]
        node.log_path.with_suffix(".yaml").write_text(json.dumps(node.settings))
        if not node.running():
            return ""
        seen = node.log_path.stat().st_size
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: "reloaded the configuration" in node.log(seen), START_S, f"a reload of {name}", node.log)
        return node.log(seen)

    def begin(self, voters: Sequence[str]) -> None:
        """Reload all running nodes with the list, and start the new voters."""
        for name in dict.fromkeys([*self.cluster.nodes, *voters]):
            self.configure(name, voters)
        for name in voters:
            if not self.cluster[name].running():
                self.cluster[name].launch()

    def wait(self, voters: Sequence[str]) -> None:
        """Wait until all running nodes are ready under these voters, and report no unfinished change."""

        def is_done(status: dict[str, Any]) -> bool:
            changing = any(problem["kind"] == "voters_changing" for problem in status["problems"])
            return status["ready"] and set(status["voters"]) == set(voters) and not changing

        for node in self.running():
            eventually(
                lambda node=node: is_done(node.status()), START_S, f"{node.name} has {voters}", node.log, poll_s=0.2
            )

    def change(self, voters: Sequence[str]) -> None:
        """Follow the manual: reload, start the new voters, wait, and stop the removed voters."""
        self.begin(voters)
        self.wait(voters)
        for node in self.running():
            if node.name not in voters:
                node.stop()

    def running(self) -> list[NodeProcess]:
        return [node for node in self.cluster if node.running()]


def there_and_back(operator: Operator, rounds: int) -> tuple[int, float]:
    """Go from three voters to five and back, `rounds` times. Return the number of events, and the longest pause."""
    with under_load([operator.cluster[name] for name in THREE]) as clients:
        for _ in range(rounds):
            operator.change(FIVE)
            operator.change(THREE)
    return sum(client.published for client in clients), max(client.longest_s for client in clients)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    rounds = parser.parse_args().rounds
    with tempfile.TemporaryDirectory() as folder:
        operator = Operator(Cluster(Path(folder)))
        try:
            operator.cluster.start()
            events, pause_s = there_and_back(operator, rounds)
        finally:
            operator.cluster.tear_down()
        operator.cluster.check_logs()
    print(f"{rounds} rounds: no session ended, and all {events} stored events and calls arrived")
    print(f"longest wait for an answer: {pause_s:.3f} s")


if __name__ == "__main__":
    main()
