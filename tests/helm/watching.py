"""Real Prometheus watches three real nodes with the rules that the chart installs, and alerts fire for their causes.

    python -m tests.helm.watching             # alerts wait as long as the rules say: ten minutes

The test runs the same steps with the rules' waiting times divided by 60. Needs `make promtool`.
"""

from __future__ import annotations

import json
import math
import os
import re
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from tests.helm.charts import CHART, render
from tests.helm.pods import of_kind
from tests.helm.scraper import Prometheus, hurried
from tests.support.nodes import ALL_RIGHTS, Cluster, eventually
from tests.support.wampclient import ABORT, EVENT, HELLO, ROLES, ConnectionEndedError, Session, connect
from tests.support.watched import Watched
from wampha.certs import CA, Authority, write

JOB: Final = "infra/router-wampha"  # what the chart calls a release `router` in the namespace `infra`
CHALLENGE, AUTHENTICATE = 4, 5
DAYS: Final = 10  # until the nodes' certificates end
HOT: Final = "test.hot"
DEAF: Final = "deaf"  # a realm in which a client that does not read loses events
EXPIRES: Final = {("WamphaCertificateExpires", name) for name in "abc"}


def chart_rules() -> dict[str, Any]:
    """The rules of the chart's PrometheusRule."""
    (rule,) = of_kind(render({"monitoring": {"rules": {"enabled": True}}}), "PrometheusRule")
    spec: dict[str, Any] = rule["spec"]
    return spec


