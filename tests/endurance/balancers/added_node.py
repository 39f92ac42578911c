"""Add an observer by the steps of docs/operate/changes.md, while the clients of `crowd.mjs` work."""

from __future__ import annotations

import json
import os
import re
import select
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.chaos.nodes import HostNode
from tests.endurance.cluster import MONITORING_PORT, WAMPHA, FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.load import TOKEN_SECRET
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.integration import proxies
from tests.support import warm
from tests.support.nodes import REALM, START_S, eventually
from wampha.cli.configure import certs

HAPROXY: Final = "HAProxy"
RANDOM: Final = "random"  # like a Kubernetes Service
URLS: Final = "URLs"
# HAProxy draws from a hash ring, which is uneven with small weights.
_RANDOM_CHOICE: Final = {"balance roundrobin": "balance random(1)", "default-server": "default-server weight 256"}
_PORT: Final = 8443
_PATIENCE_S: Final = 300.0  # for all clients to connect, and for the command
_DEVIATION_PERCENT_MAX: Final = 15
_MOVES_PER_IDEAL_MAX: Final = 1.3


class AddedNode(Feature):
    """Users log in with TLS and tokens, and have an authorizer. Each publishes and calls once in `period_s`."""

    def __init__(self, entrance: str, users: int, period_s: float) -> None:
        self._entrance: Final = entrance
        self._users: Final = users
        self._period_s: Final = period_s
        self._processes: Final = ExitStack()
        self._proxy_pid: int | None = None

    def prepare(self, cluster: FeatureCluster) -> None:
        self._cluster = cluster
        self._balancer = cluster.network.add(HAPROXY)
        self._added = cluster.observer("d")
        entrances = [node.host for node in cluster] if self._entrance == URLS else [self._balancer]
        addresses = [each.address for each in entrances]
        self._hosts = [f"{address}:{_PORT}" for address in addresses]
        authority = certs.Authority.of(cluster.folder, nodes=False)
        certs.write(cluster.folder, "router", *authority.sign("router", addresses, 1))
        for node in cluster:
            self._configure(node.settings)
        del cluster.nodes[self._added.name]  # it starts later

    def _configure(self, settings: dict[str, Any]) -> None:
        procedures = [{"uri": uri, "allow": {"register": True}} for uri in ("authorize", "count", "work")]
        roles = {"user": {"authorizer": "authorize"}, "backend": {"permissions": procedures}}
        listener = {
            "endpoint": f"tcp:{_PORT}",
            "tls": {"certificate": "router.pem", "key": "router.key"},
            "auth": {"ticket": {"tokens": list(roles)}},
        }
        if self._entrance != URLS:
            listener["trusted_proxies"] = {"addresses": [self._balancer.address], "header": "proxy-protocol"}
        settings["listeners"].append(listener)
        settings["monitoring"] = {"endpoint": f"tcp:{MONITORING_PORT}"}
        settings["tokens"] = {
            name: {"issuer": name, "audience": "wampha", "secret": TOKEN_SECRET, "role": name} for name in roles
        }
        settings["tokens"]["backend"]["authid_prefix"] = "backend:"
        realm = settings["realms"][0]
        realm["roles"] = [*realm["roles"], *({"name": name, **rules} for name, rules in roles.items())]
        realm["presence"] = [{"uri": "room.*"}]
        realm["queues"] = [{"name": "jobs", "uri": "jobs", "call": "work"}]

    def attend(self, stage: Stage) -> Iterator[None]:
        urls = [f"wss://{host}/ws" for host in self._hosts]
        plan = {"urls": urls, "realm": REALM, "secret": TOKEN_SECRET, "users": self._users, "period_s": self._period_s}
        with self._processes:
            self._start_balancer([])
            with stage.cluster.clients.inside():
                self._crowd = self._start(["node", str(Path(__file__).with_name("crowd.mjs")), json.dumps(plan)])
            self._read_report()
            yield
            report = self._ask_crowd("stop")
        for kind, count in report["counts"].items():
            stage.total(f"{kind}s that arrived", count)
            assert count, f"no {kind} has arrived"
        stage.none("faults that a client noticed", len(report["faults"]))
        stage.broken(*report["faults"])

    def watch(self, trial: Trial) -> Watching:
        yield Phase.HEALED
        self._add_node()
        time.sleep(self._period_s)  # each user's first messages wait for the authorizer
        self._ask_crowd("report")
        time.sleep(self._period_s)
        self._record_waits(trial, "before the command")
        assert self._noted_nodes() == [self._added.name], "the status must note the empty node"
        before = self._sessions()
        began = time.monotonic()
        self._rebalance()
        trial.most("time of the command", time.monotonic() - began, "s")
        moves = self._moves()
        self._judge_spread(trial, before, moves)
        self._rebalance()
        self._record_waits(trial, "during the command")
        trial.none("moves of a second run", self._moves() - moves)
        assert self._moves() == moves, "a second run has moved sessions"
        assert not self._noted_nodes(), "the status still notes an empty node"

    # ---- the operator's steps

    def _add_node(self) -> None:
        cluster = self._cluster
        cluster.nodes[self._added.name] = self._added.launch()
        eventually(lambda: cluster.get(self._added, "/readyz")[0] == 200, START_S, "the new node is ready", poll_s=0.3)
        self._start_balancer([self._added])

    def _start_balancer(self, further: list[HostNode]) -> None:
        """Start or reload the manual's HAProxy, for the voters and these nodes."""
        if self._entrance == URLS:
            return
        voters = [f"{self._cluster[name].host.address}:{_PORT}" for name in self._cluster.voters]
        site = proxies.Site(self._cluster.folder, self._balancer.address, _PORT, voters)
        changes = {"bind :8080": f"bind {site.endpoint}"}
        if self._entrance == RANDOM:
            changes |= _RANDOM_CHOICE
        text = proxies.haproxy_example(site, "HAProxy", changes)
        for node in further:
            text = re.sub(r"server node-2 .*", rf"\g<0>\n    server {node.name} {node.host.address}:{_PORT}", text)
        command = [*proxies.haproxy_command(site, text), "-n", str(2 * self._users)]
        if self._proxy_pid:
            command += ["-sf", str(self._proxy_pid)]
        with self._balancer.inside():
            self._proxy_pid = self._start(command).pid

    def _rebalance(self) -> None:
        options = [f"--host={host}" for host in self._hosts]
        result = warm.run([WAMPHA, "rebalance", *options, "-c", str(self._cluster.folder / "a.yaml")], _PATIENCE_S)
        print(result.stdout, flush=True)
        assert result.returncode == 0, f"wampha rebalance failed: {result.stderr!r}"

    # ---- observations, which don't rely on the command's own report

    def _sessions(self) -> list[int]:
        return [node.status()["sessions"] for node in self._cluster]

    def _moves(self) -> int:
        return sum(node.status()["counters"].get("moves_arrived", 0) for node in self._cluster)

    def _noted_nodes(self) -> list[str]:
        return [note["node"] for note in self._cluster.report()["notes"] if note["kind"] == "node_nearly_empty"]

    def _judge_spread(self, trial: Trial, before: list[int], moves: int) -> None:
        after = self._sessions()
        average = statistics.mean(after)
        ideal = sum(count - average for count in before if count > average)
        deviation_percent = 100 * max(abs(count - average) for count in after) / average
        trial.total("sessions that moved", moves)
        trial.most("moves per ideal move", moves / ideal)
        trial.most("largest deviation from the average", deviation_percent, "%")
        if deviation_percent > _DEVIATION_PERCENT_MAX or not 0 < moves <= _MOVES_PER_IDEAL_MAX * ideal:
            trial.broken(f"{moves} moves have changed the nodes' sessions from {before} to {after}")

    def _record_waits(self, trial: Trial, when: str) -> None:
        report = self._ask_crowd("report")
        trial.most(f"longest block of the clients' event loop {when}", report["blocked_s"], "s")
        for kind, wait_s in sorted(report["waits"].items()):
            trial.most(f"longest wait {when}, for one {kind}", wait_s, "s")

    # ---- programs

    def _start(self, command: list[str]) -> subprocess.Popen[str]:
        folder = self._cluster.folder
        environment = os.environ | {"NODE_EXTRA_CA_CERTS": str(folder / "ca.pem")}
        with (folder / "programs.log").open("ab") as log:
            pipe = subprocess.PIPE
            # Linux can share CPU time by session, and each node has its own.
            process = subprocess.Popen(
                command, env=environment, stdin=pipe, stdout=pipe, stderr=log, text=True, start_new_session=True
            )
        self._processes.enter_context(process)
        self._processes.callback(process.kill)
        return process

    def _ask_crowd(self, command: str) -> Any:
        print(command, file=self._crowd.stdin, flush=True)
        return self._read_report()

    def _read_report(self) -> Any:
        output = self._crowd.stdout
        assert output and select.select([output], [], [], _PATIENCE_S)[0], "the clients send no report"
        line = output.readline()
        assert line, (self._cluster.folder / "programs.log").read_text()
        return json.loads(line)
