"""An uplink's logins and networks, and the reasons that its status gives for a refusal.

One edge has an uplink for each case, and the hub has a second listener with TLS.
"""

from __future__ import annotations

import base64
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from tests.support import pki
from tests.support.nodes import START_S, eventually
from tests.support.ports import free_ports
from tests.support.proxies import CompanyProxy
from tests.support.sites import SITE_ROLE, Sites, StateWatch, Wire, ticket_of
from tests.support.wampclient import EVENT

PRIVATE_KEY: Final = bytes(range(32))
PROXY_LOGIN: Final = "user:proxy-password"


class Scene(NamedTuple):
    sites: Sites
    proxy: CompanyProxy
    counted: Wire  # only the uplink with the wrong ticket uses it
    started: float


def add_uplink(sites: Sites, name: str, urls: list[str], **login: Any) -> None:
    topics = [{"uri": f"sensor.{name}", "as": f"site.{name}.sensor"}]
    sites.edge.uplinks.append({"urls": urls, "realm": "realm1", "authid": name, "export": {"topics": topics}, **login})


def add_tls_listener(sites: Sites, folder: Path, port: int, ca: pki.Chain) -> None:
    public_key = Ed25519PrivateKey.from_private_bytes(PRIVATE_KEY).public_key().public_bytes_raw().hex()
    role = SITE_ROLE["name"]
    auth = {
        "ticket": {"principals": sites.hub.principals},
        "cryptosign": {"principals": {"key": {"authorized_keys": [public_key], "role": role}}},
        "tls": {"role": role},
    }
    tls = pki.save(folder, "hub", pki.issue("localhost", by=ca))
    tls |= {"client_ca": pki.save(folder, "ca", ca)["certificate"], "client_certificate": "optional"}
    listener = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth, "tls": tls}
    sites.hub.first.settings["listeners"].append(listener)


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    folder = tmp_path_factory.mktemp("logins")
    port, closed_port = free_ports(2)
    ca = pki.issue("company", pki.IS_CA)  # without key usage, as from `openssl req -x509`
    with Sites(folder, stored=False) as sites:
        add_tls_listener(sites, folder, port, ca)
        proxy = sites.proxy.run(CompanyProxy(port))
        counted = Wire(sites.proxy, [sites.hub.first.port])
        urls = [f"wss://localhost:{port}/ws"]
        trust = {"ca": [str(folder / "ca.pem")]}
        distrust = {"ca": [pki.save(folder, "other", pki.issue_ca("other"))["certificate"]]}
        certificate = pki.save(folder, "site", pki.issue("certificate", by=ca))
        sites.edge.uplinks.clear()
        for name in ("ticket", "list", "proxied", "distrusting", "wrong"):
            sites.hub.admit(name)
        add_uplink(sites, "ticket", urls, ticket=ticket_of("ticket"), tls=trust)
        add_uplink(sites, "key", urls, private_key=PRIVATE_KEY.hex(), tls=trust, remote_realm="realm1")
        add_uplink(sites, "certificate", urls, tls={**trust, **certificate})
        add_uplink(sites, "list", [f"wss://localhost:{closed_port}/ws", *urls], ticket=ticket_of("list"), tls=trust)
        through = f"http://{PROXY_LOGIN}@{proxy.address}"
        hidden = [f"wss://localhost:{closed_port}/ws"]
        add_uplink(sites, "proxied", hidden, ticket=ticket_of("proxied"), tls=trust, proxy=through)
        add_uplink(sites, "distrusting", urls, ticket=ticket_of("distrusting"), tls=distrust)
        add_uplink(sites, "wrong", counted.urls, ticket="a wrong one")
        add_uplink(sites, "impostor", urls, tls={**trust, **certificate})
        add_uplink(sites, "ann", sites.wire.urls, ticket=ticket_of("ann"))
        started = time.monotonic()
        yield Scene(sites.start(), proxy, counted, started)


@pytest.mark.parametrize("name", ["ticket", "key", "certificate", "list", "proxied"])
def test_an_event_crosses(scene: Scene, name: str) -> None:
    sites = scene.sites
    with StateWatch(sites.edge, name) as watch, sites.edge.session() as ship, sites.hub.session() as office:
        watch.wait_for("up")
        office.subscribe(f"site.{name}.sensor")
        ship.publish(f"sensor.{name}")
        assert office.next(EVENT)[3]["publisher_authid"] == name


def test_the_proxy_gets_its_login(scene: Scene) -> None:
    (request, *_) = eventually(lambda: scene.proxy.asked, START_S, "a CONNECT request")
    assert f"Basic {base64.b64encode(PROXY_LOGIN.encode()).decode()}" in request


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("distrusting", "(?i:certificate)"),
        ("wrong", "refused the login"),
        ("impostor", "refused the login|does not accept this login"),
        ("ann", "lacks `relay: true`"),
    ],
)
def test_the_status_names_a_refusal(scene: Scene, name: str, cause: str) -> None:
    scene.sites.edge.wait_for_problem("uplink_refused", f"uplink {name} .*(?:{cause})")
    with StateWatch(scene.sites.edge, name) as watch:
        assert watch.next(EVENT)[4] == ["down"]


def test_nothing_crosses_for_a_role_without_relay(scene: Scene) -> None:
    sites = scene.sites
    sites.edge.wait_for_problem("uplink_refused", "uplink ann ")
    with sites.edge.session() as ship, sites.hub.session() as office:
        office.subscribe("site.ann.sensor")
        ship.publish("sensor.ann")
        with pytest.raises(TimeoutError):
            office.next(EVENT, 0.5)


def test_a_wrong_ticket_is_tried_ever_more_rarely(scene: Scene) -> None:
    eventually(lambda: scene.counted.accepted >= 3, START_S, "three attempts")
    assert scene.counted.accepted <= 1 + (time.monotonic() - scene.started) / 1.5


def test_no_secret_is_in_a_log_an_environment_or_a_command_line(scene: Scene) -> None:
    edge = scene.sites.edge
    edge.wait_for_problem("uplink_refused", "uplink wrong ")
    status = edge.first.status()
    files = [Path(f"/proc/{each['pid']}/{name}") for each in status["uplinks"] for name in ("environ", "cmdline")]
    text = edge.log() + "".join(each.read_text() for each in files)
    for secret in (ticket_of("ticket"), "a wrong one", PRIVATE_KEY.hex(), "proxy-password"):
        assert secret not in text
