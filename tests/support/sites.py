"""Run real sites that uplinks join, with lines that a test can delay, narrow or cut.

with linked_sites(tmp_path) as sites:  # or `Sites(tmp_path)`, to change settings before `start`
    sites.edge.session().publish("sensor.a", [1])
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Self

from tests.chaos.proxy import End, Line, Proxy, Send, Weather
from tests.support.nodes import MEANT, PATIENT_S, REALM, SECRET, START_S, NodeProcess, Nodes, eventually
from tests.support.ports import free_ports
from tests.support.wampclient import CALL, EVENT, INVOCATION, YIELD, AnsweredError, Session

SHIP: Final = "ship1"
USERS: Final = ("ann", "bob")
# The role of anonymous clients and of USERS, at each site.
USER_ROLE: Final[dict[str, Any]] = {
    **MEANT,
    "permissions": [{**each, "disclose": {"caller": True, "publisher": True}} for each in MEANT["permissions"]],
}
# The hub's role for all sites. It allows nothing below `forbidden.`.
SITE_ROLE: Final[dict[str, Any]] = {
    "name": "site",
    "relay": True,
    "permissions": [
        {"uri": "site.{authid}.*", "allow": {"publish": True, "register": True}},
        {"uri": "log.{authid}.*", "allow": {"publish": True}},
        {"uri": "orders.{authid}.*", "allow": {"subscribe": True}},
        {"uri": "office.*", "allow": {"call": True, "subscribe": True}},
        {"uri": "chat.*", "allow": {"publish": True, "subscribe": True}},
        {"uri": "both.*", "allow": {"call": True, "register": True}},
    ],
}
HISTORIES: Final = [{"uri": "log.*", "ordered": True}, {"uri": "orders.*", "ordered": True}]
_PROBE_S: Final = 0.1


def ticket_of(authid: str) -> str:
    return f"{authid}-password"


def uplink_settings(urls: list[str], authid: str = SHIP, *, stored: bool = True) -> dict[str, Any]:
    """Return an uplink with each kind of traffic in both directions, within SITE_ROLE."""
    export: dict[str, Any] = {
        "topics": [{"uri": "sensor.*", "as": f"site.{authid}.sensor.*"}, "chat.*"],
        "procedures": [{"uri": "engine.*", "as": f"site.{authid}.engine.*"}],
    }
    imported: dict[str, Any] = {"topics": ["office.news.*", "chat.*"], "procedures": ["office.api.*"]}
    if stored:
        export["stored"] = [{"uri": "log.*", "as": f"log.{authid}.*"}]
        imported["stored"] = [{"uri": f"orders.{authid}.*", "as": "orders.*"}]
    login = {"realm": REALM, "authid": authid, "ticket": ticket_of(authid)}
    return {"urls": urls, **login, "export": export, "import": imported}


class Site(Nodes[NodeProcess]):
    """A standalone node or a cluster, with data directories. Its nodes share `realm`, `auth` and `uplinks`."""

    def __init__(self, folder: Path, name: str, size: int = 1) -> None:
        self.name: Final = name
        self.folder: Final = folder
        self.realm: Final[dict[str, Any]] = deepcopy(
            {"name": REALM, "roles": [USER_ROLE, SITE_ROLE], "history": HISTORIES}
        )
        self.principals: Final = {each: {"ticket": ticket_of(each), "role": USER_ROLE["name"]} for each in USERS}
        self.auth: Final = {"anonymous": {"role": USER_ROLE["name"]}, "ticket": {"principals": self.principals}}
        self.uplinks: Final[list[dict[str, Any]]] = []
        names = [f"{name}-{letter}" for letter in "abcdefg"[:size]]
        peer_ports = dict(zip(names, free_ports(size), strict=True))
        self.nodes = {each: self._create_node(each, peer_ports) for each in names}

    def _create_node(self, name: str, peer_ports: dict[str, int]) -> NodeProcess:
        (port,) = free_ports(1)
        settings: dict[str, Any] = {
            "node": {"name": name, "data_dir": str(self.folder / name)},
            "realms": [self.realm],
            "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": self.auth}],
            "uplinks": self.uplinks,
        }
        if len(peer_ports) > 1:
            settings["cluster"] = {
                "name": self.name,
                "listen": f"tcp:{peer_ports[name]}:interface=127.0.0.1",
                "advertise": f"127.0.0.1:{peer_ports[name]}",
                "secret": SECRET,
                "election_timeout_s": PATIENT_S,
                "voters": [{"name": each, "address": f"127.0.0.1:{at}"} for each, at in peer_ports.items()],
            }
        return NodeProcess(self.folder, name, port, settings)

    @property
    def first(self) -> NodeProcess:
        return next(iter(self))

    @property
    def site_role(self) -> dict[str, Any]:
        """This site's copy of SITE_ROLE."""
        role: dict[str, Any] = self.realm["roles"][1]
        return role

    def admit(self, authid: str) -> None:
        """Add the login of another site."""
        self.principals[authid] = {"ticket": ticket_of(authid), "role": SITE_ROLE["name"]}

    def session(self, user: str = "ann", serializer: str = "cbor", node: NodeProcess | None = None) -> Session:
        """Log in at a node; the default is the last one that runs."""
        node = node or [each for each in self if each.running()][-1]
        return Session(node.port, serializer=serializer, details={"authid": user}, ticket=ticket_of(user))

    def reload(self) -> None:
        """Write the current settings, and send SIGHUP to the running nodes. This does not wait."""
        for node in self:
            if node.running():
                (self.folder / f"{node.name}.yaml").write_text(json.dumps(node.settings, indent=1))
                os.kill(node.pid, signal.SIGHUP)

    def active(self) -> tuple[NodeProcess, dict[str, Any]]:
        """Wait until a node runs the first uplink. Return that node, and the uplink's entry in its status."""

        def find() -> tuple[NodeProcess, dict[str, Any]] | None:
            for node in self:
                entries = node.status().get("uplinks", []) if node.running() else []
                if entries and entries[0].get("pid"):
                    return node, entries[0]
            return None

        found: tuple[NodeProcess, dict[str, Any]] = eventually(find, START_S, "an uplink", self.log, poll_s=_PROBE_S)
        return found

    def problems(self, kind: str) -> list[str]:
        """Return the messages of the running nodes' problems of one kind."""
        statuses = [node.status() for node in self if node.running()]
        return [each["message"] for status in statuses for each in status["problems"] if each["kind"] == kind]

    def wait_for_problem(self, kind: str, pattern: str) -> str:
        """Wait for a problem whose message matches, and return that message."""

        def find() -> str | None:
            return next((each for each in self.problems(kind) if re.search(pattern, each)), None)

        message: str = eventually(find, START_S, f"{kind} like {pattern!r}", self.log, poll_s=_PROBE_S)
        return message

    def tear_down(self) -> None:
        """Kill all nodes. An uplink's process ends with its node."""
        for node in self:
            if node.running():
                node.kill()


