"""A hub of three nodes serves 100 sites with TLS, and its rolling restart loses nothing.

Each site has its own realm, login, client and uplink process. The sites share one router process, to save memory.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.uplinks.fleets import uplinks_of, wait_until_up
from tests.integration.uplinks.talkers import CALLS, OK, PLAIN, STORED, Direction, Talker
from tests.support import pki
from tests.support.nodes import REALM, START_S, NodeProcess
from tests.support.ports import free_ports
from tests.support.sites import Site, Sites, uplink_settings
from tests.support.wampclient import Session

NAMES: Final = [f"ship{number}" for number in range(100)]
STARTED_AT_ONCE: Final = 10  # uplink processes
# Between two messages of one kind, for each site and direction. Two cores carry these 120 messages a second.
PAUSE_S: Final = 5.0


def listen_with_tls(hub: Site) -> dict[str, Any]:
    """Give each node a listener with TLS. Return the settings with which an uplink dials them."""
    ca = pki.issue_ca("company")
    tls = pki.save(hub.folder, "hub", pki.issue("localhost", by=ca))
    ports = free_ports(len(hub.nodes))
    for node, port in zip(hub, ports, strict=True):
        node.settings["listeners"].append({"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": hub.auth, "tls": tls})
    urls = [f"wss://localhost:{port}/ws" for port in ports]
    return {"urls": urls, "tls": {"ca": [pki.save(hub.folder, "ca", ca)["certificate"]]}}


def start_fleet(sites: Sites) -> None:
    line = listen_with_tls(sites.hub)
    sites.edge.uplinks.clear()
    for history in sites.hub.realm["history"]:
        history["limit"] = 100_000
    for name in NAMES:
        sites.hub.admit(name)
        sites.edge.first.settings["realms"].append({**sites.edge.realm, "name": name})
    sites.start()
    for count, name in enumerate(NAMES, 1):
        uplink = {**uplink_settings([], name), **line, "realm": name, "remote_realm": REALM}
        uplink["import"]["topics"] = [f"office.news.{name}"]
        sites.edge.uplinks.append(uplink)
        if count % STARTED_AT_ONCE == 0:
            sites.edge.reload()
            wait_until_up(sites)


def directions_of(sites: Sites, name: str, hub_node: NodeProcess) -> list[Direction]:
    both = {PLAIN: f"office.news.{name}", CALLS: f"office.api.{name}"}
    ship = Talker(
        partial(Session, sites.edge.first.port, realm=name),
        sends={PLAIN: "sensor.n", STORED: "log.n", CALLS: both[CALLS]},
        gets={PLAIN: both[PLAIN], STORED: "orders.n", CALLS: "engine.n"},
        pause_s=PAUSE_S,
    )
    office = Talker(
        partial(sites.hub.session, node=hub_node),
        sends={PLAIN: both[PLAIN], STORED: f"orders.{name}.n", CALLS: f"site.{name}.engine.n"},
        gets={PLAIN: f"site.{name}.sensor.n", STORED: f"log.{name}.n", CALLS: both[CALLS]},
        pause_s=PAUSE_S,
    )
    return [Direction(ship, office), Direction(office, ship)]


def is_complete(direction: Direction) -> bool:
    sender, receiver = direction
    return not sender.pending and all(len(receiver.got[kind]) >= len(sender.phases) for kind in (PLAIN, STORED))


@contextmanager
def sending(directions: list[Direction]) -> Iterator[None]:
    """Let all talkers send before, during and after the block. Then give the last messages time to arrive."""
    talkers = [each.sender for each in directions]

    def set_all(name: str, value: bool) -> None:
        for talker in talkers:
            setattr(talker, name, value)

    with ExitStack() as stack:
        set_all("is_sending", False)
        for talker in talkers:
            thread = threading.Thread(target=talker.run)
            thread.start()
            stack.callback(thread.join)
            time.sleep(PAUSE_S / len(talkers))  # so that they send at different times
        stack.callback(set_all, "is_running", False)
        assert all(talker.is_attached.wait(START_S) for talker in talkers)
        set_all("is_sending", True)
        time.sleep(PAUSE_S)
        yield
        time.sleep(PAUSE_S)
        set_all("is_sending", False)
        deadline = time.monotonic() + START_S
        time.sleep(0.5)
        while not all(map(is_complete, directions)) and time.monotonic() < deadline:
            time.sleep(0.5)


def check(direction: Direction) -> None:
    sender, receiver = direction
    numbers = list(range(len(sender.phases)))
    assert numbers
    for kind in (PLAIN, STORED, CALLS):
        assert sender.outcomes[kind] == dict.fromkeys(numbers, OK), kind
    assert receiver.got[PLAIN] == numbers
    assert receiver.got[STORED] == numbers
    assert sorted(receiver.got[CALLS]) == numbers


@pytest.mark.long("make release-check")
def test_a_rolling_restart_of_the_hub_loses_nothing(tmp_path: Path) -> None:
    with Sites(tmp_path, hub_size=3) as sites:
        start_fleet(sites)
        nodes = list(sites.hub)
        for node, spared in zip(nodes, [*nodes[1:], nodes[0]], strict=True):
            directions = [each for name in NAMES for each in directions_of(sites, name, spared)]
            with sending(directions):
                sessions = node.status()["sessions"]
                node.stop()
                node.launch().wait_until_serving()
            sent = sum(len(each.sender.phases) for each in directions)
            print(f"{node.name} had {sessions} sessions; {sent} plain events, stored events and calls each")
            assert sessions > len(NAMES) / 2
            for direction in directions:
                check(direction)
        wait_until_up(sites)
        assert {(each["gaps"], each["events_dropped"], each["restarts"]) for each in uplinks_of(sites)} == {(0, 0, 0)}
