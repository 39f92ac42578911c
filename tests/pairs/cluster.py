"""Configure a cluster of three nodes that has nearly all features turned on."""

from __future__ import annotations

import json
import os
import shutil
import signal
import ssl
import urllib.request
from pathlib import Path
from typing import Any, Final, NamedTuple

from cryptography.hazmat.primitives import hashes

from tests.support.nodes import ALL_RIGHTS, MEANT, REALM, START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports
from wampha import certs

RATE_PER_S: Final = 20  # of the role `throttled`
LISTENERS: Final = ("web", "forwarded", "proxied")


class Setup(NamedTuple):
    """The features that differ between the configurations."""

    name: str
    workers: int
    realm: str  # of the load
    data_dir: bool = False


SETUPS: Final = (
    Setup("workers", workers=2, realm="tenants.acme", data_dir=True),
    Setup("tenants", workers=1, realm="tenants.acme"),
    Setup("fixed-realm", workers=1, realm="shop"),
)


class FeatureCluster(Cluster):
    def __init__(self, folder: Path, setup: Setup, python: str | None) -> None:
        """`python` is the interpreter of another installation, which then runs the nodes."""
        super().__init__(folder)
        self.folder: Final = folder
        self.setup: Final = setup
        self.ports: Final[dict[str, dict[str, int]]] = {}  # node -> listener or "monitoring" -> port
        self._fingerprint = self._write_certificates()
        shutil.copy(Path(__file__).with_name("backend.py"), folder)
        for name in self.voters:
            self.peer_ports[name] = _consecutive_ports(setup.workers)
        for node in self:
            names = (*LISTENERS, "monitoring")
            self.ports[node.name] = dict(zip(names, (node.port, *free_ports(3)), strict=True))
            node.settings.update(self._settings(node.name))
            node.prefix.extend([python] if python else [])

    def client_context(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.folder / "ca.pem")
        context.load_cert_chain(self.folder / "device.pem", self.folder / "device.key")
        return context

    def get(self, node: NodeProcess, path: str) -> str:
        """Return a page of the node's monitoring port, or an empty string if the node does not answer with 200."""
        try:
            url = f"http://127.0.0.1:{self.ports[node.name]['monitoring']}{path}"
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
                return str(response.read().decode())
        except OSError:
            return ""

    def wait_until_ready(self, node: NodeProcess) -> None:
        """Wait as an operator should: until the node is ready, and its backend has joined."""
        eventually(lambda: self.get(node, "/readyz"), START_S, f"{node.name} is ready", node.log)
        eventually(lambda: _has_backend(node.log()), START_S, f"the backend of {node.name} joins", node.log)

    def restart(self, node: NodeProcess) -> None:
        node.ask_to_end()
        node.exit_status()
        self.wait_until_ready(node.launch())

    def add_realm(self, name: str) -> None:
        """Add a realm to all running nodes by a reload."""
        for node in self:
            node.settings["realms"].append({"name": name, "roles": [ALL_RIGHTS]})
            (self.folder / f"{node.name}.yaml").write_text(json.dumps(node.settings))
            os.kill(node.pid, signal.SIGHUP)

    def _write_certificates(self) -> str:
        """Write the certificates of nodes, listeners and clients. Return the fingerprint of the client's."""
        of_nodes, of_clients = (certs.Authority.of(self.folder, nodes=nodes) for nodes in (True, False))
        for name in self.voters:
            certs.write(self.folder, name, *of_nodes.sign(name, ["127.0.0.1"], 1))
        certs.write(self.folder, "listener", *of_clients.sign("localhost", ["127.0.0.1"], 1))
        key, certificate = of_clients.sign("device", [], 1)
        certs.write(self.folder, "device", key, certificate)
        return certificate.fingerprint(hashes.SHA256()).hex(":").upper()

    def _settings(self, name: str) -> dict[str, Any]:
        setup, tenants = self.setup, self.setup.realm.startswith("tenants.")
        cluster = self.cluster_settings(name)
        cluster["tls"] = {"certificate": f"{name}.pem", "key": f"{name}.key", "ca": "node-ca.pem"}
        del cluster["secret"]  # so links prove that the certificates are used
        own = {"workers": setup.workers, "data_dir": f"data-{name}" if setup.data_dir else None}
        backend = {"class": "backend.Hosted", "realm": setup.realm, "role": "anonymous"}
        return {
            "node": {"name": name, "drain": {"spread_s": 1}, **own},
            "cluster": cluster,
            "monitoring": {"endpoint": f"tcp:{self.ports[name]['monitoring']}:interface=127.0.0.1"},
            "realms": [{"name": REALM, "roles": [ALL_RIGHTS]}, *([] if tenants else [_realm(setup.realm)])],
            "realm_templates": [_realm("tenants.*")] if tenants else [],
            "listeners": self._listeners(self.ports[name]),
            "components": [
                {"name": "each", **backend, "extra": {"procedure": "load.each", "logins": True}},
                {"name": "one", **backend, "run": "one", "extra": {"procedure": "load.one", "logins": False}},
            ],
        }

    def _listeners(self, ports: dict[str, int]) -> list[dict[str, Any]]:
        ticket = {"type": "dynamic", "authenticator": "login.authenticate"}
        auth = {"anonymous": {"role": "anonymous"}, "ticket": ticket, "cookie": {}}
        bridge = {"realm": self.setup.realm, "role": "anonymous"}
        paths = [
            {"path": "/ws", "type": "websocket"},
            {"path": "/lp", "type": "longpoll"},
            {"path": "/publish", "type": "publisher", **bridge},
            {"path": "/call", "type": "caller", **bridge},
        ]
        device = {"device": {"certificate-sha256": self._fingerprint, "role": "anonymous"}}
        own: dict[str, dict[str, Any]] = {
            "web": {},
            "forwarded": {
                "trusted_proxies": {"addresses": ["127.0.0.1"], "header": "x-forwarded-for"},
                "protocols": ["websocket"],
            },
            "proxied": {
                "trusted_proxies": {"addresses": ["127.0.0.1"], "header": "proxy-protocol"},
                "tls": {"certificate": "listener.pem", "key": "listener.key", "client_ca": "ca.pem"},
                "auth": {**auth, "tls": {"principals": device}},
            },
        }
        common = {"auth": auth, "compression": True, "paths": paths}
        return [{"endpoint": f"tcp:{ports[name]}:interface=127.0.0.1", **common, **own[name]} for name in LISTENERS]


def _realm(name: str) -> dict[str, Any]:
    limits = {"session_messages_per_s": RATE_PER_S, "session_messages_burst": 5}
    return {
        "name": name,
        "roles": [
            MEANT,
            {**MEANT, "name": "throttled", "limits": limits},
            {"name": "authorized", "authorizer": "login.authorize"},
        ],
        "resumable_sessions": {},
        "call_queue_max": 1000,
        "history": [{"uri": "load.kept", "limit": 100}],
    }


def _consecutive_ports(count: int) -> int:
    """Return the first of `count` consecutive free ports."""
    while (ports := free_ports(count))[-1] - ports[0] != count - 1:
        pass
    return ports[0]


def _has_backend(log: str) -> bool:
    return log.rfind("as each") > log.rfind("each was stopped")
