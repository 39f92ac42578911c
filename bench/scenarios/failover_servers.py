"""The clusters of `failover.py`. Each node has its own host, so that its packets can vanish."""

from __future__ import annotations

import os
import signal
from abc import ABC, abstractmethod
from collections.abc import Mapping
from functools import partial
from typing import Final

from bench.peers.stored_load import NatsClient
from bench.rig.brokers import Nats
from bench.rig.process import Peer
from bench.rig.routers import Crossbar
from bench.scenarios import crossbar_links
from bench.scenarios import failover_autobahn as autobahn
from bench.scenarios import failover_clients as clients
from tests.chaos.namespaces import Network
from tests.chaos.nodes import PEER_PORT, HostCluster
from tests.integration import proxies
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, eventually

RESTART: Final = "Planned restart"
CRASH: Final = "Crash"
POWER: Final = "Power failure"
_ANY_ADDRESS: Final = "0.0.0.0"  # of the node's own network namespace
_MONITORING_PORT: Final = 9180  # the manual's HAProxy checks it


class Servers(ABC):
    """The nodes of one product. All methods block."""

    libraries: dict[str, clients.Library]  # label in the table -> its client

    def __init__(self, network: Network, nodes: Mapping[str, NodeProcess]) -> None:
        self.nodes: Final = nodes  # name of a host -> its node
        self._network: Final = network

    @abstractmethod
    def victim(self) -> str:
        """Wait until the cluster tolerates a failure, and return the host that should fail."""

    def address(self, host: str) -> str:
        return f"{self._network[host].address}:{self.nodes[host].port}"

    def start(self, *hosts: str) -> None:
        """Start the nodes of these hosts, and wait until they accept clients."""
        for host in hosts:
            self.nodes[host].wait_for_end()
            self._network.plug(host)
            with self._network[host].inside():
                self.nodes[host].launch()
        for host in hosts:
            with self._network[host].inside():
                self.nodes[host].wait_until_serving()

    def fail(self, host: str, failure: str) -> None:
        if failure == RESTART:
            self._ask_to_stop(self.nodes[host])
            return
        if failure == POWER:
            self._network.unplug(host)  # first, so that the kernel cannot announce the closed connections
        self.nodes[host].kill()

    def _ask_to_stop(self, node: NodeProcess) -> None:
        node.ask_to_end()


class WamphaServers(Servers):
    """Three voters with an ordered history and repeatable procedures. The leader fails."""

    def __init__(self, cluster: HostCluster) -> None:
        super().__init__(cluster.network, cluster.nodes)
        self.libraries = {
            "Wampha, own client": clients.PackageClient,
            "Wampha, Autobahn with the layer": autobahn.LayerClient,
            "Wampha, tuned Autobahn": autobahn.TunedAutobahnClient,
        }
        self._cluster: Final = cluster
        principal = {"ticket": clients.LOGIN, "role": ALL_RIGHTS["name"]}
        for node in cluster:
            node.settings["listeners"][0]["auth"]["ticket"] = {"principals": {clients.LOGIN: principal}}
            realm = node.settings["realms"][0]
            realm["history"] = [{"uri": f"{clients.STORED}.*", "limit": 10_000, "ordered": True}]
            realm["procedures"] = [{"uri": f"{clients.CALL}.*", "repeatable": True}]

    def victim(self) -> str:
        self._cluster.wait_until_whole()
        return self._cluster.leader().name


class BalancedWamphaServers(WamphaServers):
    """The same with the manual's HAProxy on a further host. Only Autobahn with default settings connects through it."""

    def __init__(self, cluster: HostCluster) -> None:
        super().__init__(cluster)
        self._host: Final = cluster.network.add("haproxy")
        self._haproxy: Final = Peer("haproxy", proxies.answers)
        addresses = {name: self.address(name) for name in self.nodes}
        site = proxies.Site(self._haproxy.directory, _ANY_ADDRESS, self._haproxy.port, list(addresses.values()))
        self._haproxy.command = proxies.haproxy(site)
        balancer = autobahn.LoadBalancer(f"{self._host.address}:{site.port}", addresses)
        self.libraries["Wampha, default Autobahn"] = partial(autobahn.DefaultAutobahnClient, balancer=balancer)
        trusted = {"addresses": [self._host.address], "header": "proxy-protocol"}
        for node in cluster:
            node.settings["listeners"][0]["trusted_proxies"] = trusted
            node.settings["monitoring"] = {"endpoint": f"tcp:{_MONITORING_PORT}"}
            node.settings["realms"][0]["session_details"] = "crossbar"  # so that WELCOME names the node

    def start(self, *hosts: str) -> None:
        """Start these nodes, and then HAProxy unless it runs."""
        super().start(*hosts)
        if not self._haproxy.running():
            with self._host.inside():
                self._haproxy.launch()
                self._haproxy.wait_until_serving()


class ImpatientWamphaServers(WamphaServers):
    """The same with the manual's lines for a shorter power failure."""

    def __init__(self, cluster: HostCluster) -> None:
        super().__init__(cluster)
        self.libraries = {
            "Wampha with short timeouts, own client": clients.ImpatientPackageClient,
            "Wampha with short timeouts, tuned Autobahn": autobahn.ImpatientAutobahnClient,
        }
        for node in cluster:
            node.settings["cluster"]["dead_after_s"] = 2


class CrossbarServers(Servers):
    """Two nodes with a router link. The one that dials fails."""

    def __init__(self, network: Network) -> None:
        addresses = [network.add(host).address for host in crossbar_links.NODES]
        nodes = crossbar_links.nodes(Crossbar(interface=_ANY_ADDRESS), addresses)
        super().__init__(network, dict(zip(crossbar_links.NODES, nodes, strict=True)))
        self.libraries = {"Crossbar.io, tuned Autobahn": autobahn.CrossbarClient}

    def victim(self) -> str:
        return crossbar_links.NODES[0]


class NatsServers(Servers):
    """Three servers with a stream in files that has three replicas. The stream's leader fails."""

    def __init__(self, network: Network) -> None:
        hosts = ("nats1", "nats2", "nats3")
        links = [f"{network.add(host).address}:{PEER_PORT}" for host in hosts]
        routes = [f"nats://{link}" for link in links]
        nodes = {}
        for host, link in zip(hosts, links, strict=True):
            nodes[host] = Nats(_ANY_ADDRESS).node(
                server_name=host,
                jetstream={"store_dir": "data"},
                cluster={"name": "bench", "listen": link, "routes": routes},
                ping_interval=f"{clients.PING_S}s",
            )
        super().__init__(network, nodes)
        self.libraries = {"NATS, tuned nats-py": clients.NatsPyClient}

    def victim(self) -> str:
        return eventually(self._leader_of_whole_stream, START_S, "three current replicas", poll_s=0.5)

    def _leader_of_whole_stream(self) -> str | None:
        """Create the stream unless it exists. Return its leader if both other replicas are current."""
        with self._network["nats1"].inside():
            admin = NatsClient(self.nodes["nats1"])
        stream = {"name": clients.STREAM, "subjects": [f"{clients.STORED}.*"], "storage": "file", "num_replicas": 3}
        with admin.socket:
            admin.ask(f"$JS.API.STREAM.CREATE.{clients.STREAM}", stream)
            state = admin.ask(f"$JS.API.STREAM.INFO.{clients.STREAM}", {})["cluster"]
        if all(replica["current"] for replica in state["replicas"]):
            return state.get("leader")
        return None

    def _ask_to_stop(self, node: NodeProcess) -> None:
        os.kill(node.pid, signal.SIGUSR2)  # "lame duck mode", in which the server hands over and warns its clients
