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
from tests.support.pki import Issued, issue
from tests.support.sites import HISTORIES, SHIP, SITE_ROLE, ticket_of, uplink_settings
from tests.support.wampclient import ABORT, CALL, EVENT, HELLO, ROLES, ConnectionEndedError, Session, connect
from tests.support.watched import Watched
from wampha.cli.configure.certs import CA, Authority, write

JOB: Final = "infra/router-wampha"  # the chart's job name for release `router` in namespace `infra`
CHALLENGE, AUTHENTICATE = 4, 5
DAYS: Final = 10  # until the nodes' certificates expire
HOT: Final = "test.hot"
QUEUE: Final = {"name": "mail", "uri": "test.job", "call": "test.worker"}
DEAF: Final = "deaf"  # a realm that drops events for slow clients
LINKED: Final = ("edge", "hub")  # realms with an uplink between them
UPLINK: Final = {"realm": "edge", "remote_realm": "hub"}
PRINCIPALS: Final = {
    "joe": {"ticket": "good", "role": ALL_RIGHTS["name"]},
    SHIP: {"ticket": ticket_of(SHIP), "role": SITE_ROLE["name"]},
}
EXPIRES: Final = {("WamphaCertificateExpires", name) for name in "abc"}


def chart_rules() -> dict[str, Any]:
    """The rules of the chart's PrometheusRule."""
    (rule,) = of_kind(render({"monitoring": {"rules": {"enabled": True}}}), "PrometheusRule")
    spec: dict[str, Any] = rule["spec"]
    return spec


