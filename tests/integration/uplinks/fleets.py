"""A hub of three nodes with workers, which sends stored commands to many sites. One of those never returns.

Each site has its own realm, login, client and uplink process. The sites share one router process, to save memory.
The hub's history is smaller than the default, so that it fills within a minute.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import batched, cycle
from pathlib import Path
from typing import Any, Final

from tests.integration.uplinks.streams import Stream, let_users_watch
from tests.released.checkout import Checkout
from tests.support.mqtt_cluster import kill
from tests.support.nodes import REALM, START_S, eventually
from tests.support.ports import free_ports
from tests.support.sites import Site, Sites, uplink_settings
from tests.support.wampclient import EVENT, PUBLISH, Session

ROUNDS: Final = 60  # the absent site's commands alone exceed the hub's `bytes_max` in this many rounds
ROUNDS_IN_LIMIT: Final = 10  # the hub's `limit` is the commands of this many rounds
_STARTED_AT_ONCE: Final = 10  # uplink processes
_WORKERS: Final = 2
_BYTES_FOR_A_SITE: Final = 20 << 10  # of the hub's `bytes_max`
_ROUND_S: Final = 0.6  # at least, so that each command gets its own confirmation
_FILLER: Final = "x" * 100


def uplinks_of(sites: Sites) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = sites.edge.first.status().get("uplinks", [])
    return entries


def wait_until_up(sites: Sites) -> None:
    def are_up() -> bool:
        return [each["state"] for each in uplinks_of(sites)] == ["up"] * len(sites.edge.uplinks)

    eventually(are_up, START_S, "all uplinks are up", poll_s=1.0)


def _add_workers(site: Site) -> None:
    """Give each node workers. Their cluster ports follow the node's own."""
    ports = free_ports(len(site.nodes) * _WORKERS)[::_WORKERS]
    voters = [{"name": node.name, "address": f"127.0.0.1:{port}"} for node, port in zip(site, ports, strict=True)]
    for node, port in zip(site, ports, strict=True):
        node.settings["node"]["workers"] = _WORKERS
        listen = f"tcp:{port}:interface=127.0.0.1"
        node.settings["cluster"] |= {"listen": listen, "advertise": f"127.0.0.1:{port}", "voters": voters}


class Fleet:
    """The sites and their clients. In each *round*, each site gets a command, and answers with a stored event."""

    def __init__(self, sites: Sites, size: int) -> None:
        self._ships: Final[dict[str, Session]] = {}  # name of a connected site -> its client
        self._offices: Final[dict[str, Session]] = {}  # name of a site -> the hub's client that publishes its commands
        self.sites: Final = sites
        self.names: Final = [f"ship{number}" for number in range(size)]
        self.absent: Final = self.names[-1]
        self.rounds = 0
        self._bytes_max: Final = max(size * _BYTES_FOR_A_SITE, 128 << 10)

    def start(self, stack: ExitStack) -> None:
        """Start all sites, pass one round, and remove one site. The stack closes the clients."""
        self._configure()
        self.sites.start()
        self._start_uplinks()
        nodes = list(self.sites.hub) * _WORKERS
        offices = [stack.enter_context(self.sites.hub.session(node=node)) for node in nodes]
        self._offices.update(zip(self.names, cycle(offices)))
        for name in self.names:
            self._ships[name] = stack.enter_context(Session(self.sites.edge.first.port, realm=name))
            self._ships[name].subscribe("orders.n")
        self.pass_round()
        del self._ships[self.absent]
        self.sites.edge.uplinks.pop()
        self.sites.edge.reload()
        wait_until_up(self.sites)

    def _configure(self) -> None:
        hub, edge = self.sites.hub, self.sites.edge
        let_users_watch(self.sites)
        answers, commands = hub.realm["history"]
        answers["limit"] = 100_000
        commands |= {"limit": ROUNDS_IN_LIMIT * len(self.names), "bytes_max": self._bytes_max}
        _add_workers(hub)
        edge.uplinks.clear()
        for name in self.names:
            hub.admit(name)
            edge.first.settings["realms"].append({**edge.realm, "name": name})

    def _start_uplinks(self) -> None:
        edge = self.sites.edge
        for names in batched(self.names, _STARTED_AT_ONCE, strict=False):
            for name in names:
                uplink = uplink_settings([node.url for node in self.sites.hub], name)
                stored = {each: {"stored": uplink[each]["stored"]} for each in ("export", "import")}
                edge.uplinks.append({**uplink, **stored, "realm": name, "remote_realm": REALM})
            edge.reload()
            wait_until_up(self.sites)

    def pass_round(self) -> None:
        """Fail if a publisher is refused, or if a connected site's next command is not this round's."""
        ends_s = time.monotonic() + _ROUND_S
        requests = {name: self._send_command(name) for name in self.names}
        for name, request in requests.items():
            self._offices[name].answer(request, START_S)
        for name, ship in self._ships.items():
            assert ship.next(EVENT, START_S)[4][0] == self.rounds, name
        answers = {
            ship: ship.start(PUBLISH, {"acknowledge": True}, "log.n", [self.rounds]) for ship in self._ships.values()
        }
        for ship, request in answers.items():
            ship.answer(request, START_S)
        self.rounds += 1
        time.sleep(max(ends_s - time.monotonic(), 0))

    def _send_command(self, name: str) -> int:
        filler = _FILLER if name in self._ships else "x" * (self._bytes_max * 4 // (3 * ROUNDS))
        return self._offices[name].start(PUBLISH, {"acknowledge": True}, f"orders.{name}.n", [self.rounds, filler])

    def at_hub(self, topic: str) -> Stream:
        """Return a stream that reads one topic of the hub's history."""
        return Stream(self.sites, self.sites.edge, self.sites.hub, topic, topic)

    def check(self) -> None:
        """Fail unless the hub has each connected site's answers once and in order, and no site has had a gap."""
        for name in self._ships:
            assert self.at_hub(f"log.{name}.n").arrived_until(self.rounds - 1) == list(range(self.rounds)), name
        counts = {(each["gaps"], each["events_dropped"], each["restarts"]) for each in uplinks_of(self.sites)}
        assert counts == {(0, 0, 0)}


@contextmanager
def running_fleet(folder: Path, size: int, code: Checkout) -> Iterator[Fleet]:
    """Run a hub and its sites with this code."""
    with Sites(folder, hub_size=3) as sites, ExitStack() as stack:
        for node in (*sites.hub, *sites.edge):
            node.environment["PYTHONPATH"] = str(code.root)  # also for today's code, so that no node is a fork
            stack.callback(kill, node)
        fleet = Fleet(sites, size)
        fleet.start(stack)
        yield fleet
