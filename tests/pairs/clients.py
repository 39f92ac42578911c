"""The clients of the pair test. Each is a thread that reconnects, resumes its session if it can, and keeps records."""

from __future__ import annotations

import contextlib
import itertools
import json
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from http.client import HTTPConnection
from typing import Any, Final

from tests.pairs.cluster import RATE_PER_S, FeatureCluster
from tests.pairs.connections import CLAIMED, ENDED, Link, Way, WebSocketLink, connect
from tests.support import wampclient as wamp

PROCEDURES: Final = ("load.shared", "load.single", "load.pattern.x", "load.replaced", "load.each", "load.one")
UNANSWERED: Final = "no answer"
CLOSED: Final = "connection closed"
RESULT: Final = "result"
IN_FLIGHT_S: Final = 0.5  # the close of an ordinary session's connection reports the loss of messages this recent
_CHALLENGE, _AUTHENTICATE = 4, 5
_WORK_S: Final = 0.1

Token = tuple[str, int]  # a client's name, and the number of its call or event


@dataclass
class Load:
    """The state and records that all clients share."""

    cluster: FeatureCluster
    sending: bool = False
    running: bool = True
    used: set[str] = field(default_factory=set)  # features whose effect a client has seen
    homes: set[str] = field(default_factory=set)  # nodes and workers that had a resumable session
    problems: list[str] = field(default_factory=list)
    calls: dict[Token, tuple[str, str]] = field(default_factory=dict)  # -> procedure, outcome
    served: list[Token] = field(default_factory=list)
    published: set[Token] = field(default_factory=set)  # events whose publisher got no sign of a failure


class Client(threading.Thread):
    period_s = 0.1  # between calls of `act`

    def __init__(self, load: Load, name: str, way: Way, *, resumable: bool) -> None:
        super().__init__(name=name, daemon=True)
        self.load, self.way, self.resumable = load, way, resumable
        self.ready = False  # it has subscribed or registered
        self.reported_lost = 0  # messages that `x_gap` reported as lost
        self.first_node = 0
        self._numbers = itertools.count(1)
        self._requests = itertools.count(1)
        self._replies: dict[int, Callable[[list[Any]], None]] = {}
        self._resume: dict[str, Any] = {}
        self._received = 0  # messages since WELCOME
        self._cookie = ""
        self._due = 0.0  # time of the next `act`
        self._link: Link

    # ---- for subclasses

    def joined(self) -> None:
        """Set up a new session."""
        self.ready = True

    def act(self) -> None:
        """Send the next messages of the load."""

    def handle(self, message: list[Any]) -> None:
        """Handle an EVENT or INVOCATION."""

    def revoked(self) -> None:
        """React to the loss of a registration."""

    def poll(self) -> None:
        """Send the answers that are due."""

    def disconnected(self) -> None:
        """Record what the end of an ordinary session means for its pending work."""

    def send(self, *message: Any) -> bool:
        """Send a message. Return False if the transport reports that it may not have arrived."""
        try:
            self._link.send(list(message))
        except ENDED:
            return False
        return True

    def request(self, code: int, *rest: Any, then: Callable[[list[Any]], None] | None = None) -> bool:
        request = next(self._requests)
        if then is not None:
            self._replies[request] = then
        return self.send(code, request, *rest)

    def set_up(self, code: int, options: dict[str, Any], uri: str) -> None:
        """Subscribe or register, and try again if the node refuses."""

        def answered(reply: list[Any]) -> None:
            if reply[0] == wamp.ERROR:
                self.set_up(code, options, uri)
            else:
                self.ready = True

        self.request(code, options, uri, then=answered)

    # ---- the session

    def run(self) -> None:
        nodes = itertools.islice(itertools.cycle(self.load.cluster.voters), self.first_node, None)
        try:
            while self.load.running:
                with contextlib.suppress(*ENDED):
                    self._link = connect(self.load.cluster, next(nodes), self.way, self._cookie)
                    with contextlib.closing(self._link):
                        self._join()
                        self._serve()
                if not self.resumable:
                    self.disconnected()
                time.sleep(0.05)
        except Exception:
            self.load.problems.append(f"{self.name} failed: {traceback.format_exc()}")

    def _join(self) -> None:
        way, link = self.way, self._link
        hello = {"roles": wamp.ROLES, "resumable": self.resumable, **self._resume}
        if not self._resume:
            hello["authmethods"] = ["cookie", "ticket"] if way.login == "cookie" else [way.login]
            hello |= {"authid": way.role} if way.login in ("cookie", "ticket") else {}
        link.send([wamp.HELLO, self.load.cluster.setup.realm, hello])
        reply = link.receive(2 * wamp.WAIT_S)
        if reply[0] == _CHALLENGE:
            link.send([_AUTHENTICATE, "any ticket", {}])
            reply = link.receive(wamp.WAIT_S)
        if reply[0] != wamp.WELCOME:
            if self._resume:
                self.load.problems.append(f"{self.name} could not resume its session: {reply}")
                self._resume = {}
            raise wamp.ConnectionEndedError
        self._welcomed(reply[1], reply[2])

    def _welcomed(self, session: int, details: dict[str, Any]) -> None:
        used, link = self.load.used, self._link
        if isinstance(link, WebSocketLink):
            used.update(["compression"] if link.compressed else [])
            self._cookie = link.cookie if self.way.login == "cookie" else ""
        features = {
            "cookies": details["authmethod"] == "cookie",
            "client certificates": details["authmethod"] == "tls",
            "hosted authenticator": details["authprovider"] == "dynamic",
            "tenants": details["realm"].startswith("tenants."),
            "resumable sessions": details.get("resumed"),
            "long-poll": self.way.transport == "longpoll",
        }
        used.update(feature for feature, seen in features.items() if seen)
        if self.resumable:
            self._resume = {"resume-session": session, "resume-token": details["resume_token"]}
            self.load.homes.add(details["resume_token"].partition(":")[0])
        received, self._received = self._received, 0
        if details.get("resumed"):
            gap = details["x_gap"]
            self.reported_lost += gap["sent"] - received + gap["dropped"]
            if gap["unregistered"]:
                self.revoked()
            if not gap["node_lost"]:
                return
            self.load.problems.append(f"{self.name} lost the state of its session")
        if self.way.listener in CLAIMED:
            self.request(wamp.CALL, {}, "wamp.session.get", [session], then=self._described)
        self.joined()

    def _described(self, reply: list[Any]) -> None:
        if CLAIMED[self.way.listener] in repr(reply):
            self.load.used.add("PROXY protocol" if self.way.listener == "proxied" else "x-forwarded-for")

    def _serve(self) -> None:
        while self.load.running:
            self.poll()
            if self.load.sending and time.monotonic() >= self._due:
                self._due = time.monotonic() + self.period_s
                self.act()
            try:
                message = self._link.receive(0.03)
            except TimeoutError:
                continue
            self._received += 1
            if message[0] in (wamp.EVENT, wamp.INVOCATION):
                self.handle(message)
            elif message[:2] == [wamp.UNREGISTERED, 0]:
                self.revoked()
            elif message[0] in wamp.REPLIES or message[0] == wamp.ERROR:
                request = message[2] if message[0] == wamp.ERROR else message[1]
                self._replies.pop(request, lambda _: None)(message)


