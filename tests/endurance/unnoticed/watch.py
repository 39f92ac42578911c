"""Users of the client packages, who must not notice a rolling restart."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.endurance.cluster import MONITORING_PORT, FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.load import TOKEN_SECRET
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.integration import proxies
from tests.integration.packages.web import site
from tests.support.browser import browser
from tests.support.nodes import REALM, START_S
from tests.support.releases import ROOT
from tests.support.wampclient import EVENT, Session
from wampha.cli.configure import certs

_HERE: Final = Path(__file__).parent
_DIST: Final = ROOT / "clients/js/dist"
_PROXIED_PORT: Final = 8082
_USERS: Final = ("asyncio", "blocking", "twisted", "node", "chromium")
_WORKERS: Final = ("worker-1", "worker-2")
_CHECKED_S: Final = 2.0  # HAProxy has then seen that a node is ready
_LAST_JOBS_S: Final = 3.0
_START_USER: Final = """
const [{ Client }, { run }] = await Promise.all([import("%s"), import("%s")]);
await run(Client, %s, "%s");
"""

Reports = dict[str, dict[str, Any]]  # by the program's name


class PackageUsers(Feature):
    """Five users, a single backend and two job workers log in with tokens, through the manual's HAProxy with TLS."""

    def prepare(self, cluster: FeatureCluster) -> None:
        self._balancer = cluster.network.add("HAProxy")
        allowed = dict.fromkeys(("call", "register", "publish", "subscribe", "presence"), True)
        role = {"name": "member", "permissions": [{"uri": uri, "allow": allowed} for uri in ("*", "wamp.*", "work")]}
        listener = {
            "endpoint": f"tcp:{_PROXIED_PORT}",
            "trusted_proxies": {"addresses": [self._balancer.address], "header": "proxy-protocol"},
            "auth": {"ticket": {"tokens": ["users"]}},
            "origins": ["http://127.0.0.1:*"],
        }
        issuer = {"issuer": "endurance", "audience": "wampha", "secret": TOKEN_SECRET, "role": role["name"]}
        for node in cluster:
            node.forks_children = True
            node.settings["tokens"] = {"users": issuer}
            node.settings["monitoring"] = {"endpoint": f"tcp:{MONITORING_PORT}"}
            node.settings["listeners"].append(listener)
            realm = node.settings["realms"][0]
            realm["roles"] = [*realm["roles"], role]
            realm["presence"] = [{"uri": "room"}]
            realm["queues"] = [{"name": "jobs", "uri": "jobs", "call": "work"}]

    def attend(self, stage: Stage) -> Iterator[None]:
        cluster = stage.cluster
        with ExitStack() as stack:
            self._start_balancer(cluster, stack)
            with cluster["a"].session() as operator:
                operator.subscribe("reports")
                with cluster.clients.inside():
                    self._start_programs(cluster.folder, stack)
                _read_reports(operator)
            _command(cluster, "start")
            time.sleep(_CHECKED_S)
            yield
            _command(cluster, "stop")
            time.sleep(_LAST_JOBS_S)
            _judge(stage, _command(cluster, "report"))

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        trial.times("a node stops after", time.monotonic() - trial.began)
        yield Phase.HEALED
        time.sleep(_CHECKED_S)

    def _start_balancer(self, cluster: FeatureCluster, stack: ExitStack) -> None:
        folder = cluster.folder
        address = self._balancer.address
        certs.write(folder, "proxy", *certs.Authority.of(folder, nodes=False).sign("proxy", [address], 1))
        (folder / "proxy.key").rename(folder / "proxy.pem.key")  # HAProxy looks for it there
        place = proxies.Site(folder, address, 443, [f"{node.host.address}:{_PROXIED_PORT}" for node in cluster])
        tls = {"bind :8080": f"bind {place.endpoint} ssl crt {folder}/proxy.pem", "send-proxy-v2": "send-proxy-v2-ssl"}
        with self._balancer.inside():
            _start(proxies.haproxy_command(place, proxies.haproxy_example(place, "HAProxy", tls)), folder, stack)

    def _start_programs(self, folder: Path, stack: ExitStack) -> None:
        tokens = {"secret": TOKEN_SECRET, "claims": {"iss": "endurance", "aud": "wampha"}, "token_s": 20}
        url = f"wss://{self._balancer.address}/ws"
        plan = json.dumps({"url": url, "realm": REALM, "period_s": 0.1, "parts": 40, **tokens})
        python = [sys.executable, str(_HERE / "programs.py"), plan]
        _start([*python, "asyncio", "backend", "asyncio", "blocking", _WORKERS[0]], folder, stack)
        _start([*python, "twisted", "twisted", _WORKERS[1]], folder, stack)
        script = _START_USER % (_DIST / "node.js", _HERE / "user.mjs", plan, "node")
        _start(["node", "--input-type=module", "-e", script], folder, stack)

        shutil.copy(_DIST / "wampha-client.js", folder)
        shutil.copy(_HERE / "user.mjs", folder)
        script = _START_USER % ("./wampha-client.js", "./user.mjs", plan, "chromium")
        (folder / "index.html").write_text(f'<script type="module">{script}</script>')
        open_tab = stack.enter_context(browser(folder))
        page = stack.enter_context(open_tab())
        page.call("Network.disable")  # it would report each message
        page.call("Security.setIgnoreCertificateErrors", ignore=True)
        page.show(stack.enter_context(site(folder)))


def _start(command: list[str], folder: Path, stack: ExitStack) -> None:
    trust = dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), str(folder / "ca.pem"))
    environment = os.environ | trust | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    with (folder / "programs.log").open("ab") as log:
        process = stack.enter_context(subprocess.Popen(command, env=environment, stdout=log, stderr=log))
    stack.callback(process.kill)


def _command(cluster: FeatureCluster, command: str) -> Reports:
    with cluster["a"].session() as operator:
        operator.subscribe("reports")
        operator.publish("operator", [command])
        return _read_reports(operator)


def _read_reports(operator: Session) -> Reports:
    return dict(operator.next(EVENT, START_S)[4] for _ in ("backend", *_USERS, *_WORKERS))


def _judge(stage: Stage, reports: Reports) -> None:
    problems = [f"{name} {fault}" for name, report in reports.items() for fault in report["faults"]]
    for name in _USERS:
        counts = reports[name]["counts"]
        stage.total("calls, and as many plain events", counts["calls"])
        stage.total("streams of 4 s, and as many jobs", counts["streams"])
        for kind, pause_s in reports[name]["pauses"].items():
            stage.most(f"longest wait for one {kind}", pause_s, "s")
        for receiver in ("backend", *_USERS):
            problems += _compare(f"from {name} to {receiver}", reports[receiver]["got"].get(name, []), counts["calls"])
        starts = [number for worker in _WORKERS for number in reports[worker]["got"].get(name, [])]
        problems += _compare(f"the jobs of {name}", sorted(starts), counts["streams"])
    stage.none("faults that a user, the backend or a job noticed", len(problems))
    stage.broken(*problems)


def _compare(what: str, got: list[int], count: int) -> list[str]:
    """Return a problem unless the numbers from 1 to `count` have arrived once and in order."""
    sent = list(range(1, count + 1))
    if sent and got == sent:
        return []
    missed = sorted(set(sent) - set(got))
    return [
        f"{what}: {count} sent, {len(got) - len(set(got))} doubled, missed {missed}, in order: {got == sorted(got)}"
    ]
