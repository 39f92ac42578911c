"""Clients that perform random operations, answer calls, and record their requests and observations.

Each client is a thread with one session at a time, on its node's host. When the session ends, it joins its next node.
A client waits for each answer, except within a *pipeline*: changes and the traffic that depends on them, in one write.
"""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from tests.chaos.nodes import HostNode
from tests.checkers import history as h
from tests.support.wampclient import (
    CALL,
    ERROR,
    EVENT,
    GOODBYE,
    INTERRUPT,
    INVOCATION,
    PUBLISH,
    REGISTER,
    RESULT,
    SUBSCRIBE,
    UNREGISTER,
    UNSUBSCRIBE,
    YIELD,
    ConnectionEndedError,
    Session,
)

TICK_S: Final = 0.02  # shortest wait for a message before the client checks for other work
IDLE_S: Final = 0.25  # longest such wait; it delays only the end of the thread
AGAIN_S: Final = 0.1  # between attempts to join
ANSWER_S: Final = 30.0  # timeout for an answer at the end of a run; a call ends within seconds after any failure
LATE_S: Final = 1.5  # time for the last messages to arrive
_REPLY: Final = {SUBSCRIBE: 33, UNSUBSCRIBE: 35, REGISTER: 65, UNREGISTER: 67, CALL: RESULT, PUBLISH: 17}
_NAMES: Final = {
    SUBSCRIBE: "subscribe",
    UNSUBSCRIBE: "unsubscribe",
    REGISTER: "register",
    UNREGISTER: "unregister",
    PUBLISH: "publish",
    CALL: "call",
}


@dataclass(frozen=True)
class Load:
    """A client's operations, their frequency and their URIs."""

    per_second: float = 20.0
    topics: Sequence[str] = tuple(f"test.topic{number}" for number in range(4))
    procedures: Sequence[str] = tuple(f"test.procedure{number}" for number in range(2))
    subscribe: float = 2  # relative weights of the operations
    unsubscribe: float = 1
    register: float = 1
    unregister: float = 1
    publish: float = 6
    call: float = 4
    pipeline: float = 4


