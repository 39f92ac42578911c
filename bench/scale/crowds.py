"""Measure how long a node is blocked when very many sessions change at once.

The node is real, but its sockets are objects in memory. Each client has a topic of its own, and 500 more clients have
200 each. A reload revokes subscriptions, and then all sessions end: by a kill, by a drain, and by a stop that has too
little time.

With --realms, the node instead has that many open realms of one template, each with a subscriber and a stored event. It
leads a second node. For each change of the file, the second node reloads first, and then the measured one.

The figures are CPU times of event-loop iterations. The exit status is 1 if one exceeds 100 ms. Garbage collections are
shown apart, because no scheduler can divide them.
"""

from __future__ import annotations

import gc
import json
import signal
import struct
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from copy import deepcopy
from functools import partial
from itertools import count
from typing import Any, Final

from twisted.internet.address import UNIXAddress
from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from bench.rig import embedded
from bench.rig.command import SHORT, Report, new_parser
from bench.rig.embedded import GOAL_MS, reactor, run_and_exit
from bench.rig.errors import BenchError
from bench.rig.process import Server
from bench.rig.routers import Wampha
from wampha.node.node import Node

SESSIONS_PER_LARGE: Final = 200  # for each of so many clients, there is one more with many topics
LARGE_TOPICS: Final = 200
READS: Final = 8  # per iteration, as with real sockets
CLOSES: Final = 100  # per iteration; they cost little input
SETTLE_S: Final = 1.5  # after a reload, for the declaration and the next periodic checks
ROLES: Final = {"roles": {role: {} for role in ("publisher", "subscriber", "caller")}}

inputs: Final[deque[Callable[[], None]]] = deque()
closes: Final[deque[Callable[[], None]]] = deque()
numbers: Final = count(1)


class Client:
    """A RawSocket client, and the node's transport for it. It closes once the node has ended its session."""

    __slots__ = ("is_open", "producer", "protocol")
    disconnecting = False

    def __init__(self, node: Node, messages: Iterable[Any]) -> None:
        self.is_open = True
        self.protocol: Any = node.client_listeners.configured[0]._factory.buildProtocol(None)
        self.protocol.makeConnection(self)
        bodies = [json.dumps(message).encode() for message in messages]
        self.protocol.dataReceived(b"\x7f\xf1\0\0")
        if not self.is_open:
            raise BenchError("The node has refused a client.")
        self.protocol.dataReceived(b"".join(struct.pack(">I", len(body)) + body for body in bodies))

    def write(self, data: bytes) -> None:
        if b"[6,{" in data:
            self.close()

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            closes.append(self._report_loss)

    def _report_loss(self) -> None:
        protocol, self.protocol, self.producer = self.protocol, None, None
        protocol.connectionLost(Failure(ConnectionDone()))

    def _address(self) -> UNIXAddress:
        return UNIXAddress(None)

    def _ignore(self, *_: object) -> None:
        pass

    loseConnection = loseWriteConnection = abortConnection = close  # noqa: N815 - Twisted's names
    getPeer = getHost = _address  # noqa: N815 - likewise
    registerProducer = unregisterProducer = pauseProducing = resumeProducing = getHandle = _ignore  # noqa: N815 - likewise


class Loop:
    """Runs the event loop, and times each iteration."""

    def __init__(self, report: Report) -> None:
        self._report: Final = report
        self._collection_s = self._collected_s = self._collection_began = 0.0
        gc.callbacks.append(self._on_collection)

    def _on_collection(self, phase: str, _: object) -> None:
        if phase == "start":
            self._collection_began = time.thread_time()
        else:
            took_s = time.thread_time() - self._collection_began
            self._collected_s += took_s
            self._collection_s = max(self._collection_s, took_s)

    def run(self, phase: str, until: Callable[[], object], *, counts: bool = True) -> None:
        """Run until all input is handled and `until` returns a true value. Print the longest iterations."""
        iterations_ms, self._collection_s = [], 0.0
        while inputs or closes or not until() or not iterations_ms:
            began = time.thread_time() - self._collected_s
            for queue, most in ((inputs, READS), (closes, CLOSES)):
                for _ in range(min(most, len(queue))):
                    queue.popleft()()
            reactor.runUntilCurrent()
            reactor.doIteration(0 if inputs or closes else 0.001)
            iterations_ms.append((time.thread_time() - self._collected_s - began) * 1000)
        longest = " ".join(f"{each:5.0f}" for each in sorted(iterations_ms, reverse=True)[:3])
        print(f"{phase:38} longest, ms: {longest}   collection: {self._collection_s * 1000:4.0f}", flush=True)
        if counts:
            self._report.add(f"{phase}, ms", [max(iterations_ms)], goal=GOAL_MS)


def configure() -> tuple[Server, dict[str, Any]]:
    """Return the node, and a permission that forbids its `uri`."""
    kill, forbidden = {"uri": "wamp.session.kill_all", "allow": {"call": True}}, {"uri": "nothing", "allow": {}}
    server = Wampha().node(resumable_sessions={})
    server.settings["realms"][0]["roles"][0]["permissions"] += [kill, forbidden]
    server.configure(node={"drain": {"spread_s": 0, "answer_s": 0, "deadline_s": 5}})
    server.configure(limits={"connections_max": 10**6, "realm_topics_max": 10**6, "ping_interval_s": 3600})
    return server, forbidden


def ignore_descriptors(node: Node) -> None:
    """Let the node admit any number of clients, because these sockets need no file descriptors."""
    descriptors: Any = node.client_listeners.descriptors
    descriptors.has_place = lambda: True
    descriptors.admits = lambda _: True


def routes(node: Node) -> int:
    return sum(each.size for each in node.ledger.tables.routes.values())


