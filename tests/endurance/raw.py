"""Clients without a library, for what the packages don't offer. Each is a thread that reconnects, and may resume."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from tests.chaos.probes import request_of
from tests.endurance.calling import CANCELED, CLOSED, CRASHED
from tests.endurance.connections import CLAIMED, ENDED, Link, Way, WebSocketLink, connect
from tests.endurance.load import Load
from tests.endurance.records import OWN
from tests.support import wampclient as wamp

_WORK_S: Final = 0.1


class Leave(Exception):
    """The client closes its connection without GOODBYE."""


def log_in(link: Link, realm: str, hello: dict[str, Any], ticket: str = "any ticket") -> list[Any]:
    """Send HELLO, answer a challenge, and return WELCOME or ABORT."""
    link.send([wamp.HELLO, realm, {"roles": wamp.ROLES, **hello}])
    reply = link.receive(2 * wamp.WAIT_S)
    if reply[0] == wamp.CHALLENGE:
        link.send([wamp.AUTHENTICATE, ticket, {}])
        reply = link.receive(2 * wamp.WAIT_S)
    return reply


@contextlib.contextmanager
def visit(load: Load, name: str, node: str, token: str) -> Iterator[Link]:
    """Open and record a session for the block, and end it without GOODBYE. Raises one of `ENDED`."""
    with contextlib.closing(connect(load, node, Way())) as link:
        reply = log_in(link, load.realm, {"authmethods": ["ticket"]}, token)
        if reply[0] != wamp.WELCOME:
            raise wamp.ConnectionEndedError
        load.record(name, "up", node)
        try:
            yield link
        except ENDED as error:
            load.record(name, "down", detail=repr(error))
            raise
        load.record(name, "down", detail=OWN)


def ask(link: Link, *request: Any) -> list[Any]:
    """Send a request, and return the next message."""
    link.send(list(request))
    return link.receive(3 * wamp.WAIT_S)


def stay(link: Link, duration_s: float) -> None:
    """Keep a session for this time. Raises one of `ENDED` if the router ends it."""
    until = time.monotonic() + duration_s
    with contextlib.suppress(TimeoutError):
        while True:
            link.receive(until - time.monotonic())


class Client:
    """A client that records `resumed` with the number of lost messages, and `forgotten` if its session is lost."""

    period_s = 0.5  # between calls of `act`
    steady = True

    def __init__(self, load: Load, name: str, way: Way, *, resumable: bool = False) -> None:
        self.load, self.name, self.way, self.resumable = load, name, way, resumable
        self.sender = name  # each session is another sender, because order is promised only within one
        self.connected_at = 0.0
        self.numbers: Final = itertools.count(1)
        self._nodes: Final = itertools.cycle(load.route())
        self._requests: Final = itertools.count(1)
        self._replies: Final[dict[int, Callable[[list[Any] | None], None]]] = {}  # request -> handler of its answer
        self._answered: Final[set[int]] = set()  # requests
        self._resume: dict[str, Any] = {}
        self._received = 0  # messages since WELCOME
        self._cookie = ""
        self._due = 0.0  # time of the next `act`
        self._link: Link

    def start(self, *wants: str) -> None:
        self.load.record(self.name, "client", detail=self.steady)
        if self.resumable:
            self.load.record(self.name, "resumable")
        self._wants = wants
        for uri in wants:
            self.load.record(self.name, "wants", uri)
        self.load.thread(self.name, self._run)

    # ---- for subclasses

    def joined(self) -> None:
        """Set up a new session."""

    def act(self) -> None:
        """Send the next messages of the load."""

    def handle(self, message: list[Any]) -> None:
        """Handle an EVENT or INVOCATION."""

    def revoked(self) -> None:
        """React to the loss of a registration."""

    def poll(self) -> None:
        """Send the answers that are due."""

    def send(self, *message: Any) -> bool:
        """Send a message. Return False if the transport reports that it may not have arrived."""
        try:
            self._link.send(list(message))
        except ENDED:
            return False
        return True

    def request(self, code: int, *rest: Any, then: Callable[[list[Any] | None], None] | None = None) -> bool:
        """Send a request. `then` gets its answer, or None if none can come."""
        request = next(self._requests)
        if then is not None:
            self._replies[request] = then
        is_sent = self.send(code, request, *rest)
        if then is not None and not is_sent:
            self._replies.pop(request)(None)
        return is_sent

    def attach(self, code: int, options: dict[str, Any], uri: str, recorded_as: str = "") -> None:
        """Subscribe or register, and try again if the node refuses."""

        def answered(reply: list[Any] | None) -> None:
            if reply and reply[0] == wamp.ERROR:
                time.sleep(0.1)
                self.attach(code, options, uri, recorded_as)
            elif reply:
                self.load.record(self.name, "attached", recorded_as or uri)

        self.request(code, options, uri, then=answered)

    # ---- the session

    def _run(self) -> None:
        for node in self._nodes:
            self.load.record(self.name, "tries", node)
            with contextlib.suppress(*ENDED):
                self._link = connect(self.load, node, self.way, self._cookie)
                with contextlib.closing(self._link):
                    self._join()
                    self._serve()
            if not self.resumable:
                self._give_up_requests()
            time.sleep(0.1)

    def _give_up_requests(self) -> None:
        while self._replies:
            self._replies.pop(next(iter(self._replies)))(None)

    def _join(self) -> None:
        way, hello = self.way, {"resumable": self.resumable, **self._resume}
        if not self._resume:
            hello["authmethods"] = ["cookie", "ticket"] if way.login == "cookie" else [way.login]
            hello |= {"authid": way.role} if way.login in ("cookie", "ticket") else {}
        reply = log_in(self._link, self.load.realm, hello)
        if reply[0] != wamp.WELCOME:
            if self._resume:
                self.load.record(self.name, "forgotten", detail=reply)
                self._resume = {}
            raise wamp.ConnectionEndedError
        self._note_effects(reply[2])
        self._welcomed(reply[1], reply[2])

    def _note_effects(self, details: dict[str, Any]) -> None:
        saw, link = self.load.saw, self._link
        if isinstance(link, WebSocketLink):
            saw("compression", link.compressed)
            self._cookie = link.cookie if self.way.login == "cookie" else ""
        saw("cookies", details["authmethod"] == "cookie")
        saw("client certificates", details["authmethod"] == "tls")
        saw("hosted authenticator", details["authprovider"] == "dynamic")
        saw("resumed sessions", details.get("resumed"))
        saw("long-poll", self.way.transport == "longpoll")
        saw("workers", details["authextra"]["x_cb_worker"] != "worker001")

    def _welcomed(self, session: int, details: dict[str, Any]) -> None:
        self.connected_at = time.monotonic()
        self.load.record(self.name, "up", details["authextra"]["x_cb_node"])
        if self.resumable:
            self._resume = {"resume-session": session, "resume-token": details["resume_token"]}
        received, self._received = self._received, 0
        if details.get("resumed"):
            gap = details["x_gap"]
            if not gap["node_lost"]:
                self.load.record(self.name, "resumed", number=gap["sent"] - received + gap["dropped"])
                for uri in self._wants:
                    self.load.record(self.name, "attached", uri)
                if gap["unregistered"]:
                    self.revoked()
                return
            self.load.record(self.name, "forgotten", detail=gap)
        self._give_up_requests()
        self.sender = f"{self.name}#{next(self._requests)}"
        if self.way.listener in CLAIMED:
            self.request(wamp.CALL, {}, "wamp.session.get", [session], then=self._described)
        self.joined()

    def _described(self, reply: list[Any] | None) -> None:
        effect = "PROXY protocol" if self.way.listener == "proxied" else "x-forwarded-for"
        self.load.saw(effect, CLAIMED[self.way.listener] in repr(reply))

    def _serve(self) -> None:
        try:
            while True:
                self._step()
        except Leave:
            self.load.record(self.name, "down", detail=OWN)
        except ENDED as error:
            self.load.record(self.name, "down", detail=repr(error))

    def _step(self) -> None:
        self.poll()
        if self.load.sending and time.monotonic() >= self._due:
            self._due = time.monotonic() + self.period_s
            self.act()
        try:
            message = self._link.receive(_WORK_S)
        except TimeoutError:
            return
        self._received += 1
        if message[0] in (wamp.EVENT, wamp.INVOCATION):
            self.handle(message)
        elif message[:2] == [wamp.UNREGISTERED, 0]:
            self.revoked()
        elif (request := request_of(message)) is not None:
            if request in self._answered:
                self.load.record(self.name, "error", detail=f"got a second answer: {message}")
            self._answered.add(request)
            self._replies.pop(request, lambda _: None)(message)


class Callee(Client):
    """A callee that answers each call after a moment."""

    def serve(self, uri: str, pattern: str = "", **options: Any) -> None:
        """Start, and register `uri`, or a pattern that matches it."""
        self._working: deque[tuple[float, int, int]] = deque()  # due time, request, result
        self._uri, self._pattern, self._options = uri, pattern, options
        self.start(uri)

    def joined(self) -> None:
        self._working.clear()
        self.register()

    def register(self) -> None:
        self.attach(wamp.REGISTER, self._options, self._pattern or self._uri, self._uri)

    def handle(self, message: list[Any]) -> None:
        self.load.record(self.name, "got", self._uri, *message[4])
        self.load.saw("pattern registrations", "procedure" in message[3])
        self._working.append((time.monotonic() + _WORK_S, message[1], message[4][1]))

    def poll(self) -> None:
        while self._working and self._working[0][0] <= time.monotonic():
            _, request, number = self._working[0]
            if not self.send(wamp.YIELD, request, {}, [number]):
                return
            self._working.popleft()


class Caller(Client):
    """A caller that calls its procedures in turn, without waiting for the answers."""

    def call(self, procedures: Sequence[str]) -> None:
        self._procedures = itertools.cycle(procedures)
        self.start()

    def act(self) -> None:
        call = (next(self._procedures), self.sender, next(self.numbers))

        def answered(reply: list[Any] | None) -> None:
            if reply and reply[0] == wamp.RESULT:
                self.load.record(self.name, "done", *call, detail=reply[3][0])
                return
            error, message = (reply[4], reply[5:]) if reply else (CLOSED, "")
            may_have_run = error in (CLOSED, CANCELED, CRASHED)
            detail = {"error": error, "message": message, "may_have_run": may_have_run}
            self.load.record(self.name, "failed", *call, detail=detail)

        self.load.record(self.name, "sent", *call)
        self.request(wamp.CALL, {}, call[0], list(call[1:]), then=answered)


class Subscriber(Client):
    def subscribe(self, prefix: str) -> None:
        self._prefix = prefix
        self.start(prefix)

    def joined(self) -> None:
        self.attach(wamp.SUBSCRIBE, {"match": "prefix"}, self._prefix)

    def handle(self, message: list[Any]) -> None:
        self.load.record(self.name, "got", message[3]["topic"], *message[4][:2])
        self.load.saw("hosted authorizer", self.way.role == "authorized")
        self.load.saw("serializers", self.way.serializer != "json")


class Publisher(Client):
    """A publisher without `acknowledge`. An event is `done` if the transport has taken it."""

    burst = 1

    def publish(self, topic: str) -> None:
        self._topic = topic
        self.start()

    def act(self) -> None:
        for _ in range(self.burst):
            event = (self._topic, self.sender, next(self.numbers))
            self.load.record(self.name, "sent", *event)
            is_sent = self.request(wamp.PUBLISH, {}, self._topic, list(event[1:]))
            self.load.record(self.name, "done" if is_sent else "failed", *event, detail=None if is_sent else CLOSED)