class RandomClient(threading.Thread):
    """One client; `history` is complete when the thread has ended."""

    def __init__(self, name: str, nodes: Sequence[HostNode], seed: int, load: Load) -> None:
        """The client joins `nodes` in turn, starting with the first."""
        super().__init__(name=name, daemon=True)
        self.history: Final = h.History()
        self.failure: BaseException | None = None
        self._nodes: Final = itertools.cycle(nodes)
        self._chance: Final = random.Random(seed)
        self._load: Final = load
        self._quiet: Final = threading.Event()
        self._ending: Final = threading.Event()
        self._session: Session
        self._node: HostNode
        self._pending: dict[int, h.Operation] = {}  # request id -> operation that waits for its answer
        self._unsent: list[tuple[h.Operation, list[Any]]] = []  # operations of the next write, with their requests
        self._held: dict[str, dict[str, int]] = {}  # "subscribe" and "register" -> uri -> id
        self._numbers: dict[str, int] = {}  # of publish and call, per session
        self._due = 0.0

    def quiet(self) -> None:
        """Stop starting new operations."""
        self._quiet.set()

    def end(self) -> None:
        """Ask the thread to stop. Pending operations get an unknown outcome."""
        self._quiet.set()
        self._ending.set()

    @property
    def idle(self) -> bool:
        """Return True if no request is pending."""
        return not self._pending

    def run(self) -> None:
        """Join, work, and rejoin whenever the session ends."""
        try:
            while not self._ending.is_set():
                if self._join():
                    with self._session:
                        self._live()
                else:
                    self._ending.wait(AGAIN_S)
        except BaseException as failure:
            self.failure = failure

    # ---- session lifecycle

    def _join(self) -> bool:
        self._node = next(self._nodes)
        join = h.Operation(self.name, 0, self._node.name, "join", time.monotonic())
        try:
            self._session = self._node.session("rawsocket", self._chance.choice(("json", "msgpack", "cbor")))
        except (OSError, ConnectionEndedError):
            return False
        join.session, join.returned, join.outcome = self._session.id, time.monotonic(), h.OK
        self.history.add(join)
        self._held = {"subscribe": {}, "register": {}}
        self._numbers = {"publish": 0, "call": 0}
        self._pending, self._unsent = {}, []
        return True

    def _live(self) -> None:
        try:
            while not self._ending.is_set():
                if not self._pending and not self._quiet.is_set() and time.monotonic() >= self._due:
                    self._due = time.monotonic() + self._chance.expovariate(self._load.per_second)
                    self._begin()
                    self._send()
                if self._receive() is GOODBYE:
                    return
        except ConnectionEndedError as ended:
            self._ended(h.LOST, h.SENT_AWAY if ended.sent_away else "")
        except OSError:
            self._ended(h.LOST)
        else:
            self._ended(h.ENDED)

    def _ended(self, cause: str, reason: str = "") -> None:
        self.history.add(
            h.Ending(self.name, self._session.id, self._node.name, time.monotonic(), cause, reason),
        )
        self._pending = {}

    def _wait_s(self) -> float:
        """Return the time to wait for a message, which ends when the next operation is due."""
        if self._pending or self._quiet.is_set():
            return IDLE_S
        return min(IDLE_S, max(TICK_S, self._due - time.monotonic()))

    def _receive(self) -> int | None:
        try:
            message = self._session.connection.receive(self._wait_s())
        except TimeoutError:
            return None
        now = time.monotonic()
        if message[0] == EVENT:
            self._heard(message, now)
        elif message[0] == INVOCATION:
            self._invoked(message, now)
        elif message[0] == GOODBYE:
            self._ended(h.GOODBYE, message[2])
            return GOODBYE
        elif message[0] != INTERRUPT:  # it follows a lost link; this client has already answered the invocation
            self._answered(message, now)
        return None

    # ---- requests

    def _begin(self) -> None:
        load, subscribed, registered = self._load, self._held["subscribe"], self._held["register"]
        code = self._chance.choices(
            (SUBSCRIBE, UNSUBSCRIBE, REGISTER, UNREGISTER, PUBLISH, CALL, None),
            (load.subscribe, load.unsubscribe, load.register, load.unregister, load.publish, load.call, load.pipeline),
        )[0]
        if code is None:
            self._pipeline()
            return
        uris = {
            SUBSCRIBE: [topic for topic in load.topics if topic not in subscribed],
            UNSUBSCRIBE: list(subscribed),
            REGISTER: [procedure for procedure in load.procedures if procedure not in registered],
            UNREGISTER: list(registered),
            PUBLISH: load.topics,
            CALL: load.procedures,
        }[code]
        if uris:
            self._add(code, self._chance.choice(uris), acknowledge=self._chance.random() < 0.5)

    def _pipeline(self) -> None:
        """Change a subscription, a registration or both, and use their URIs at once. `pipelines.py` checks the order.

        Half of the URIs are the session's own, because a topic with another subscriber on this node needs no log entry.
        The changes come first, so that the answer to a later request still proves that a PUBLISH was handled.
        """
        own, load = f"test.own{self._session.id}", self._load
        kinds = self._chance.choice(((SUBSCRIBE,), (REGISTER,), (SUBSCRIBE, REGISTER)))
        uses = []
        for kind in kinds:
            shared, removal, use = (
                (load.topics, UNSUBSCRIBE, PUBLISH) if kind == SUBSCRIBE else (load.procedures, UNREGISTER, CALL)
            )
            uri = self._chance.choice((own, self._chance.choice(shared)))
            self._add(removal if uri in self._held[_NAMES[kind]] else kind, uri)
            uses.append((use, uri))
        for use, uri in uses:
            self._add(use, uri)

    def _add(self, code: int, uri: str, *, acknowledge: bool = True) -> None:
        """Add a request to the next write."""
        operation = h.Operation(self.name, self._session.id, self._node.name, _NAMES[code], 0.0, uri=uri)
        options: dict[str, bool] = {}
        request = [code, options, uri]
        if code in (UNSUBSCRIBE, UNREGISTER):
            operation.id = self._held[operation.op.removeprefix("un")].pop(uri)
            request = [code, operation.id]
        if code in (PUBLISH, CALL):
            operation.number = self._numbers[operation.op] = self._numbers[operation.op] + 1
            request.append([self._session.id, operation.number, uri])
        if code == PUBLISH:
            operation.acknowledge, operation.excludes_me = acknowledge, False
            options.update(acknowledge=acknowledge, exclude_me=False)
        self._unsent.append((operation, request))

    def _send(self) -> None:
        """Send the added requests in one write. Their operations get the same start time."""
        unsent, self._unsent, now = self._unsent, [], time.monotonic()
        for operation, _ in unsent:
            operation.invoke = now
            self.history.add(operation)
        ids = self._session.pipeline(*(request for _, request in unsent))
        for request, (operation, _) in zip(ids, unsent, strict=True):
            if operation.op == "publish" and not operation.acknowledge:
                operation.returned, operation.outcome = time.monotonic(), h.OK
            else:
                self._pending[request] = operation

    # ---- received messages

    def _answered(self, message: list[Any], now: float) -> None:
        is_error = message[0] == ERROR
        request = message[2] if is_error else message[1]
        if request not in self._pending:
            raise AssertionError(f"{self.name} did not wait for {message}")
        operation = self._pending.pop(request)
        operation.returned, operation.outcome = now, h.ERROR if is_error else h.OK
        operation.answers += operation.op == "call"
        if is_error:
            operation.error = message[4]
            return
        if operation.op in ("subscribe", "register"):
            operation.id = self._held[operation.op][operation.uri] = message[2]
        elif operation.op == "publish":
            operation.id = message[2]
        elif operation.op == "call":
            caller, number, operation.callee = message[3]
            assert (caller, number) == (operation.session, operation.number), f"{self.name}: an answer to another call"

    def _heard(self, event: list[Any], now: float) -> None:
        publisher, number, topic = event[4][:3]
        self.history.add(
            h.Event(self.name, self._session.id, self._node.name, now, event[1], event[2], publisher, number, topic)
        )

    def _invoked(self, invocation: list[Any], now: float) -> None:
        caller, number, procedure = invocation[4][:3]
        record = h.Invocation(
            self.name, self._session.id, self._node.name, now, invocation[2], invocation[1], caller, number, procedure
        )
        self.history.add(record)
        self._session.connection.send([YIELD, invocation[1], {}, [caller, number, self._session.id]])
        record.answered = time.monotonic()


