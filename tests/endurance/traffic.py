"""Sessions that stay on their nodes, and send numbers to each other. `streams.py` checks what arrives.

The check knows only what an application can see: answers, the ends of sessions, and `wampha.link.on_gap`. It needs no
list of faults. So tests without the driver can use this traffic too, on any nodes.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import json
import math
import socket
import time
from collections import defaultdict, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from tests.chaos.nodes import CLIENT_PORT
from tests.chaos.probes import LATE_S, Probe
from tests.endurance.records import Message, Record, Run
from tests.endurance.streams import PUBLISHER_DIED, RECONNECTING, UNACKNOWLEDGED, Stream
from tests.endurance.verdict import Excuse, Verdict
from tests.support import mqtt
from tests.support import wampclient as wamp
from tests.support.nodes import START_S, NodeProcess, eventually
from wampha.names.uri import common_prefix

PATIENCE_S: Final = 60.0  # longer than any pause that a test causes
ENDED: Final = (wamp.ConnectionEndedError, EOFError, OSError)
GAP: Final = Excuse("G3c")
_ON_GAP: Final = "wampha.link.on_gap"
_DEATH_S: Final = 35.0  # the longest time from an event until a fault that lost it ends a session


@dataclass(frozen=True)
class Flow:
    """The messages of one session on each node. Events go to all receivers, calls and MQTT to the previous node."""

    name: str
    period_s: float
    topics: Sequence[str] = ()  # used in turn; receivers subscribe to their common prefix
    options: Mapping[str, Any] = field(default_factory=dict)  # of each PUBLISH
    retained: Collection[str] = ()  # topics
    paddings: Sequence[int] = (0,)  # bytes; used in turn
    burst: int = 1  # messages in each period
    waits: bool = False  # a burst waits for the answers to the last one
    calls: bool = False
    qos: int = 0  # if set, the messages are MQTT's
    rejoins: bool = False  # an ended session gets a successor, and an announced gap excuses a loss


class Traffic:
    """A context manager that runs the flows. After its block, it waits for the last messages and sets `verdict`."""

    def __init__(
        self,
        nodes: Sequence[NodeProcess],
        *flows: Flow,
        senders: Collection[NodeProcess] | None = None,
        receivers: Collection[NodeProcess] | None = None,
        stopping: Collection[NodeProcess] = (),
        dying: Collection[NodeProcess] = (),
    ) -> None:
        """Sessions may end only on the nodes `stopping` and `dying`. The latter may lose their last events too."""
        self.senders: Final = nodes if senders is None else senders
        self.receivers: Final = nodes if receivers is None else receivers
        self.is_sending = True
        self.verdict = Verdict()
        self._nodes, self._flows = nodes, flows
        self._ending: Final = {node.name for node in (*stopping, *dying)}
        self._dying: Final = {node.name for node in dying}
        self._run: Final = Run()
        self._unread: Final[deque[Record]] = deque()

    def __enter__(self) -> Traffic:
        with contextlib.ExitStack() as stack:
            members = [
                (_Device if flow.qos else _Member)(self, flow, node, self._nodes[place - 1].name)
                for flow in self._flows
                for place, node in enumerate(self._nodes)
            ]
            for member in members:
                stack.enter_context(member)
            senders = [member.name for member in members if member.node in self.senders]
            eventually(lambda: all(map(self.acknowledged, senders)), START_S, "a message of each flow", poll_s=0.05)
            self._members = stack.pop_all()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        with self._members:
            self.is_sending, quiet_since = False, time.monotonic()
            while kind is None and time.monotonic() < quiet_since + LATE_S:
                time.sleep(0.1)
                if self._unread or not self.verdict.violations:
                    self.verdict, quiet_since = self.check(), time.monotonic()
                if not self.verdict.violations:
                    break

    def record(self, *fields: Any, detail: Any = None) -> None:
        """Add a record as `records.py` describes it. Any thread may call this."""
        self._unread.append(Record(time.monotonic(), *fields)._replace(detail=detail))

    @property
    def run(self) -> Run:
        """The records so far."""
        while self._unread:
            self._run.add(self._unread.popleft())
        return self._run

    @property
    def violations(self) -> list[str]:
        return [f"{each.kind}: {each.text}" for each in self.verdict.violations]

    def acknowledged(self, sender: str = "") -> list[Message]:
        """Return the acknowledged messages of one session, or of all."""
        return [each for each in self.run.messages("") if each.done and sender in ("", each.sender)]

    def delays_s(self, prefix: str = "") -> list[float]:
        """Return the time until each arrival below this prefix. A call arrives with its result."""
        pairs = ((each, self._run.message(each)) for each in self.run.all("got") if each.uri.startswith(prefix))
        return [each.at - sent.sent for each, sent in pairs if sent and each.detail != wamp.INVOCATION]

    def longest_pause_s(self) -> float:
        """Return the longest time between two arrivals from one sender at one receiver."""
        times: dict[tuple[str, str, str], list[float]] = defaultdict(list)
        for each in self.run.all("got"):
            times[each.who, each.uri, each.sender].append(each.at)
        return max((two - one for each in times.values() for one, two in itertools.pairwise(each)), default=math.inf)

    def ends(self) -> dict[str, Any]:
        """Return the sessions that the router has ended, each with the reason."""
        return {who: each.reason for who, (each,) in self.run.connections.items() if each.end < math.inf}

    def check(self) -> Verdict:
        """Judge the records so far."""
        verdict, ends, run = Verdict(), self.ends(), self._run
        for who, reason in ends.items():
            if (connection := run.connections[who][0]).node not in self._ending:
                verdict.broken(connection.end, "disconnected", f"{who}: {reason}")
        for uri in {each.uri for each in run.messages("")}:
            _SessionStream(run, verdict, uri, self._dying).check()
        return verdict


class _SessionStream(Stream):
    """A stream whose clients have one connection each. Its end excuses only the last messages."""

    def __init__(self, run: Run, verdict: Verdict, prefix: str, dying: Collection[str]) -> None:
        super().__init__(run, verdict, prefix)
        self._dying: Final = dying

    def failed(self, message: Message) -> Excuse | None:
        (sender,) = self.run.connections[message.who]
        return UNACKNOWLEDGED if sender.end < math.inf and (sender.node in self._dying or not message.failed) else None

    def lost(self, message: Message, receiver: str) -> Excuse | None:
        (source,), (target,) = (self.run.connections[who] for who in (message.who, receiver))
        later = (
            each.at
            for each in self.run.since("got", receiver, message.sent)
            if (each.uri, each.sender) == (message.uri, message.sender) and each.number > message.number
        )
        overtaken, gaps = next(later, math.inf), self.run.since("gap", receiver, message.sent)
        if any(gap.at <= overtaken and gap.detail == [source.node, target.node] for gap in gaps):
            return GAP
        if overtaken < math.inf:
            return None
        if target.end < message.sent + _DEATH_S:
            return RECONNECTING
        return PUBLISHER_DIED if source.node in self._dying and source.end < message.sent + _DEATH_S else None

    def _check_receiver(self, receiver: str, messages: list[Message]) -> None:
        """A message without an answer is due too, if a later one has arrived."""
        joined = self.run.connections[receiver][0].begin
        gets_own = any(each.detail for each in self.run.all("wants", receiver) if each.uri == self.prefix)
        newest = {each.sender: each.number for each in self.run.all("got", receiver) if each.uri == self.prefix}
        due = [
            replace(each, answered=each.sent) if each.number < newest.get(each.sender, 0) else each
            for each in messages
            if each.sent >= joined and (gets_own or each.who != receiver)
        ]
        super()._check_receiver(receiver, due)


class _Member(Probe):
    """A WAMP session. A call counts as a message to the callee, and its result as one to the caller."""

    def __init__(self, traffic: Traffic, flow: Flow, node: NodeProcess, previous: str) -> None:
        self.node: Final = node
        self._traffic, self._flow, self._previous = traffic, flow, previous
        self._events: Final = f"{flow.name}:"
        self._procedure, self._callee = (f"test.{flow.name}.{name}.echo" for name in (node.name, previous))
        self._join()
        super().__init__()

    def _join(self) -> None:
        flow, record = self._flow, self._traffic.record
        self._session = session = self.node.session(serializer="msgpack" if max(flow.paddings) else "json")
        self.name = f"session {session.id} at {self.node.name}"
        self._pending: dict[int, tuple[str, str, int]] = {}  # request -> uri, sender and number
        wants = {self._procedure: False, self._callee: True} if flow.calls else {}  # uri -> it gets its own
        if flow.calls:
            session.register(self._procedure)
        if flow.rejoins:
            session.subscribe(_ON_GAP)
        if flow.topics and self.node in self._traffic.receivers:
            prefix = functools.reduce(common_prefix, flow.topics)
            session.subscribe(prefix, match="prefix" if flow.topics[1:] else "exact")
            wants[self._events] = flow.options.get("exclude_me") is False
        record(self.name, "up", self.node.name)
        for uri, gets_own in wants.items():
            record(self.name, "wants", uri, detail=gets_own)

    def _work(self) -> list[Any]:
        return [self._stay]

    def _stay(self) -> None:
        self._serve()
        while self._flow.rejoins and not self._stopping.wait(self._flow.period_s):
            self._close()
            with contextlib.suppress(*ENDED, wamp.AnsweredError):
                self._join()
                self._serve()

    def _serve(self) -> None:
        flow, traffic, numbers, due = self._flow, self._traffic, itertools.count(), 0.0
        try:
            while not self._stopping.is_set():
                if time.monotonic() >= due:
                    if traffic.is_sending and self.node in traffic.senders and not (flow.waits and self._pending):
                        for number in itertools.islice(numbers, flow.burst):
                            self._send(number)
                    due = time.monotonic() + flow.period_s
                with contextlib.suppress(TimeoutError):
                    self._handle(self._session.connection.receive(max(0.001, due - time.monotonic())))
        except ENDED as error:
            traffic.record(self.name, "down", detail=repr(error))

    def _send(self, number: int) -> None:
        flow, session, record = self._flow, self._session, self._traffic.record
        session.connection.socket.settimeout(PATIENCE_S)
        if flow.topics:
            topic, event = flow.topics[number % len(flow.topics)], (self._events, self.name, number)
            options = {**flow.options, "retain": True} if topic in flow.retained else dict(flow.options)
            record(self.name, "sent", *event)
            padding = "x" * flow.paddings[number % len(flow.paddings)]
            request = session.start(wamp.PUBLISH, options, topic, [self.name, number, padding])
            if options.get("acknowledge"):
                self._pending[request] = event
            else:
                record(self.name, "done", *event)
        if flow.calls:
            record(self.name, "sent", *(call := (self._callee, self.name, number)))
            self._pending[session.start(wamp.CALL, {}, self._callee, [self.name, number])] = call

    def _handle(self, message: list[Any]) -> None:
        record = self._traffic.record
        match message:
            case [wamp.EVENT, _, _, _, [sender, int(number), _]]:
                record(self.name, "got", self._events, sender, number)
            case [wamp.EVENT, _, _, _, link, *_]:
                record(self.name, "gap", detail=link)
            case [wamp.INVOCATION, request, _, _, arguments]:
                record(self.name, "got", self._procedure, *arguments, detail=wamp.INVOCATION)
                self._session.connection.send([wamp.YIELD, request, {}, arguments])
            case [wamp.RESULT, request, _, arguments]:
                record(self.name, "got", self._callee, *arguments)
                record(self.name, "done", *self._pending.pop(request))
            case [wamp.PUBLISHED, request, _]:
                record(self.name, "done", *self._pending.pop(request))
            case [wamp.ERROR, _, request, *error]:
                record(self.name, "failed", *self._pending.pop(request), detail=error)
            case _:
                assert message[0] == wamp.GOODBYE, f"{self.name} got {message}"
                raise wamp.ConnectionEndedError(None, str(message))

    def _close(self) -> None:
        self._session.close()


def socket_to(node: Any) -> socket.socket:
    """Connect to a `HostNode` from its own host."""
    with node.host.inside():
        connection = socket.create_connection(("127.0.0.1", CLIENT_PORT), PATIENCE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class _Device(Probe):
    """An MQTT publisher, which waits for each acknowledgement, and a subscriber on the same node."""

    def __init__(self, traffic: Traffic, flow: Flow, node: NodeProcess, previous: str) -> None:
        self.node, self.name = node, f"{flow.name} at {node.name}"
        self._traffic, self._flow = traffic, flow
        self._own, self._target = (f"{flow.name}/{name}/inbox" for name in (node.name, previous))
        self._publisher, self._subscriber = (mqtt.connect(socket_to(node)) for _ in range(2))
        assert self._subscriber.subscribe(self._own, options=flow.qos) == (flow.qos,)
        traffic.record(self.name, "up", node.name)
        traffic.record(self.name, "wants", self._own)
        super().__init__()

    def _work(self) -> list[Any]:
        return [self._publish, self._receive]

    def _publish(self) -> None:
        record, numbers = self._traffic.record, itertools.count()
        with self._until_the_end():
            while not self._stopping.wait(self._flow.period_s) and self._traffic.is_sending:
                record(self.name, "sent", *(message := (self._target, self.name, next(numbers))))
                reason = self._publisher.publish(self._target, json.dumps(message[1:]), self._flow.qos)
                record(self.name, "failed" if reason else "done", *message, detail=reason)
        self._stopping.wait()
        with contextlib.suppress(OSError):
            self._subscriber.socket.shutdown(socket.SHUT_RDWR)

    def _receive(self) -> None:
        with self._until_the_end():
            while True:
                sender, number = json.loads(self._subscriber.message().payload)
                self._traffic.record(self.name, "got", self._own, sender, number)

    @contextlib.contextmanager
    def _until_the_end(self) -> Iterator[None]:
        """Record the end of a connection. The client asserts if it gets DISCONNECT instead of another reply."""
        try:
            yield
        except (*ENDED, AssertionError) as error:
            if isinstance(error, AssertionError) and getattr((*error.args, None)[0], "kind", 0) != mqtt.DISCONNECT:
                raise
            if not self._stopping.is_set():
                self._traffic.record(self.name, "down", detail=repr(error))

    def _close(self) -> None:
        self._publisher.close()
        self._subscriber.close()
