"""The records of a run. Clients and the fault injector append them to one file, and the checks read nothing else.

| `what`                   | Meaning                                                                          |
| `client`                 | It exists. `detail` is true if it is *steady*: it never closes its connection.   |
| `up`, `down`             | It has logged in at the node `uri`; its connection has ended (`OWN`: by itself). |
| `moved`                  | Its session has moved to the node `uri`.                                         |
| `wants`, `attached`      | It will subscribe to or register `uri`; that is in effect (again).               |
| `sent`, `done`, `failed` | An event or a call, and its answer. `sender` and `number` identify it.           |
| `unsent`                 | The node has not accepted that message, so it must arrive nowhere.               |
| `got`                    | That event or call has arrived here.                                             |
| `saw`                    | It has seen the effect `uri` of a feature.                                       |
| `measured`               | Values of the figure `uri`, for the scenario's case `sender`.                    |
| `error`                  | Something happened that no promise allows.                                       |

A feature may add its own kinds.
"""

from __future__ import annotations

import json
import math
import os
import sys
import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

FILE: Final = "records.jsonl"
ALL: Final = "all"  # in place of a fault's node
OWN: Final = "closed by the client"
IN_FLIGHT_S: Final = 2.0  # a message that is this recent may still be on its way when a connection ends


class Record(NamedTuple):
    at: float  # `time.monotonic()`, which all processes share
    who: str
    what: str
    uri: str = ""
    sender: str = ""
    number: int = 0
    detail: Any = None


class Recorder:
    """The writing end of the records. Any thread may use it."""

    def __init__(self, directory: Path) -> None:
        self._file: Final = os.open(directory / FILE, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)

    def __call__(
        self, who: str, what: str, uri: str = "", sender: str = "", number: int = 0, *, detail: Any = None
    ) -> None:
        record = [round(time.monotonic(), 4), who, what, uri, sender, number, detail]
        os.write(self._file, f"{json.dumps(record)}\n".encode())

    def close(self) -> None:
        os.close(self._file)


@dataclass
class Fault:
    """An injected fault. It ends when the cluster is healthy again."""

    number: int
    kind: str
    text: str
    begin: float
    end: float = math.inf
    node: str = ""  # the node that was stopped, killed or silenced; a fault of a link has none
    planned: bool = False  # the node was drained
    dead: bool = False  # the node or one of its workers was killed, or has logged that it was fenced
    guarded: bool = False  # the node was silent for so long that its guard killed the component with `run: one`
    copy: str = ""  # the copy of the backend that was hit
    lifted: float = math.inf  # the time at which that copy began to work again

    def hits(self, node: str) -> bool:
        return self.node in (node, ALL)

    def overlaps(self, begin: float, end: float) -> bool:
        return self.begin <= end and begin <= self.end


@dataclass
class Connection:
    node: str
    begin: float
    end: float = math.inf
    reason: Any = None
    has_moved: bool = False  # its session has continued on the next one, so its end excuses nothing


class Outage(NamedTuple):
    """A time in which a client was absent, because a fault ended its connection."""

    fault: Fault
    begin: float
    end: float


@dataclass
class Message:
    """An event or a call."""

    who: str
    uri: str
    sender: str
    number: int
    sent: float
    answered: float = math.inf
    failed: bool = False
    detail: Any = None  # of the answer

    @property
    def done(self) -> bool:
        return self.answered < math.inf and not self.failed

    def __str__(self) -> str:
        return f"{self.uri} {self.number} of {self.sender}"