def fill(loop: Loop, node: Node, sessions: int) -> None:
    """Connect all clients."""

    def connect(prefix: str, topics: int) -> None:
        subscriptions = ([32, each + 1, {}, f"{prefix}.{next(numbers)}"] for each in range(topics))
        Client(node, [[1, "realm1", {**ROLES, "resumable": False}], *subscriptions])

    large = sessions // SESSIONS_PER_LARGE
    inputs.extend([partial(connect, "large", LARGE_TOPICS)] * large + [partial(connect, "small", 1)] * sessions)
    loop.run("join", lambda: routes(node) >= large * LARGE_TOPICS + sessions, counts=False)


def measure(sessions: int, report: Report) -> None:
    server, forbidden = configure()
    loop, node = Loop(report), embedded.start(server)
    ignore_descriptors(node)
    loop.run("start", node.ledger.serving, counts=False)

    def is_done() -> bool:
        return not (node.work._lanes or node.router.sessions() or routes(node))

    fill(loop, node, sessions)
    forbidden["uri"] = "large.*"
    server.write()
    results: list[Any] = []
    inputs.append(lambda: node.reload().addCallback(results.append) and None)
    loop.run("a reload revokes subscriptions", lambda: results and not node.work._lanes)
    assert results[0].done, results[0].problems
    forbidden["uri"] = "nothing"
    server.write()
    node.reload().addCallback(results.append)
    loop.run("a reload allows them", lambda: len(results) > 1 and not node.work._lanes)

    for phase, end in (
        (
            "`kill_all`",
            lambda: Client(node, [[1, "realm1", ROLES], [48, 1, {}, "wamp.session.kill_all"], [6, {}, "a.b"]]),
        ),
        ("`wampha drain`", partial(node.set_drained, True)),
    ):
        inputs.append(end)
        loop.run(phase, is_done)
        node.set_drained(False)
        fill(loop, node, sessions)
    stopped: list[Any] = []
    inputs.append(lambda: node.stop().addBoth(stopped.append) and None)
    loop.run("a stop without time to drain", lambda: stopped and not node.router.sessions())


def template_editions(role: dict[str, Any]) -> dict[str, list[dict[str, Any]]]:
    """Return successive values of `realm_templates`, by the name of the change."""
    history = {"uri": "orders.*", "limit": 100, "ordered": True, "age_s": 3600}
    first = {"name": "tenant.*", "roles": [role], "history": [history], "presence": [{"uri": "orders.*"}]}
    limited = {**first, "history": [{**history, "limit": 50}]}
    restricted: dict[str, Any] = deepcopy(limited)
    restricted["roles"][0]["permissions"].append({"uri": "news", "allow": {}})
    return {
        "unchanged file": [first],
        "changed limit": [limited],
        "changed role": [restricted],
        "added template": [restricted, {**first, "name": "trial.*"}],
    }


def measure_realms(realms: int, report: Report, stack: ExitStack) -> None:
    own, other = Wampha().cluster(2)
    editions = template_editions(own.settings["realms"][0]["roles"][0])
    for server in (own, other):
        server.configure(limits={"connections_max": 10**6, "dynamic_realms_max": realms, "ping_interval_s": 3600})
        server.configure(cluster={"election_timeout_s": 2})  # opening the realms keeps both nodes busy
        server.settings["realm_templates"] = editions["unchanged file"]
    stack.callback(other.kill)
    other.launch()
    loop = Loop(report)
    node = embedded.start(own)
    ignore_descriptors(node)
    loop.run("start", lambda: len(node.ledger.tables.kept.ordering.declared) > 1, counts=False)
    hello = {"roles": {"publisher": {}, "subscriber": {"features": {"subscription_revocation": True}}}}
    requests = [[16, 1, {}, "orders.new"], [32, 2, {}, "orders.new"], [32, 3, {}, "news"]]
    inputs.extend(partial(Client, node, [[1, f"tenant.t{each}", hello], *requests]) for each in range(realms))
    loop.run("join", settled(node, lambda: routes(node) >= 2 * realms), counts=False)
    for session in node.router.open_sessions():  # as after `wampha.history.resume`, which the client packages call
        session.resumed_in = frozenset({("prefix", "orders.")})

    def reload_both(change: str) -> None:
        line = "reloaded the configuration"
        before = other.log().count(line)
        other.signal(signal.SIGHUP)
        loop.run(f"{change}, another node reloads", settled(node, lambda: other.log().count(line) > before))
        results: list[Any] = []
        node.reload().addCallback(results.append)
        loop.run(f"{change}, this node reloads", settled(node, lambda: results))
        assert results[0].done, results[0].problems

    for change, templates in editions.items():
        for server in (own, other):
            server.settings["realm_templates"] = templates
            server.write()
        reload_both(change)
    assert node.router.sessions() == realms, "the reloads have ended sessions"


def settled(node: Node, has_happened: Callable[[], object]) -> Callable[[], bool]:
    """Return a condition that holds once `SETTLE_S` have passed since an event, and the node has no jobs."""
    end_s: float | None = None

    def is_settled() -> bool:
        nonlocal end_s
        if end_s is None and has_happened():
            end_s = time.monotonic() + SETTLE_S
        return end_s is not None and time.monotonic() > end_s and not node.work._lanes

    return is_settled


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--sessions", type=int, default=100_000)
    parser.add_argument("--realms", type=int, help="measure reloads with this many realms instead")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    if options.realms:
        with ExitStack() as stack:
            measure_realms(options.realms, report, stack)
    else:
        measure(options.sessions, report)
    return report.status(short=options.short)


if __name__ == "__main__":
    run_and_exit(run)