class StateWatch(Session):
    """A subscriber of an uplink's retained state."""

    def __init__(self, site: Site, authid: str = SHIP, node: NodeProcess | None = None) -> None:
        super().__init__((node or site.first).port)
        self.subscribe(f"wampha.uplink.{authid}.state", get_retained=True)

    def wait_for(self, state: str) -> None:
        """Skip the events before this state."""
        while self.next(EVENT, START_S)[4] != [state]:
            pass

    def states(self) -> list[str]:
        """Return the states that have arrived since the last call of any method."""
        self.synchronize()
        states = [message[4][0] for message in self.inbox]
        self.inbox.clear()
        return states


class SiteLine(Line):
    """A line that counts its bytes. A connection that has met a cut stays silent for good, as behind NAT."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.bytes_up = 0  # from the site that dials
        self.bytes_down = 0
        self.cuts = 0
        self.is_cut = False
        self.shared_bytes_per_s = 0.0  # for all connections together, in each direction; 0: no limit
        self._free_at: Final = {True: 0.0, False: 0.0}  # by `is_server` of the source

    @property
    def open_connections(self) -> int:
        return len(self._connections)

    async def _take_turn(self, source: End, size: int) -> None:
        if self.shared_bytes_per_s:
            now = asyncio.get_running_loop().time()
            free_at = max(now, self._free_at[source.is_server]) + size / self.shared_bytes_per_s
            self._free_at[source.is_server] = free_at
            await asyncio.sleep(free_at - now)

    async def forward(self, source: End, send: Send) -> None:
        cuts = -1 if self.is_cut else self.cuts

        async def count_and_send(data: bytes) -> None:
            if source.is_server:
                self.bytes_down += len(data)
            else:
                self.bytes_up += len(data)
            if cuts == self.cuts:
                await self._take_turn(source, len(data))
                await send(data)

        with suppress(ConnectionResetError):
            await super().forward(source, count_and_send)
        if cuts != self.cuts:
            await asyncio.Event().wait()  # the other end must not learn of the close


class Wire:
    """The lines from one site to each node of another."""

    def __init__(self, proxy: Proxy, ports: list[int]) -> None:
        self.lines: Final = [proxy.run(SiteLine(port)) for port in ports]
        self.urls: Final = [f"ws://127.0.0.1:{line.port}/ws" for line in self.lines]

    @property
    def bytes(self) -> int:
        return sum(line.bytes_up + line.bytes_down for line in self.lines)

    @property
    def accepted(self) -> int:
        """The number of connections so far."""
        return sum(line.accepted for line in self.lines)

    def set(self, weather: Weather) -> None:
        """Set the delay or the rate, for each direction of each connection."""
        for line in self.lines:
            line.weather = weather

    def narrow(self, bytes_per_s: float) -> None:
        """Make the connections to each node share this rate."""
        for line in self.lines:
            line.weather = replace(line.weather, bytes_per_s=bytes_per_s)
            line.shared_bytes_per_s = bytes_per_s

    def cut(self) -> None:
        """Drop all bytes from now on, and close nothing."""
        for line in self.lines:
            line.is_cut = True
            line.cuts += 1

    def refuse(self) -> None:
        """Close all connections, and each new one. Both sites notice that at once."""
        for line in self.lines:
            line.weather = replace(line.weather, refuses=True)
            line.hang_up()

    def mend(self) -> None:
        """Let new connections pass again."""
        for line in self.lines:
            line.is_cut = False
            line.weather = replace(line.weather, refuses=False)


class Sites:
    """A hub, an edge with an uplink to it, and any further sites. Use as a context manager."""

    def __init__(self, folder: Path, *, hub_size: int = 1, edge_size: int = 1, stored: bool = True) -> None:
        self._folder: Final = folder
        self.proxy: Final = Proxy()
        self.all: Final[list[Site]] = []
        self.hub: Final = self.add("hub", hub_size)
        self.edge: Final = self.add("edge", edge_size)
        self.wire: Final = self.link(self.edge, self.hub, stored=stored)
        self.uplink: Final = self.edge.uplinks[0]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        for site in self.all:
            site.tear_down()
        self.proxy.__exit__()
        if kind is None:
            for site in self.all:
                site.check_logs()

    def add(self, name: str, size: int = 1) -> Site:
        """Add a site, without starting it."""
        self.all.append(Site(self._folder, name, size))
        return self.all[-1]

    def link(self, edge: Site, hub: Site, authid: str = SHIP, *, stored: bool = True) -> Wire:
        """Give `edge` an uplink, and `hub` its login."""
        wire = Wire(self.proxy, [node.port for node in hub])
        hub.admit(authid)
        edge.uplinks.append(uplink_settings(wire.urls, authid, stored=stored))
        return wire

    def start(self) -> Self:
        """Start all sites, and wait until their nodes serve."""
        nodes = [node for site in self.all for node in site]
        for node in nodes:
            node.launch()
        for node in nodes:
            node.wait_until_serving()
        return self

    def log(self) -> str:
        return "".join(site.log() for site in self.all)

    def wait_until_linked(self, edge: Site | None = None, authid: str = SHIP, within_s: float = START_S) -> None:
        """Wait until plain events and calls of `uplink_settings` cross both ways."""
        name = f"ready{secrets.token_hex(4)}"
        with self.hub.session() as office, (edge or self.edge).session() as ship:
            probes = (
                _event_probe(ship, f"sensor.{name}", office, f"site.{authid}.sensor.{name}"),
                _event_probe(office, f"office.news.{name}", ship, f"office.news.{name}"),
                _call_probe(office, f"site.{authid}.engine.{name}", ship, f"engine.{name}"),
                _call_probe(ship, f"office.api.{name}", office, f"office.api.{name}"),
            )
            for probe in probes:
                eventually(probe, within_s, "events and calls cross", self.log)


def _event_probe(publisher: Session, topic: str, subscriber: Session, far_topic: str) -> Callable[[], bool]:
    subscription = subscriber.subscribe(far_topic)

    def crosses() -> bool:
        publisher.publish(topic)
        with suppress(TimeoutError):
            return bool(subscriber.next(EVENT, _PROBE_S)[1] == subscription)
        return False

    return crosses


def _call_probe(caller: Session, called: str, callee: Session, procedure: str) -> Callable[[], bool]:
    callee.register(procedure)
    pending: list[int] = []

    def crosses() -> bool:
        if not pending:
            pending.append(caller.start(CALL, {}, called))
        with suppress(TimeoutError):
            callee.connection.send([YIELD, callee.next(INVOCATION, _PROBE_S)[1], {}])
        try:
            caller.answer(pending[0], _PROBE_S)
        except AnsweredError:
            pending.clear()
        except TimeoutError:
            pass
        else:
            return True
        return False

    return crosses


@contextmanager
def linked_sites(folder: Path, *, hub_size: int = 1, edge_size: int = 1, stored: bool = True) -> Iterator[Sites]:
    """Run a hub and an edge with the usual settings, from the time that traffic crosses."""
    with Sites(folder, hub_size=hub_size, edge_size=edge_size, stored=stored) as sites:
        sites.start().wait_until_linked()
        yield sites
