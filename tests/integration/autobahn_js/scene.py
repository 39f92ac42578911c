"""Three nodes behind the manual's HAProxy, and the AutobahnJS programs of this directory."""

from __future__ import annotations

import json
import select
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from tests.integration import proxies
from tests.support import pki
from tests.support.commands import WAMPHA
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import MEANT, REALM, START_S, Cluster, eventually
from tests.support.ports import free_ports
from tests.support.releases import ROOT

HERE: Final = Path(__file__).parent
NEWEST: Final = ROOT / "tests/integration/js"  # a directory whose node_modules has that AutobahnJS
OLDEST: Final = HERE / "oldest"
QUICK: Final = {"heartbeatS": 2}  # the options of the guide
SERIALIZERS: Final = ("json", "msgpack", "cbor")
PUBLIC_KEY: Final = Ed25519PrivateKey.from_private_bytes(b"\x11" * 32).public_key().public_bytes_raw().hex()
ROLE: Final = {
    "name": "user",
    "permissions": [{**each, "disclose": {"caller": True, "publisher": True}} for each in MEANT["permissions"]],
}
LOGINS: Final[dict[str, dict[str, Any]]] = {
    "anonymous": {"role": "user"},
    "ticket": {"principals": {"ann": {"ticket": "secret", "role": "user"}}},
    "wampcra": {"users": {"bob": {"secret": "secret", "role": "user"}}},
    "cryptosign": {"principals": {"eve": {"authorized_keys": [PUBLIC_KEY], "role": "user", "realm": REALM}}},
}


class Program:
    """A program that answers each command with a line of JSON; see library.js."""

    def __init__(self, stack: ExitStack, name: str, modules: Path = NEWEST, **plan: Any) -> None:
        command = ["node", "--no-deprecation", str(HERE / name), json.dumps({"modules": str(modules), **plan})]
        self._process: Final = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        stack.enter_context(self._process)
        stack.callback(self._process.kill)
        self._read("its start")

    def ask(self, command: str) -> Any:
        assert self._process.stdin is not None
        self._process.stdin.write(f"{command}\n".encode())
        return self._read(command)

    def _read(self, what: str) -> Any:
        output = self._process.stdout
        assert output is not None
        line = b""
        while not line.endswith(b"\n"):
            assert select.select([output], [], [], 2 * START_S)[0], f"the program hangs at {what}"
            part = output.read(65536)
            assert part, f"the program has ended at {what}"
            line += part
        return json.loads(line)


class Scene:
    """A cluster whose nodes also have a listener with TLS and client certificates."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.cluster: Final = Cluster(folder)
        self.urls: Final = [node.url for node in self.cluster]
        self._folder: Final = folder
        self._stack: Final = stack
        self._tls_ports: Final = free_ports(3)
        self._health_ports: Final = free_ports(3)
        self.tls_urls: Final = [f"wss://localhost:{port}/ws" for port in self._tls_ports]
        ca = pki.issue_ca("ca")
        device = pki.save(folder, "device", pki.issue("device", by=ca))
        ca_file = pki.save(folder, "ca", ca)["certificate"]
        self.client_tls: Final = {"ca": ca_file, "cert": device["certificate"], "key": device["key"]}
        self._router_tls: Final = pki.save(folder, "router", pki.issue("localhost", by=ca))
        self._configure()
        stack.callback(self.cluster.tear_down)
        wait_until_ready(*self.cluster.start())

    def _configure(self) -> None:
        tls = {**self._router_tls, "client_ca": self.client_tls["ca"]}
        for node, tls_port, health_port in zip(self.cluster, self._tls_ports, self._health_ports, strict=True):
            node.settings["node"]["run_dir"] = str(self._folder / node.name)
            node.settings["monitoring"] = {"endpoint": f"tcp:{health_port}:interface=127.0.0.1"}
            node.settings["realms"] = [{"name": REALM, "roles": [ROLE]}]
            listeners = node.settings["listeners"]
            listeners[0].update(auth={**LOGINS, "cookie": {}}, origins=["http://127.0.0.1:*"])
            listeners.append(
                {"endpoint": f"tcp:{tls_port}:interface=127.0.0.1", "tls": tls, "auth": {"tls": {"role": "user"}}}
            )

    def start_balancer(self) -> tuple[str, int]:
        """Start HAProxy. Return its URL with TLS, and its port without."""
        tls_port, port = free_ports(2)
        pem = self._folder / "balancer.pem"
        pem.write_text("".join(Path(file).read_text() for file in self._router_tls.values()))
        changes = {
            "bind :8080": f"bind 127.0.0.1:{tls_port} ssl crt {pem}\n    bind 127.0.0.1:{port}",
            "check port 9180": "check",
            " send-proxy-v2": "",  # the other clients reach the same listeners directly
        }
        for number, node in enumerate(self.cluster):
            changes[f"10.1.0.1{number}:8080"] = f"127.0.0.1:{node.port} port {self._health_ports[number]}"
        site = proxies.Site(self._folder, "127.0.0.1", port, [])
        command = proxies.haproxy_command(site, proxies.shown("HAProxy", changes))
        process = self._stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        self._stack.callback(process.kill)
        eventually(lambda: proxies.answers(port), START_S, "HAProxy")
        return f"wss://localhost:{tls_port}/ws", port

    def restart(self, name: str) -> None:
        node = self.cluster[name]
        node.stop()
        wait_until_ready(node.launch())

    def rebalance(self, *urls: str) -> dict[str, Any]:
        """Run `wampha rebalance` for the hosts of these URLs, and return its report."""
        hosts = [f"--host={url.split('/')[2]}" for url in urls]
        command = [*WAMPHA, "rebalance", "--json", *hosts, "--socket", str(self._folder / "a/admin.sock")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=3 * START_S, check=False)
        assert done.stdout, done.stderr
        report: dict[str, Any] = json.loads(done.stdout)
        return report