class Callee(Client):
    """Answers each call after a moment."""

    def __init__(self, load: Load, name: str, way: Way, uri: str, *, resumable: bool, **options: Any) -> None:
        super().__init__(load, name, way, resumable=resumable)
        self.uri, self.options = uri, options
        self.served = 0
        self._working: deque[tuple[float, int, int]] = deque()  # due time, request, result
        self._latest: dict[str, int] = {}  # caller -> number of its latest call

    def joined(self) -> None:
        self._working.clear()
        self._latest.clear()
        self.set_up(wamp.REGISTER, self.options, self.uri)

    def handle(self, message: list[Any]) -> None:
        caller, number = message[4]
        self.load.served.append((caller, number))
        self.served += 1
        if number <= self._latest.get(caller, 0):
            self.load.problems.append(f"{self.name} got call {number} of {caller} after call {self._latest[caller]}")
        self._latest[caller] = number
        self.load.used.update(["pattern registrations"] if "procedure" in message[3] else [])
        self._working.append((time.monotonic() + _WORK_S, message[1], number))

    def poll(self) -> None:
        while self._working and self._working[0][0] <= time.monotonic():
            _, request, number = self._working[0]
            if not self.send(wamp.YIELD, request, {}, [number]):
                return
            self._working.popleft()


class NewVersion(Callee):
    """Takes its procedure over from the other callee again and again."""

    period_s = 2.3
    _revoked = False

    def act(self) -> None:
        if self._revoked:
            self._revoked = False
            self.set_up(wamp.REGISTER, self.options, self.uri)

    def revoked(self) -> None:
        self._revoked = True


class Caller(Client):
    """Calls all procedures in turn, without waiting for the answers."""

    def act(self) -> None:
        number = next(self._numbers)
        token, procedure = (self.name, number), PROCEDURES[number % len(PROCEDURES)]

        def answered(reply: list[Any]) -> None:
            right = reply[0] == wamp.RESULT and reply[3] == [number]
            self.load.calls[token] = (procedure, RESULT if right else f"{reply[4]} {reply[5]}")

        if self.request(wamp.CALL, {}, procedure, list(token), then=answered):
            self.load.calls[token] = (procedure, UNANSWERED)

    def disconnected(self) -> None:
        for token, (procedure, outcome) in list(self.load.calls.items()):
            if token[0] == self.name and outcome == UNANSWERED:
                self.load.calls[token] = (procedure, CLOSED)