class Scene:
    """Three nodes whose certificates expire soon, a Prometheus that scrapes them, and the faults to inject."""

    def __init__(self, folder: Path, *, hurry: float, interval_s: int) -> None:
        self.cluster: Final = Cluster(folder, patient=False)  # the scenes wait for leases to expire
        self._watched: Final = Watched(self.cluster, folder)
        self._patience_s: Final = 20 + 900 / hurry
        authority = Authority.new(DAYS)
        write(folder, CA, authority.key, authority.certificate)
        for node in self.cluster:
            write(
                folder,
                node.name,
                *issue(node.name, by=[Issued(authority.key, authority.certificate)], days=DAYS, age_days=355)[0],
            )
            tls = {"certificate": f"{node.name}.pem", "key": f"{node.name}.key", "ca": f"{CA}.pem"}
            del node.settings["cluster"]["secret"]
            node.settings["cluster"]["tls"] = tls
            node.settings["realms"][0]["queues"] = [QUEUE]
            node.settings["realms"].append({"name": DEAF, "roles": [ALL_RIGHTS], "slow_clients": "drop_newest"})
            node.settings["listeners"][0]["auth"]["ticket"] = {"principals": PRINCIPALS}
            node.settings["realms"] += [{"name": name, "roles": [SITE_ROLE], "history": HISTORIES} for name in LINKED]
            node.settings["uplinks"] = [{**uplink_settings([each.url for each in self.cluster]), **UPLINK}]
            node.settings["limits"] = {
                "client_queue_bytes_max": 65536,
                "message_bytes_max": 65536,
                "ping_timeout_s": 3600.0,  # a client that does not read cannot answer pings
            }
        rules = hurried(chart_rules(), hurry)
        self.prometheus: Final = Prometheus(folder / "prometheus", JOB, self._watched.ports, rules, interval_s)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run the nodes and Prometheus. Afterwards, check the logs for unexpected errors."""
        try:
            self.cluster.start()
            with self.prometheus:
                yield
                assert self.prometheus.log() == ""
        finally:
            self.cluster.end()
        self.cluster.check_logs()

    def traffic(self) -> None:
        """Generate data for the dashboard: events and calls across nodes, jobs, and a failed login."""
        with self.cluster["a"].session() as one, self.cluster["b"].session() as other:
            one.subscribe("test.topic")
            one.register("test.procedure")
            for number in range(20):
                other.publish("test.topic", [number])
                assert one.next(EVENT)[4] == [number]
                request = other.start(CALL, {}, "test.procedure", [number])
                one.answer_invocation()
                other.answer(request)
            one.register(QUEUE["call"])
            other.publish(QUEUE["uri"], ["tomorrow"], _delay_s=86_400)
            other.publish(QUEUE["uri"], ["now"])
            one.answer_invocation()
        self._guess()

    def _guess(self) -> None:
        guess = connect(self.cluster["a"].port, "rawsocket")
        try:
            guess.send([HELLO, "realm1", {"authmethods": ["ticket"], "authid": "joe", "roles": ROLES}])
            try:
                assert guess.receive()[0] == CHALLENGE
            except ConnectionEndedError:  # repeated failed logins are rate limited
                return
            guess.send([AUTHENTICATE, "bad", {}])
            assert guess.receive()[0] == ABORT
        finally:
            guess.close()

    def fires(self, *expected: tuple[str, str], meanwhile: Callable[[], None] = lambda: None) -> float:
        """Wait until these alerts fire, and call `meanwhile` at each poll. Return the seconds waited."""
        began = time.monotonic()

        def told() -> str:
            return f"of {sorted(expected)} only {sorted(self.prometheus.firing())} fires\n{self.prometheus.log()}"

        def fired() -> bool:
            meanwhile()
            return set(expected) <= self.prometheus.firing()

        eventually(fired, self._patience_s, "alerts fire", told)
        return time.monotonic() - began

    def calms(self, *names: str) -> float:
        """Wait until the named alerts stop firing. Return the seconds waited."""
        began = time.monotonic()

        def over() -> bool:
            return not {name for name, _ in self.prometheus.firing()} & set(names)

        eventually(over, self._patience_s, f"{names} fire no more", lambda: str(self.prometheus.firing()))
        return time.monotonic() - began

    # ---- checks

    def check_rules(self) -> None:
        """Prometheus has all rules of the chart and can evaluate each of them."""
        wanted = {rule["alert"] for group in chart_rules()["groups"] for rule in group["rules"]}
        assert set(self.prometheus.rules()) == wanted

        def evaluated() -> bool:
            return all(rule["health"] == "ok" for rule in self.prometheus.rules().values())

        eventually(evaluated, self._patience_s, "every rule is evaluated", lambda: str(self.prometheus.rules()))

    def check_up(self, *names: str) -> None:
        """Check that exactly these nodes are scraped successfully."""

        def seen() -> bool:
            up = {labels["instance"]: value for labels, value in self.prometheus.ask(f'up{{job="{JOB}"}}')}
            return up == {name: float(name in names) for name in "abc"}

        eventually(seen, self._patience_s, f"{names} are up")

    def check_dashboard(self, window: str) -> int:
        """Check that every dashboard query returns data with its legend's labels. Return the number of queries."""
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

    # ---- faults

    def spoil_configuration(self) -> None:
        """Make node a reload an invalid configuration."""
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
        """Overflow the queue of a client on node a that does not read. Yield a function that sends one more event."""
        with (
            Session(self.cluster["a"].port, "rawsocket", realm=DEAF) as deaf,
            Session(self.cluster["c"].port, "rawsocket", realm=DEAF) as publisher,
        ):
            deaf.subscribe(HOT)

            for number in range(1000):
                publisher.publish(HOT, [number, "x" * 8000])
            yield lambda: publisher.publish(HOT, ["one more"])


def _filled(query: str, window: str) -> str:
    """Fill in Grafana's variables, with all nodes selected."""
    values = {"$job": JOB, "$instance": ".*", "$__rate_interval": window, "$__range": "1h"}
    for name, value in values.items():
        query = query.replace(name, value)
    return query


def play(scene: Scene, window: str, tell: Callable[[str], None]) -> None:
    """Run all steps. Raise AssertionError if an alert is missing or fires without cause."""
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
    """Freeze c after `play` has killed b, then restore both."""
    scene.cluster["c"].pause()
    alone = [("WamphaNoLeader", ""), ("WamphaNodeSuspended", "a"), ("WamphaNodeDown", "c")]
    tell(f"the second of three stands still: {scene.fires(*alone):.0f} s")
    scene.cluster["c"].resume()
    scene.cluster["b"].launch()
    gone = ("WamphaNoLeader", "WamphaNodeSuspended", "WamphaNodeDown", "WamphaLinkDown")
    tell(f"all are back, and these alerts end: {scene.calms(*gone):.0f} s")
    scene.check_up("a", "b", "c")


def main() -> int:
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