class Run:
    """The records so far. Checks judge what began between `begin` and `end`, and may read all other records."""

    def __init__(self, records: Iterable[Record] = ()) -> None:
        self._by_kind: Final[dict[str, dict[str, list[Record]]]] = defaultdict(dict)  # what -> who -> records
        self._messages: Final[dict[tuple[str, str, int], Message]] = {}  # (uri, sender, number) -> message
        self._by_uri: Final[dict[str, list[Message]]] = defaultdict(list)  # uri -> messages, oldest first
        self.connections: Final[dict[str, list[Connection]]] = defaultdict(list)  # client -> oldest first
        self.faults: Final[list[Fault]] = []
        self.begin, self.end = -math.inf, math.inf
        self._read_bytes = 0
        for record in records:
            self.add(record)

    def read(self, directory: Path) -> Run:
        """Add the records that were written since the last call."""
        with (directory / FILE).open("rb") as file:
            file.seek(self._read_bytes)
            for line in file:
                if not line.endswith(b"\n"):
                    break
                self._read_bytes += len(line)
                self.add(Record(*(sys.intern(each) if isinstance(each, str) else each for each in json.loads(line))))
        return self

    def add(self, record: Record) -> None:
        at, who, what, uri, sender, number, detail = record
        if what == "sent":
            self._messages[uri, sender, number] = message = Message(who, uri, sender, number, at)
            self._by_uri[uri].append(message)
        elif what in ("done", "failed"):
            message = self._messages[uri, sender, number]
            message.answered, message.failed, message.detail = at, what == "failed", detail
        elif what == "unsent":
            self._by_uri[uri].remove(self._messages.pop((uri, sender, number)))
        elif what == "up":
            self.connections[who].append(Connection(uri, at))
        elif what == "moved":
            self.connections[who][-1].end = at
            self.connections[who][-1].reason = OWN
            self.connections[who][-1].has_moved = True
            self.connections[who].append(Connection(uri, at))
        elif what == "down":
            self.connections[who][-1].end, self.connections[who][-1].reason = at, detail
        elif what == "fault":
            self.faults.append(Fault(**detail))
        else:
            self._by_kind[what].setdefault(who, []).append(record)

    def judges(self, at: float) -> bool:
        return self.begin <= at < self.end

    def all(self, what: str, who: str | None = None) -> list[Record]:
        """Return all records of a kind, from one client or from all."""
        by_client = self._by_kind[what]
        return by_client.get(who, []) if who else [record for each in by_client.values() for record in each]

    def since(self, what: str, who: str, at: float) -> list[Record]:
        records = self.all(what, who)
        return records[bisect_left(records, at, key=lambda record: record.at) :]

    def judged(self, what: str) -> Iterator[Record]:
        """Yield the records of a kind that the checks must judge now."""
        for who in self._by_kind[what]:
            yield from (record for record in self.since(what, who, self.begin) if record.at < self.end)

    def messages(self, prefix: str, *, ever: bool = False) -> list[Message]:
        """Return the messages below a prefix that the checks must judge now, or all of them, oldest first."""
        lists = (each for uri, each in self._by_uri.items() if uri.startswith(prefix))
        found = (message for each in lists for message in each if ever or self.begin <= message.sent < self.end)
        return sorted(found, key=lambda message: message.sent)

    def message(self, record: Record) -> Message | None:
        return self._messages.get((record.uri, record.sender, record.number))

    def attached(self, prefix: str) -> list[str]:
        """Return the clients that subscribe to or register exactly this URI or prefix."""
        return sorted({record.who for record in self.all("wants") if record.uri == prefix})

    def steady(self) -> list[str]:
        return [record.who for record in self.all("client") if record.detail]

    def during(self, begin: float, end: float) -> list[Fault]:
        return [fault for fault in self.faults if fault.overlaps(begin, end)]

    def cause(self, connection: Connection) -> Fault | None:
        """Return the death or planned stop of the connection's node that explains its end."""
        faults = self.during(connection.end, connection.end) if connection.end < math.inf else []
        return next((each for each in faults if each.hits(connection.node) and (each.dead or each.planned)), None)

    def outage(self, who: str, begin: float, end: float, uri: str = "") -> Outage | None:
        """Return a client's outage that overlaps this time, preferably a death. It lasts until `uri` is attached."""
        found = []
        connections = self.connections[who]
        last = bisect_left(connections, end, key=lambda connection: connection.begin)
        for index in range(min(last, len(connections) - 1), -1, -1):
            connection, back = connections[index], math.inf
            if connection.end == math.inf or connection.has_moved:
                continue
            if uri:
                back = next((each.at for each in self.since("attached", who, connection.end) if each.uri == uri), back)
            elif index + 1 < len(connections):
                back = connections[index + 1].begin
            if back < begin:
                break
            if fault := self.cause(connection):
                # A dead node may have been silent long before its clients noticed.
                first = (fault.begin if fault.dead else connection.end) - IN_FLIGHT_S
                found += [Outage(fault, first, back)] if first <= end else []
        return max(found, key=lambda outage: outage.fault.dead, default=None)

    def death(self, who: str, begin: float, end: float, uri: str = "") -> Outage | None:
        """Return a client's outage in this time, if its node died."""
        outage = self.outage(who, begin, end, uri)
        return outage if outage and outage.fault.dead else None