class Publisher(Client):
    """Publishes without `acknowledge`. A throttled one sends bursts that keep its node busy most of the time."""

    def __init__(self, load: Load, name: str, way: Way, *, resumable: bool) -> None:
        super().__init__(load, name, way, resumable=resumable)
        self._burst = 2 * RATE_PER_S if way.role == "throttled" else 1
        self.period_s = 2.5 if self._burst > 1 else 0.1
        self._recent: deque[tuple[float, Token]] = deque(maxlen=2 * self._burst + 10)

    def joined(self) -> None:
        self.ready = True
        if not self.resumable:
            self.request(wamp.CALL, {}, "wamp.session.add_testament", ["load.testament", [], {}])
        if self.way.serializer != "json":
            self.request(wamp.PUBLISH, {"retain": True}, "load.state")

    def act(self) -> None:
        for _ in range(self._burst):
            token = (self.name, next(self._numbers))
            if self.request(wamp.PUBLISH, {}, "load.kept" if token[1] % 5 == 0 else "load.event", list(token)):
                self.load.published.add(token)
                self._recent.append((time.monotonic(), token))
        if self.way.serializer == "msgpack":
            self.request(wamp.PUBLISH, {"enc_algo": "cryptobox", "enc_serializer": "json"}, "load.sealed", b"sealed")

    def disconnected(self) -> None:
        since = time.monotonic() - IN_FLIGHT_S
        self.load.published.difference_update([token for at, token in self._recent if at >= since])


class FlakyPublisher(Publisher):
    """Loses its connection right after each burst, and resumes at the next node."""

    def act(self) -> None:
        super().act()
        time.sleep(0.1)
        raise wamp.ConnectionEndedError


class Subscriber(Client):
    def __init__(self, load: Load, name: str, way: Way, *, resumable: bool) -> None:
        super().__init__(load, name, way, resumable=resumable)
        self.sessions: list[list[Token]] = []  # the events of each of its sessions

    def joined(self) -> None:
        self.sessions.append([])
        self.set_up(wamp.SUBSCRIBE, {"match": "prefix", "get_retained": True}, "load.")

    def handle(self, message: list[Any]) -> None:
        details, used = message[3], self.load.used
        if details["topic"] in ("load.event", "load.kept"):
            self.sessions[-1].append((message[4][0], message[4][1]))
        seen = {
            "retained events": details.get("retained"),
            "payload transparency": details.get("enc_algo") and message[4] == b"sealed",
            "testaments": details["topic"] == "load.testament",
            "hosted authorizer": self.way.role == "authorized",
            "serializers": self.way.serializer != "json",
        }
        used.update(feature for feature, value in seen.items() if value)


class Historian(Client):
    """Reads the event history."""

    period_s = 2.0

    def act(self) -> None:
        self.request(wamp.SUBSCRIBE, {}, "load.kept", then=self._subscribed)

    def _subscribed(self, reply: list[Any]) -> None:
        if reply[0] == wamp.SUBSCRIBED:
            self.request(wamp.CALL, {}, "wamp.subscription.get_events", [reply[2], 20], then=self._read)

    def _read(self, reply: list[Any]) -> None:
        if reply[0] == wamp.RESULT and reply[3:] and reply[3]:
            self.load.used.add("history")


class HttpClient(threading.Thread):
    """Publishes and calls through the HTTP bridge of each node in turn."""

    def __init__(self, load: Load) -> None:
        super().__init__(name="http", daemon=True)
        self.load = load

    def run(self) -> None:
        load = self.load
        for number, node in enumerate(itertools.cycle([*load.cluster, *load.cluster][:-1]), 1):
            time.sleep(0.05)
            if not load.running:
                return
            if not load.sending:
                continue
            token, procedure = (f"http-{number}", number), PROCEDURES[number % len(PROCEDURES)]
            if "id" in self._post(node.port, "/publish", {"topic": "load.event", "args": token}):
                load.published.add(token)
            answer = self._post(node.port, "/call", {"procedure": procedure, "args": token})
            right = answer.get("args") == [number]
            load.calls[token] = (procedure, RESULT if right else answer["error"])
            load.used.update(["HTTP bridge"] if right else [])

    @staticmethod
    def _post(port: int, path: str, body: dict[str, Sequence[Any]]) -> dict[str, Any]:
        try:
            with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
                connection.request("POST", path, json.dumps(body))
                response = connection.getresponse()
                return dict(json.loads(response.read())) if response.status == 200 else {"error": CLOSED}
        except ENDED:
            return {"error": CLOSED}