class Scene:
    """Three nodes with certificates that end soon, a Prometheus that watches them, and what is done to them."""

    def __init__(self, folder: Path, *, hurry: float, interval_s: int) -> None:
        self.cluster: Final = Cluster(folder)
        self._watched: Final = Watched(self.cluster, folder)
        self._patience_s: Final = 20 + 900 / hurry
        authority = Authority.new(DAYS)
        write(folder, CA, authority.key, authority.certificate)
        for node in self.cluster:
            write(folder, node.name, *authority.sign(node.name, ["127.0.0.1"], DAYS))
            tls = {"certificate": f"{node.name}.pem", "key": f"{node.name}.key", "ca": f"{CA}.pem"}
            del node.settings["cluster"]["secret"]
            node.settings["cluster"]["tls"] = tls
            node.settings["realms"].append({"name": DEAF, "roles": [ALL_RIGHTS], "slow_clients": "drop_newest"})
            node.settings["listeners"][0]["auth"]["ticket"] = {
                "principals": {"joe": {"ticket": "good", "role": ALL_RIGHTS["name"]}}
            }
            node.settings["limits"] = {
                "client_queue_bytes_max": 65536,
                "message_bytes_max": 65536,
                "ping_timeout_s": 3600.0,  # who does not read does not answer either
            }
        rules = hurried(chart_rules(), hurry)
        self.prometheus: Final = Prometheus(folder / "prometheus", JOB, self._watched.ports, rules, interval_s)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Nodes and Prometheus run; at the end no log may have an error that nobody caused."""
        try:
            self.cluster.start()
            with self.prometheus:
                yield
                assert self.prometheus.log() == ""
        finally:
            self.cluster.end()
        self.cluster.check_logs()

    def traffic(self) -> None:
        """Events and calls from node to node and a wrong ticket, so that there is something to show."""
        with self.cluster["a"].session() as one, self.cluster["b"].session() as other:
            one.subscribe("test.topic")
            one.register("test.procedure")
            for number in range(20):
                other.publish("test.topic", [number])
                assert one.next(EVENT)[4] == [number]
                other.call("wampha.cluster.nodes")
        self._guess()

    def _guess(self) -> None:
        guess = connect(self.cluster["a"].port, "rawsocket")
        try:
            guess.send([HELLO, "realm1", {"authmethods": ["ticket"], "authid": "joe", "roles": ROLES}])
            try:
                assert guess.receive()[0] == CHALLENGE
            except ConnectionEndedError:  # who has guessed often is sent away unheard, to try again later
                return
            guess.send([AUTHENTICATE, "bad", {}])
            assert guess.receive()[0] == ABORT
        finally:
            guess.close()

    def fires(self, *expected: tuple[str, str], meanwhile: Callable[[], None] = lambda: None) -> float:
        """Wait until these alerts fire, and do something at each look; gives after how many seconds."""
        began = time.monotonic()

        def told() -> str:
            return f"of {sorted(expected)} only {sorted(self.prometheus.firing())} fires\n{self.prometheus.log()}"

        def fired() -> bool:
            meanwhile()
            return set(expected) <= self.prometheus.firing()

        eventually(fired, self._patience_s, "alerts fire", told)
        return time.monotonic() - began

    def calms(self, *names: str) -> float:
        """Wait until alerts of these names fire no more; gives after how many seconds."""
        began = time.monotonic()

        def over() -> bool:
            return not {name for name, _ in self.prometheus.firing()} & set(names)

        eventually(over, self._patience_s, f"{names} fire no more", lambda: str(self.prometheus.firing()))
        return time.monotonic() - began

    # ---- what is asked

    def check_rules(self) -> None:
        """Prometheus has all rules of the chart and can evaluate each of them."""
        wanted = {rule["alert"] for group in chart_rules()["groups"] for rule in group["rules"]}
        assert set(self.prometheus.rules()) == wanted

        def evaluated() -> bool:
            return all(rule["health"] == "ok" for rule in self.prometheus.rules().values())

        eventually(evaluated, self._patience_s, "every rule is evaluated", lambda: str(self.prometheus.rules()))

    def check_up(self, *names: str) -> None:
        """These nodes are scraped, the others are not reached."""

        def seen() -> bool:
            up = {labels["instance"]: value for labels, value in self.prometheus.ask(f'up{{job="{JOB}"}}')}
            return up == {name: float(name in names) for name in "abc"}

        eventually(seen, self._patience_s, f"{names} are up")

    def check_dashboard(self, window: str) -> int:
        """Every query of the dashboard gives numbers with the labels of its legend; gives how many there are."""
        dashboard = json.loads((CHART / "files" / "dashboard.json").read_text())
        assert self.prometheus.label_values("job", "wampha_build_info") == [JOB]
        assert self.prometheus.label_values("instance", f'wampha_build_info{{job="{JOB}"}}') == list("abc")
        targets = [(panel["title"], each) for panel in dashboard["panels"] for each in panel.get("targets", ())]

        def without_numbers() -> list[str]:
            return [f"{title}: {each['expr']}" for title, each in targets if not self._shows(each, window)]

        def all_show() -> bool:
            self.traffic()
            return not without_numbers()

        eventually(
            all_show,
            self._patience_s,
            "every query gives numbers",
            lambda: "\n".join(without_numbers()),
        )
        return len(targets)

    def _shows(self, target: dict[str, str], window: str) -> bool:
        found = self.prometheus.ask(_filled(target["expr"], window))
        wanted = set(re.findall(r"\{\{(\w+)\}\}", target["legendFormat"]))
        return any(not math.isnan(value) for _, value in found) and all(wanted <= set(labels) for labels, _ in found)

    # ---- what is done

    def spoil_configuration(self) -> None:
        """Node a is told to read a configuration that it cannot use."""
        node = self.cluster["a"]
        node.expect_log(r"wampha\.config#error")
        path = node.log_path.with_name("a.yaml")
        good = path.read_text()
        path.write_text(good.replace('"realms"', '"relms"', 1))
        os.kill(node.pid, signal.SIGHUP)
        node.wait_for_log("relms")
        path.write_text(good)

    @contextmanager
    def deaf_client(self) -> Iterator[Callable[[], None]]:
        """A client of node a that does not read, and has been sent more than it can be; what is given sends it more."""
        with (
            Session(self.cluster["a"].port, "rawsocket", realm=DEAF) as deaf,
            Session(self.cluster["c"].port, "rawsocket", realm=DEAF) as publisher,
        ):
            deaf.subscribe(HOT)

            for number in range(1000):
                publisher.publish(HOT, [number, "x" * 8000])
            yield lambda: publisher.publish(HOT, ["one more"])


def _filled(query: str, window: str) -> str:
    """What Grafana makes of a query when all nodes are shown."""
    values = {"$job": JOB, "$instance": ".*", "$__rate_interval": window, "$__range": "1h"}
    for name, value in values.items():
        query = query.replace(name, value)
    return query


def play(scene: Scene, window: str, tell: Callable[[str], None]) -> None:
    """Everything in turn; AssertionError when an alert does not fire, or fires for nothing."""
    scene.check_up("a", "b", "c")
    scene.check_rules()
    tell(f"certificates that end in {DAYS} days: {scene.fires(*EXPIRES):.0f} s")
    tell(f"{scene.check_dashboard(window)} queries of the dashboard give what their legends show")
    assert scene.prometheus.firing() == EXPIRES
    scene.spoil_configuration()
    tell(f"a configuration that cannot be used: {scene.fires(('WamphaConfigRefused', 'a')):.0f} s")
    with scene.deaf_client() as publish:
        scene.cluster["b"].kill()
        down = [("WamphaNodeDown", "b"), ("WamphaLinkDown", "a"), ("WamphaLinkDown", "c")]
        tell(f"a node is killed: {scene.fires(*down, meanwhile=publish):.0f} s")
        deaf = ("WamphaEventsDropped", "a")
        tell(f"a client that does not read: {scene.fires(deaf, meanwhile=publish):.0f} s")
    scene.check_up("a", "c")


def lose_quorum(scene: Scene, tell: Callable[[str], None]) -> None:
    """After `play`, in which b was killed: c stands still, and both come back."""
    scene.cluster["c"].pause()
    alone = [("WamphaNoLeader", ""), ("WamphaNodeSuspended", "a"), ("WamphaNodeDown", "c")]
    tell(f"the second of three stands still: {scene.fires(*alone):.0f} s")
    scene.cluster["c"].resume()
    scene.cluster["b"].launch()
    gone = ("WamphaNoLeader", "WamphaNodeSuspended", "WamphaNodeDown", "WamphaLinkDown")
    tell(f"all are back, and these alerts end: {scene.calms(*gone):.0f} s")
    scene.check_up("a", "b", "c")


def main() -> int:
    """Print what happens."""
    began = time.monotonic()

    def tell(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} {line}", flush=True)

    with tempfile.TemporaryDirectory() as folder:
        scene = Scene(Path(folder), hurry=1, interval_s=5)
        with scene.running():
            play(scene, "30s", tell)
            lose_quorum(scene, tell)
    return 0


if __name__ == "__main__":
    sys.exit(main())
