"""The record of a test run: what clients did and saw, and which faults occurred. Checkers read nothing else.

All times are seconds on one clock, which is virtual in a simulation. Only differences between them have meaning.

    Operation   a client's request, with its start, end and outcome
    Event       a received EVENT
    Invocation  a received INVOCATION, and the time of its answer
    Notice      a received meta event or testament
    Ending      the end of a session
    Fault       a fault injected into nodes, links or clients, from `begin` to `end`
    Gap         a node's announcement that messages between two nodes may be lost (P5)
    Founding    the time at which a new cluster began to serve; only simulations record it
    Sample      a measurement of a limited quantity
    Reload      a configuration reload, and the permissions that it removes
    Revocation  a subscription or registration that the router revoked

A recorder must follow these rules:

    * An operation's outcome is `unknown` if its answer never arrived, and `error` only if the answer was an ERROR.
    * `number` ascends within a session, separately for PUBLISH and CALL. The payload starts with
      `[session, number, topic or procedure]`, which identifies the sender. A callee answers with
      `[caller's session, number, callee's session]`.
    * A fault ends when it is undone, for example by SIGCONT or a restart. The checkers add the recovery time.

In a file, each record is a line of JSON with its class name under `record`. The lines may be in any order.
"""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

OK, ERROR, UNKNOWN = "ok", "error", "unknown"
SINGLE = "single"
REPEATABLE = "r."  # the configuration declares the procedures with this prefix repeatable
LEFT, GOODBYE, LOST, VANISHED, ENDED = "left", "goodbye", "lost", "vanished", "ended"
KILLED = "test.killed"  # the GOODBYE reason for a session that another client killed
NO_SUCH_ROLE = "wamp.error.no_such_role"  # the GOODBYE reason for a session whose role was removed
SENT_AWAY = "wamp.close.system_shutdown"  # stands for a close without GOODBYE, after which the client reconnects


@dataclass(slots=True)
class Operation:
    """A client's request. `op` is join, subscribe, unsubscribe, register, unregister, publish, call or leave.

    It can also be bequeath (add a testament) or kill (end another session).
    """

    client: str
    session: int  # 0 for a join that failed
    node: str
    op: str
    invoke: float
    returned: float | None = None
    outcome: str = UNKNOWN
    error: str = ""  # the URI
    uri: str = ""  # topic or procedure
    match: str = "exact"  # of subscribe and unsubscribe
    id: int = 0  # of the subscription, registration or publication, once known; of the session that is killed
    number: int = 0  # of publish and call; of the session's testaments
    acknowledge: bool = False  # of publish: without it, `ok` means that it was sent
    callee: int = 0  # of an answered call: the callee's session, from the result
    answers: int = 0  # of a call: RESULT and ERROR messages that came
    excludes_me: bool = True  # of publish
    retained: bool = False  # of publish: `retain`; of subscribe: `get_retained`
    policy: str = SINGLE  # of register: `invoke`
    role: str = ""  # of join, if there are several


@dataclass(slots=True)
class Event:
    """An EVENT that arrived."""

    client: str
    session: int
    node: str
    time: float
    subscription: int
    publication: int
    publisher: int  # session
    number: int
    topic: str
    retained: bool = False  # a retained event, not a live one


@dataclass(slots=True)
class Invocation:
    """An INVOCATION that arrived; `answered`: when its YIELD or ERROR was sent."""

    client: str
    session: int
    node: str
    time: float
    registration: int
    invocation: int
    caller: int  # session
    number: int
    procedure: str
    answered: float | None = None


@dataclass(slots=True)
class Notice:
    """A meta event or testament about a session. `what` is the topic, and `number` identifies a testament."""

    client: str
    session: int
    node: str
    time: float
    publication: int
    what: str
    about: int  # session
    number: int = 0


@dataclass(slots=True)
class Ending:
    """The end of a session, as its client saw or caused it.

    `cause` is `left` (the client's GOODBYE), `goodbye` (the router's GOODBYE), `lost` (the connection closed),
    `vanished` (the client died or stopped reading), or `ended` (the test ended). For a client that stopped reading,
    `held_until` is the time at which the node closed the connection, if known.
    """

    client: str
    session: int
    node: str
    time: float
    cause: str
    reason: str = ""  # the URI of a GOODBYE, or SENT_AWAY
    held_until: float | None = None


