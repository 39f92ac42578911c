"""A cluster and a client host, from which all nodes share one address, as behind a load balancer."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.chaos.namespaces import run
from tests.chaos.nodes import CLIENT_PORT, HostCluster, HostNode

ADDRESS: Final = "10.203.0.200"  # the service address; exists only on the clients' host
AUTHENTICATOR: Final = "com.example.authenticate"


class Deployment:
    """One node or three, with the default configuration. Use as a context manager, which stops them."""

    def __init__(self, folder: Path, *, cluster: bool = False) -> None:
        self.nodes: Final = HostCluster(folder, "abc" if cluster else "a")
        self.clients: Final = self.nodes.clients
        for node in self.nodes:
            node.settings["listeners"][0]["paths"] = [{"path": "/lp", "type": "longpoll"}]
            auth = node.settings["listeners"][0]["auth"]
            auth["ticket"] = {"type": "dynamic", "authenticator": AUTHENTICATOR}
            if not cluster:
                del node.settings["cluster"]
        self._tell("ip", "address", "add", f"{ADDRESS}/32", "dev", "lo")
        self.lead_to(self.nodes)

    def __enter__(self) -> Deployment:
        try:
            self.nodes.start()
            if len(self.nodes.nodes) > 1:
                self.nodes.wait_until_whole()
        except BaseException as error:
            self.nodes.__exit__(type(error))
            raise
        return self

    def __exit__(self, *error: object) -> None:
        self.nodes.__exit__(*error)

    def lead_to(self, nodes: Iterable[HostNode]) -> None:
        """Route each new connection to one of these nodes, at random."""
        places = ", ".join(f"{number} : {node.host.address}" for number, node in enumerate(nodes))
        count = places.count(":")
        rules = (
            "table ip service {}\ndelete table ip service\n"
            "table ip service { chain output { type nat hook output priority -100;\n"
            f"ip daddr {ADDRESS} tcp dport {CLIENT_PORT} dnat to numgen random mod {count} map {{ {places} }}\n}}\n"
            'chain postrouting { type nat hook postrouting priority 100; oifname "eth0" masquerade\n}\n}\n'
        )
        self._tell("nft", "-f", "-", stdin=rules)

    def _tell(self, *command: str, stdin: str | None = None) -> None:
        run("ip", "netns", "exec", self.clients.namespace, *command, stdin=stdin)
