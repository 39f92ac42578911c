"""Run the manual's load balancers as printed, each on a host of its own. Only addresses and paths are replaced."""

from __future__ import annotations

import contextlib
import re
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import yaml
from twisted.names import dns

from tests.chaos.namespaces import Host, run
from tests.chaos.nodes import CLIENT_PORT
from tests.endurance.cluster import MONITORING_PORT, FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Stage
from tests.integration import proxies
from tests.integration.proxies import Site, shown
from tests.support.nodes import MEANT, REALM, START_S, eventually
from tests.support.releases import ROOT
from tests.support.wampclient import WAIT_S, ConnectionEndedError, Session

DIRECT: Final = "direct"
_PORTS: Final = {"x-forwarded-for": 8081, "proxy-protocol": 8082}  # of the nodes' listeners for proxies


def _compose(site: Site) -> list[str]:
    text = (ROOT / "packaging/compose/haproxy.cfg").read_text()
    text = re.sub(r"(node-\d):8080", rf"\1:{_PORTS['proxy-protocol']}", text)
    return proxies.haproxy_command(site, text)


@dataclass(frozen=True)
class Example:
    """A setup from the manual."""

    programs: Sequence[Callable[[Site], list[str]]]
    header: str = "x-forwarded-for"
    has_tls: bool = False
    kernel: Sequence[str] = ("Busy clients",)  # the sections whose kernel settings its host gets


PROXIES: Final = {
    "HAProxy": Example([proxies.haproxy], "proxy-protocol"),
    "Compose": Example([_compose], "proxy-protocol"),
    "nginx": Example([proxies.nginx], has_tls=True, kernel=["nginx"]),
    "nginx-HAProxy": Example([proxies.relay, proxies.nginx_before_relay], has_tls=True),
    "Apache": Example([proxies.relay, proxies.apache], has_tls=True, kernel=["Busy clients", "Apache"]),
    "Caddy": Example([proxies.relay, proxies.caddy]),
    "stunnel": Example([proxies.relay, proxies.stunnel], "proxy-protocol", has_tls=True),
    "Varnish": Example([proxies.relay, proxies.varnish]),
}


@dataclass(frozen=True)
class Entrance:
    """A way into the cluster. One connection to each of its addresses, in turn, reaches each node once."""

    name: str
    addresses: Sequence[str]
    has_tls: bool = False
    has_only_http: bool = False

    def join(self, host: Host, address: str) -> Session:
        with host.inside():
            connection = socket.create_connection((address, CLIENT_PORT), WAIT_S)
        if self.has_tls:
            connection = proxies.trusting_context().wrap_socket(connection)
        return Session(CLIENT_PORT, connected=connection)

    def join_each_node(self, host: Host, stack: contextlib.ExitStack) -> list[Session]:
        return [stack.enter_context(self.join(host, address)) for address in self.addresses]


class Entrances(Feature):
    """The named load balancers, and the direct way. The listeners for proxies have the line for busy clients."""

    def __init__(self, names: Sequence[str]) -> None:
        self._names: Final = names
        self._entrances: Final[list[Entrance]] = []
        self.dns_answers = True

    def prepare(self, cluster: FeatureCluster) -> None:
        (patient,) = yaml.safe_load(shown("Busy clients", {}))["listeners"]
        trusted = [cluster.network.add(name).address for name in self._names]
        common = {"protocols": ["websocket", "rawsocket", "mqtt"], "auth": {"anonymous": {"role": MEANT["name"]}}}
        listeners = [{**common, "endpoint": f"tcp:{CLIENT_PORT}"}]
        for header, port in _PORTS.items():
            own = {"endpoint": f"tcp:{port}", "trusted_proxies": {"addresses": trusted, "header": header}}
            listeners.append({**common, **own, "protocols": ["websocket", "mqtt"], "limits": patient["limits"]})
        for node in cluster:
            node.settings["listeners"] = listeners
            node.settings["realms"] = [{"name": REALM, "roles": [MEANT], "session_details": "crossbar"}]
            node.settings["monitoring"] = {"endpoint": f"tcp:{MONITORING_PORT}"}

    def attend(self, stage: Stage) -> Iterator[None]:
        cluster = stage.cluster
        self._entrances.append(Entrance(DIRECT, list(cluster.addresses.values())))
        with contextlib.ExitStack() as stack:
            self._serve_names(cluster, stack)
            for name in self._names:
                self._entrances.append(_start(name, cluster, stack))
            yield

    def ready(self, cluster: FeatureCluster) -> list[Entrance]:
        """Wait until each entrance leads to all nodes, and has no client. Then return the entrances."""
        for entrance in self._entrances:
            what = f"{entrance.name} leads to all nodes"
            eventually(partial(_reaches_all, entrance, cluster), START_S, what, poll_s=1)
        eventually(lambda: not any(node.status()["sessions"] for node in cluster), START_S, "no sessions", poll_s=0.5)
        return self._entrances

    def _serve_names(self, cluster: FeatureCluster, stack: contextlib.ExitStack) -> None:
        """Resolve the names of the Compose file's nodes, as Docker's DNS server does."""
        addresses = {f"node-{number}".encode(): node.host.address for number, node in enumerate(cluster)}
        entrances = self

        class Handler(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                query, port = self.request
                if entrances.dns_answers:
                    port.sendto(_dns_answer(query, addresses), self.client_address)

        with cluster.clients.inside():
            server = stack.enter_context(socketserver.UDPServer((cluster.clients.address, 53), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)


def log_path(cluster: FeatureCluster, name: str) -> Path:
    return cluster.folder / f"{name}.log"


def _start(name: str, cluster: FeatureCluster, stack: contextlib.ExitStack) -> Entrance:
    example = PROXIES[name]
    host = cluster.network[name]
    host.use_name_service(cluster.clients.address)
    on_host = ["ip", "netns", "exec", host.namespace]
    for title in example.kernel:
        run(*on_host, "sysctl", "-p", "-", stdin=shown(title, {}, "ini"))
    nodes = [f"{node.host.address}:{_PORTS[example.header]}" for node in cluster]
    site = Site(cluster.folder / name, host.address, CLIENT_PORT, nodes)
    site.folder.mkdir()
    proxies.write_certificate(site.folder)
    log = stack.enter_context(log_path(cluster, name).open("wb"))
    for make in example.programs:
        process = subprocess.Popen([*on_host, *make(site)], cwd=site.folder, stdout=log, stderr=log)
        stack.callback(process.wait, START_S)
        stack.callback(process.terminate)
    return Entrance(name, [host.address] * len(nodes), example.has_tls, example.header == "x-forwarded-for")


def _reaches_all(entrance: Entrance, cluster: FeatureCluster) -> bool:
    try:
        with contextlib.ExitStack() as stack:
            sessions = entrance.join_each_node(cluster.clients, stack)
    except (OSError, ConnectionEndedError):
        return False
    return {node_of(session) for session in sessions} == set(cluster.nodes)


def node_of(session: Session) -> str:
    return str(session.welcome["authextra"]["x_cb_node"])


def _dns_answer(query: bytes, addresses: dict[bytes, str]) -> bytes:
    request = dns.Message()
    request.fromStr(query)
    response = dns.Message(request.id, answer=1, recAv=1)
    response.queries = request.queries
    for question in request.queries:
        name = question.name.name
        if question.type == dns.A and name in addresses:
            response.answers.append(dns.RRHeader(name, payload=dns.Record_A(addresses[name])))
    return bytes(response.toStr())