@dataclass(slots=True)
class Fault:
    """An injected fault. `links` are (from, to) pairs of nodes or clients. `end` is infinite if it never ended.

    The kinds are kill, power (no FIN), leave, stop (SIGSTOP), cut, isolate (`nodes` is a partitioned minority), slow,
    reset, and unread (a client stops reading).
    """

    kind: str
    begin: float
    end: float
    nodes: tuple[str, ...] = ()
    links: tuple[tuple[str, str], ...] = ()
    clients: tuple[str, ...] = ()


@dataclass(slots=True)
class Gap:
    """A node announced that messages from `source` to `target` are lost: the link was down from `begin` to `end`."""

    source: str
    target: str
    begin: float
    end: float
    skipped: list[list[int]] | None = None  # instead, a snapshot skipped just these events: [publisher, number]


@dataclass(slots=True)
class Founding:
    """A new cluster granted its first lease just after `time`."""

    time: float


@dataclass(slots=True)
class Sample:
    """A measurement of a quantity that has a limit."""

    node: str
    time: float
    what: str
    value: float
    bound: float


@dataclass(slots=True)
class Reload:
    """A change of a node's configuration file at `begin`. The node confirmed the reload, or restarted, at `end`.

    `denied` lists the (action, prefix) pairs that are forbidden to all roles; everything else is allowed. `roles` lists
    the removed roles. `paced` is True if the rate limits are in force.
    """

    node: str
    begin: float
    end: float
    denied: tuple[tuple[str, str], ...] = ()
    roles: tuple[str, ...] = ()
    paced: bool = True


@dataclass(slots=True)
class Revocation:
    """The router's notice that it revoked a subscription or registration. `op` is subscribe or register."""

    client: str
    session: int
    node: str
    time: float
    op: str
    uri: str
    match: str = "exact"


@dataclass(slots=True)
class History:
    """All records of one run."""

    operations: list[Operation] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    invocations: list[Invocation] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    endings: list[Ending] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    gaps: list[Gap] = field(default_factory=list)
    foundings: list[Founding] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    reloads: list[Reload] = field(default_factory=list)
    revocations: list[Revocation] = field(default_factory=list)

    def of(self, *ops: str) -> Iterator[Operation]:
        """Yield the operations of these kinds."""
        return (operation for operation in self.operations if operation.op in ops)

    def add(self, record: Any) -> None:
        """Append a record to the list of its kind."""
        getattr(self, _LISTS[type(record).__name__]).append(record)

    def lines(self) -> Iterator[str]:
        """Yield one line of JSON for each record."""
        for name in _LISTS.values():
            for record in getattr(self, name):
                yield json.dumps({"record": type(record).__name__, **dataclasses.asdict(record)})

    def write(self, path: Path) -> None:
        """Write all records to a file."""
        path.write_text("".join(line + "\n" for line in self.lines()))

    @classmethod
    def read(cls, paths: Iterable[Path]) -> History:
        """Merge the files of several recorders into one history, sorted by time."""
        history = cls()
        for path in paths:
            for line in path.read_text().splitlines():
                history.add(_record(json.loads(line)))
        for name in _LISTS.values():
            getattr(history, name).sort(key=_time)
        return history


_LISTS = {
    "Operation": "operations",
    "Event": "events",
    "Invocation": "invocations",
    "Notice": "notices",
    "Ending": "endings",
    "Fault": "faults",
    "Gap": "gaps",
    "Founding": "foundings",
    "Sample": "samples",
    "Reload": "reloads",
    "Revocation": "revocations",
}
_CLASSES = {
    each.__name__: each
    for each in (Operation, Event, Invocation, Notice, Ending, Fault, Gap, Founding, Sample, Reload, Revocation)
}


def _record(fields: dict[str, Any]) -> Any:
    record = _CLASSES[fields.pop("record")](**fields)
    if isinstance(record, Fault):
        record.nodes, record.clients = tuple(record.nodes), tuple(record.clients)
        record.links = tuple((one, two) for one, two in record.links)
    if isinstance(record, Reload):
        record.denied, record.roles = tuple((action, prefix) for action, prefix in record.denied), tuple(record.roles)
    return record


def _time(record: Any) -> float:
    for name in ("time", "invoke", "begin"):
        if hasattr(record, name):
            time: float = getattr(record, name)
            return time
    raise AssertionError(f"{record} has no time")


@dataclass(frozen=True, slots=True, order=True)
class Violation:
    """A broken promise: its time, its rule (such as P1), and a description."""

    time: float
    rule: str
    sentence: str

    def __str__(self) -> str:
        return f"{self.time:.4f} {self.rule}: {self.sentence}"
