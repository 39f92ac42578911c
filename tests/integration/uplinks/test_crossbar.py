"""Crossbar.io's files with a router link run as an uplink and its hub, and Crossbar.io itself serves as a hub."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from bench.rig.process import start
from bench.rig.routers import Crossbar
from tests.chaos.proxy import Proxy
from tests.support.commands import commands
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, eventually, serves
from tests.support.ports import free_ports
from tests.support.sites import SHIP, Site, Wire, ticket_of, uplink_settings
from tests.support.wampclient import CALL, ERROR, EVENT, INVOCATION, YIELD, AnsweredError, Session

pytestmark = pytest.mark.integration
installs_crossbar = pytest.mark.long(".venv/bin/pytest tests/integration/uplinks/test_crossbar.py")

KEY: Final = Ed25519PrivateKey.generate()
PRINCIPAL: Final = {"realm": REALM, "role": "rlink", "authorized_keys": [KEY.public_key().public_bytes_raw().hex()]}
LINK_LOGIN: Final = {"cryptosign": {"type": "static", "principals": {SHIP: PRINCIPAL}}}
LINK_ROLE: Final = {**ALL_RIGHTS, "name": "rlink"}
_PROBE_S: Final = 0.2


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def event_crosses(publisher: Session, topic: str, subscriber: Session, far_topic: str) -> None:
    subscription = subscriber.subscribe(far_topic)

    def crosses() -> bool:
        publisher.publish(topic, [topic])
        with suppress(TimeoutError):
            return bool(subscriber.next(EVENT, _PROBE_S)[1::3] == [subscription, [topic]])
        return False

    eventually(crosses, START_S, f"{topic} crosses")
    subscriber.unsubscribe(subscription)


def call_crosses(caller: Session, called: str, callee: Session, procedure: str) -> None:
    callee.register(procedure)
    request = caller.start(CALL, {}, called, [1])
    invocation = callee.next(INVOCATION)
    callee.connection.send([YIELD, invocation[1], {}, [invocation[4][0] + 1]])
    assert caller.answer(request)[3] == [2]
    request = caller.start(CALL, {}, called)
    callee.connection.send([ERROR, INVOCATION, callee.next(INVOCATION)[1], {}, "app.error.broken"])
    with pytest.raises(AnsweredError, match=r"app\.error\.broken"):
        caller.answer(request)


# ---- files with `rlinks`


def transport(kind: str, port: int, **more: Any) -> dict[str, Any]:
    return {"type": kind, "endpoint": {"type": "tcp", "port": port, "interface": "127.0.0.1"}, **more}


def run_file(stack: ExitStack, folder: Path, realm: dict[str, Any], *transports: dict[str, Any]) -> int:
    """Run a Crossbar.io file with `wampha start`. Return its port for clients."""
    (port,) = free_ports(1)
    folder.mkdir()
    realms = [{"name": REALM, "roles": [ALL_RIGHTS, LINK_ROLE], **realm}]
    worker = {"type": "router", "realms": realms, "transports": [transport("websocket", port), *transports]}
    (folder / "config.json").write_text(json.dumps({"version": 2, "workers": [worker]}))
    (folder / "key.priv").write_text(f"Private key\n\nprivate-key-ed25519: {KEY.private_bytes_raw().hex()}\n")
    node = stack.enter_context(commands(folder)).start("start", "--cbdir", str(folder))
    eventually(lambda: serves(port), START_S, "the node serves", lambda: node.out + node.err)
    return port


def run_crossbar(stack: ExitStack, role: dict[str, Any], auth: dict[str, Any]) -> int:
    """Run Crossbar.io with a further role and login. Return its port."""
    router = Crossbar().node()
    file = router.directory / "config.json"
    configuration = json.loads(file.read_text())
    (worker,) = configuration["workers"]
    worker["realms"][0]["roles"].append(role)
    anonymous = {"anonymous": {"type": "static", "role": ALL_RIGHTS["name"]}}
    worker["transports"][0]["websocket"]["ws"]["auth"] = {**anonymous, **auth}
    file.write_text(json.dumps(configuration))
    start(stack, [router])
    return router.port


def wampha_hub(stack: ExitStack, folder: Path) -> tuple[int, int]:
    (link_port,) = free_ports(1)
    return run_file(stack, folder / "hub", {}, transport("rawsocket", link_port, auth=LINK_LOGIN)), link_port


def crossbar_hub(stack: ExitStack, _: Path) -> tuple[int, int]:
    port = run_crossbar(stack, LINK_ROLE, LINK_LOGIN)
    return port, port


@pytest.mark.parametrize("run_hub", [wampha_hub, pytest.param(crossbar_hub, marks=installs_crossbar)])
def test_a_file_with_one_link_passes_events_and_calls(
    stack: ExitStack, tmp_path: Path, run_hub: Callable[[ExitStack, Path], tuple[int, int]]
) -> None:
    hub_port, link_port = run_hub(stack, tmp_path)
    endpoint = {"type": "tcp", "host": "127.0.0.1", "port": link_port}
    line = {"type": "rawsocket", "endpoint": endpoint, "url": f"rs://127.0.0.1:{link_port}", "serializer": "cbor"}
    edge_port = run_file(stack, tmp_path / "edge", {"rlinks": [{"realm": REALM, "authid": SHIP, "transport": line}]})
    with Session(edge_port) as ship, Session(hub_port) as office:
        event_crosses(ship, "com.up", office, "com.up")
        event_crosses(office, "com.down", ship, "com.down")
        call_crosses(ship, "com.office", office, "com.office")
        call_crosses(office, "com.engine", ship, "com.engine")


@installs_crossbar
def test_crossbars_own_link_passes_events_and_calls_to_wampha(stack: ExitStack, tmp_path: Path) -> None:
    router = Crossbar().node()
    subprocess.run([*router.command[:2], "keys", "--cbdir", router.directory], check=True, capture_output=True)
    keys = re.findall(r"^public-key-ed25519: (\w+)", (router.directory / "key.pub").read_text(), re.MULTILINE)
    login = {"cryptosign": {"type": "static", "principals": {SHIP: {**PRINCIPAL, "authorized_keys": keys}}}}
    (port,) = free_ports(1)
    hub_port = run_file(stack, tmp_path / "hub", {}, transport("rawsocket", port, auth=login))
    endpoint = {"type": "tcp", "host": "127.0.0.1", "port": port}
    line = {"type": "rawsocket", "endpoint": endpoint, "url": f"rs://127.0.0.1:{port}", "serializer": "cbor"}
    file = router.directory / "config.json"
    configuration = json.loads(file.read_text())
    link = {"id": "hub", "realm": REALM, "authid": SHIP, "transport": line}
    configuration["workers"][0]["realms"][0]["rlinks"] = [link]
    file.write_text(json.dumps(configuration))
    start(stack, [router])
    with Session(router.port) as ship, Session(hub_port) as office:
        office.register("com.office")
        event_crosses(ship, "com.up", office, "com.up")
        request = ship.start(CALL, {}, "com.office")
        office.answer_invocation([2])
        assert ship.answer(request)[3] == [2]


# ---- a role with only the permissions that the reference names


def permission(uri: str, *actions: str) -> dict[str, Any]:
    return {"uri": uri, "match": "prefix" if uri.endswith(".") else "exact", "allow": dict.fromkeys(actions, True)}


@installs_crossbar
def test_crossbar_as_the_hub_gets_stored_events_once_after_a_cut(stack: ExitStack, tmp_path: Path) -> None:
    permissions = [
        permission("site.ship1.", "publish", "register"),
        permission("log.ship1.", "publish"),
        permission("office.", "call", "subscribe"),
        permission("chat.", "publish", "subscribe"),
        permission("wampha.uplink.ship1.", "publish", "subscribe"),
        permission("wampha.history.position", "call"),
        permission("wamp.session.add_testament", "call"),
        permission("wamp.session.flush_testaments", "call"),
    ]
    login = {"ticket": {"type": "static", "principals": {SHIP: {"ticket": ticket_of(SHIP), "role": "site"}}}}
    port = run_crossbar(stack, {"name": "site", "permissions": permissions}, login)
    wire = Wire(stack.enter_context(Proxy()), [port])
    edge = Site(tmp_path, "edge")
    edge.uplinks.append(uplink_settings(wire.urls))
    del edge.uplinks[0]["import"]["stored"]
    stack.callback(edge.tear_down)
    edge.start()
    with edge.session() as ship, Session(port) as office:
        event_crosses(ship, "sensor.a", office, "site.ship1.sensor.a")
        event_crosses(office, "office.news.a", ship, "office.news.a")
        call_crosses(ship, "office.api.a", office, "office.api.a")
        call_crosses(office, "site.ship1.engine.a", ship, "engine.a")
    with edge.session() as ship, Session(port) as office:
        office.subscribe("log.ship1.a")
        ship.publish("log.a", [0])
        assert office.next(EVENT)[4] == [0]
        for number in range(1, 300):
            if number == 100:
                wire.refuse()
            ship.publish("log.a", [number])
        wire.mend()
        assert [office.next(EVENT, START_S)[4][0] for _ in range(1, 300)] == list(range(1, 300))
    eventually(lambda: edge.active()[1]["state"] == "up", START_S, "the uplink is up", edge.log)
    assert edge.active()[1]["gaps"] == 0
