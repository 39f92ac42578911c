"""The nodes of a scenario, each on a host of its own."""

from __future__ import annotations

import contextlib
import copy
import json
import os
import re
import sys
from collections.abc import Sequence
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

from tests.chaos.namespaces import run
from tests.chaos.nodes import CLIENT_PORT, HostCluster, HostNode
from tests.chaos.proxy import Proxy
from tests.endurance.feature import Config, Feature
from tests.endurance.load import TOKEN_SECRET
from tests.endurance.scenario import Setup
from tests.support.nodes import MEANT
from wampha.cli.configure import certs
from wampha.ledger.timing import Timing

MONITORING_PORT: Final = 9180
WAMPHA: Final = str(Path(sys.executable).with_name("wampha"))
_DEFAULT_TIMEOUT_S: Final = 0.5  # of elections
# `features/queues.py` checks these losses.
_OF_FLOODS: Final = ("inbox_events_dropped", "mqtt_messages_missed", "queue_filling")


def faketime() -> Path | None:
    """Return the path of libfaketime if it is installed."""
    return next(iter(sorted(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))), None)


class FeatureCluster(HostCluster):
    def __init__(self, directory: Path, setup: Setup, features: Sequence[Feature], realm: str) -> None:
        """The load's `realm` is created from a template if it is below `tenants.`."""
        self.setup: Final = setup
        self.resources: Final = contextlib.ExitStack()  # they outlive the nodes
        self.proxy: Final = self.resources.enter_context(Proxy()) if setup.proxied else None
        super().__init__(directory, setup.voters, setup.observers, proxy=self.proxy, named=setup.named)
        self.addresses: Final = {node.name: node.host.address for node in self}
        self._timeout_s: Final = setup.election_timeout_s or _DEFAULT_TIMEOUT_S
        self.death_s: Final = Timing.of(self._timeout_s).silence_s  # a node that is silent for so long is dead
        for node in self:
            if node.name in setup.workers:
                node.settings["node"]["workers"] = setup.workers[node.name]
            if len(self.nodes) == 1:
                del node.settings["cluster"]
            if setup.full:
                config = self._configure(node, realm)
                for feature in features:
                    feature.configure(config)
        self._features: Final = features
        self.prepare()

    def cluster_settings(self, name: str) -> dict[str, Any]:
        timeout_s = self.setup.election_timeout_s
        return super().cluster_settings(name) | ({"election_timeout_s": timeout_s} if timeout_s else {})

    def _node(self, name: str) -> HostNode:
        node = super()._node(name)
        node.settings["node"]["run_dir"] = str(self.folder / f"{name}.run") if self.setup.run_dir else None
        if not self.setup.waits_for_disks:
            node.settings.setdefault("limits", {})["acknowledge_on_disk"] = False
        return node

    def prepare(self) -> None:
        for feature in self._features:
            feature.prepare(self)

    def __exit__(self, kind: object, *rest: object) -> None:
        """Stop the nodes, and check their logs. Those of a full cluster are killed, and their logs were read."""
        with self.resources:
            if not self.setup.full:
                super().__exit__(kind, *rest)
                return
            with contextlib.closing(self.network):
                for node in self:
                    node.kill() if node.running() else None

    def _configure(self, node: HostNode, realm_name: str) -> Config:
        name, settings = node.name, node.settings
        node.forks_children = True
        realm = {"name": realm_name, "roles": [copy.deepcopy(MEANT)], "session_details": "crossbar"}
        if realm_name.startswith("tenants."):
            realm["name"], settings["realm_templates"] = "tenants.*", [realm]
        else:
            settings["realms"].append(realm)
        settings["node"] |= {"data_dir": f"{name}.data", "run_dir": f"{name}.run", "drain": {"spread_s": 1}}
        settings["monitoring"] = {"endpoint": f"tcp:{MONITORING_PORT}"}
        settings["limits"]["order_wait_s"] = 2 * self._timeout_s  # as the manual advises
        self.use_tls(node)
        del settings["cluster"]["secret"]  # so a link proves that the certificates are used
        issuer = {"issuer": "endurance", "audience": "wampha", "secret": TOKEN_SECRET}
        settings["tokens"] = {"users": issuer | {"role": MEANT["name"]}}
        listener = {
            "endpoint": f"tcp:{CLIENT_PORT}",
            "auth": {"anonymous": {"role": MEANT["name"]}, "ticket": {"tokens": ["users"]}},
            "paths": [{"path": "/ws", "type": "websocket"}],
        }
        settings["listeners"] = [listener]
        return Config(self.folder, settings, realm, listener, realm_name, self.clients.address)

    def use_tls(self, node: HostNode) -> None:
        name, authority = node.name, certs.Authority.of(self.folder, nodes=True)
        certs.write(self.folder, name, *authority.sign(name, [node.host.address], 2))
        node.settings["cluster"]["tls"] = {"certificate": f"{name}.pem", "key": f"{name}.key", "ca": "node-ca.pem"}

    def workers(self, node: HostNode) -> int:
        return self.setup.workers.get(node.name, 1)

    def fake_clock(self, name: str) -> None:
        """Run a node under libfaketime, which slows it down. Call this before its start."""
        assert faketime(), "libfaketime is missing; on Debian: apt-get install libfaketime"
        self.set_clock(self[name], 0)
        self[name].environment.update(
            LD_PRELOAD=str(faketime()),
            FAKETIME_TIMESTAMP_FILE=str(self.folder / f"{name}.clock"),
            FAKETIME_NO_CACHE="1",
            FAKETIME_DONT_FAKE_MONOTONIC="1",
            FAKETIME_FORCE_MONOTONIC_FIX="0",  # with this workaround, a thread's wait for the GIL never times out
            NO_FAKE_STAT="1",  # a real clock step does not change the times of files
        )

    def set_clock(self, node: HostNode, offset_s: int) -> None:
        """Set the difference between a node's wall clock and the machine's."""
        (new := self.folder / "new.clock").write_text(f"{offset_s:+d}\n")
        new.replace(self.folder / f"{node.name}.clock")

    def write_settings(self, node: HostNode) -> None:
        """Write a running node's configuration for its next reload."""
        (self.folder / f"{node.name}.yaml").write_text(json.dumps(node.settings))

    def get(self, node: HostNode, path: str, timeout_s: float = 5) -> tuple[int, str]:
        """Request a page of the monitoring port. The status is 0 if the node does not answer."""
        connection = HTTPConnection(node.host.address, MONITORING_PORT, timeout=timeout_s)
        try:
            with self.clients.inside(), contextlib.closing(connection):
                connection.request("GET", path)
                response = connection.getresponse()
                return response.status, response.read().decode()
        except (OSError, HTTPException) as error:
            return 0, repr(error)

    def report(self) -> dict[str, Any]:
        """Return the cluster's status, or nothing if the first node does not answer."""
        status, body = self.get(self["a"], "/status")
        return dict(json.loads(body)) if status == 200 else {}

    def problems(self) -> list[str]:
        """Return the reasons why an operator would not call the cluster healthy."""
        for node in self:
            status, body = self.get(node, "/readyz")
            if status != 200:
                return [f"{node.name} is not ready: {body.strip()}"]
        report = self.report()
        ready = {node["name"] for node in report.get("nodes", ()) if node["ready"]}
        expected = {*_OF_FLOODS, "jobs_failed"}  # the load has jobs that must fail
        problems = [each for each in report.get("problems", ()) if each["kind"] not in expected]
        return [
            *(f"{name} is not ready in the status" for name in self.nodes if name not in ready),
            *(f"{each['node']}: {each['kind']}: {each['message']}" for each in problems),
        ]

    def pids(self, node: HostNode) -> list[int]:
        """Return the processes that a fault of a node hits besides the node: in a full cluster, all on its host."""
        pids = run("ip", "netns", "pids", node.host.namespace).split() if self.setup.full else []
        return sorted(set(map(int, pids)) - {os.getpid(), node.pid})

    def worker_pid(self, node: HostNode, number: int) -> int:
        return int(re.findall(rf"worker {number} was started, pid (\d+)", node.log())[-1])