class Crowd:
    """Random clients on all nodes. The context manager starts them, and lets them finish their pending operations."""

    def __init__(
        self,
        nodes: Iterable[HostNode],
        per_node: int = 2,
        *,
        seed: int = 0,
        load: Load | None = None,
        stay: bool = True,
    ) -> None:
        """After its session ends, a client rejoins its own node if `stay` is set, and otherwise the next one."""
        homes = list(nodes)
        self.clients: Final = [
            RandomClient(
                f"{home.name}{number}",
                [home] if stay else homes[place:] + homes[:place],
                seed * 1000 + place * 100 + number,
                load or Load(),
            )
            for place, home in enumerate(homes)
            for number in range(per_node)
        ]

    def __enter__(self) -> Crowd:
        for client in self.clients:
            client.start()
        return self

    def quiet(self) -> None:
        """Let no client start a new operation."""
        for client in self.clients:
            client.quiet()

    def __exit__(self, *_: object) -> None:
        self.quiet()
        deadline = time.monotonic() + ANSWER_S
        while not all(client.idle or not client.is_alive() for client in self.clients):
            if time.monotonic() >= deadline:
                break  # unanswered operations stay unknown, and the checkers judge them
            time.sleep(TICK_S)
        time.sleep(LATE_S)
        for client in self.clients:
            client.end()
        for client in self.clients:
            client.join()
        failures = [client.failure for client in self.clients if client.failure]
        if failures:
            raise failures[0]

    def record_into(self, history: h.History) -> None:
        """Add the clients' records to `history`. Call this after they have stopped."""
        for client in self.clients:
            for line in (client.history.operations, client.history.events, client.history.invocations):
                for record in line:
                    history.add(record)
            for ending in client.history.endings:
                history.add(ending)
