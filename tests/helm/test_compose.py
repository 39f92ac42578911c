"""docker-compose.yml: each node's configuration, what is mounted, and the balancer in front of three real nodes.

The tests cannot pull the Prometheus and Grafana images, so they only read those configuration files.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.helm.balancer import Balancer, Target
from tests.helm.containers import START_S, Container, Network
from tests.support.nodes import error_lines, eventually
from tests.support.wampclient import EVENT, ConnectionEndedError, Session
from tools.chart import generate
from wampha.config.load import load
from wampha.transport.browsers import LOCAL_ORIGINS

ROOT: Final = Path(__file__).parents[2]
FOLDER: Final = ROOT / "packaging" / "compose"
COMPOSE: Final[dict[str, Any]] = yaml.safe_load((ROOT / "docker-compose.yml").read_text())
NODES: Final = {name: service for name, service in COMPOSE["services"].items() if name.startswith("node-")}
CONFIGURATION: Final = (FOLDER / "haproxy.cfg").read_text()


def environment(name: str) -> dict[str, str]:
    """The variables of a node when the user has set none."""
    given: dict[str, str] = NODES[name]["environment"]
    return {key: re.sub(r"\$\{\w+:-(.*)\}", r"\1", value) for key, value in given.items()}


def test_the_configuration_fits_each_of_three_nodes() -> None:
    found = {name: load(FOLDER / "node.yaml", environment(name)) for name in NODES}
    for name, settings in found.items():
        assert settings.node.name == name and settings.cluster is not None
        voters = {voter.name: voter.address for voter in settings.cluster.voters}
        assert voters[name] == settings.cluster.advertise
        assert set(voters) == set(found)
        assert settings.limits.acknowledge_on_disk and settings.cluster.require_intact_majority
        assert set(LOCAL_ORIGINS) <= set(settings.listeners[0].origins)


def test_every_mounted_file_is_there() -> None:
    mounts = [mount for service in COMPOSE["services"].values() for mount in service.get("volumes", [])]
    files = [mount for mount in mounts if mount.startswith("./")]
    assert len(files) == 8
    assert [mount for mount in files if not (ROOT / mount.split(":")[0]).exists()] == []


def test_each_node_has_its_own_volume_for_its_data() -> None:
    data_dir = load(FOLDER / "node.yaml", environment("node-0")).node.data_dir
    mounts = [service["volumes"][1] for service in NODES.values()]
    assert mounts == [f"{volume}:{data_dir}" for volume in COMPOSE["volumes"]]


def test_one_service_builds_the_image_of_all_nodes() -> None:
    """Parallel builds of one tag fail with Docker's containerd image store."""
    assert [name for name, service in COMPOSE["services"].items() if "build" in service] == ["node-0"]
    assert len({service["image"] for service in NODES.values()}) == 1
    assert {service["pull_policy"] for service in NODES.values()} == {"never"}


def test_each_node_has_a_temporary_directory() -> None:
    assert all("/tmp" in [each.split(":")[0] for each in service["tmpfs"]] for service in NODES.values())


def test_alerts_are_those_of_the_chart() -> None:
    assert (FOLDER / "alerts.yaml").read_text() == generate.compose_alerts_text(), "run: make chart"


def test_ports_are_bound_to_loopback() -> None:
    ports = [port for service in COMPOSE["services"].values() for port in service["ports"]]
    assert len(set(ports)) == 7
    assert [port for port in ports if not port.startswith("127.0.0.1:")] == []


def test_a_node_has_time_to_drain() -> None:
    settings = load(FOLDER / "node.yaml", environment("node-0"))
    for service in NODES.values():
        assert int(service["stop_grace_period"].removesuffix("s")) >= settings.node.drain.deadline_s + 3


def test_prometheus_scrapes_the_ports_of_the_nodes() -> None:
    (job,) = yaml.safe_load((FOLDER / "prometheus.yaml").read_text())["scrape_configs"]
    (targets,) = job["static_configs"]
    settings = load(FOLDER / "node.yaml", environment("node-0"))
    assert settings.monitoring is not None
    port = settings.monitoring.endpoint.split(":")[1]
    assert targets["targets"] == [f"{name}:{port}" for name in NODES]
    servers = re.findall(r"^ +server (\S+) (\S+)$", CONFIGURATION, re.MULTILINE)
    assert servers == [(name, f"{name}:8080") for name in NODES] * 2  # in both backends
    assert f"check port {port}" in CONFIGURATION


@pytest.mark.parametrize(
    "file", ["packaging/compose/haproxy.cfg", "docs/operate/load-balancers.md", "docs/reference/proxies.md"]
)
def test_each_haproxy_has_the_lines_for_dead_and_full_nodes(file: str) -> None:
    """`make faults ONLY=balancers` and integration/test_proxies.py test their effect."""
    text = (ROOT / file).read_text()
    assert text.count("http-check expect status 200 error-status L7OKC") == text.count("httpchk GET /readyz") == 1
    assert re.findall(r"(?m)^ +balance (.*)", text) == ["roundrobin"]  # so that a full node locks no client out
    checks = "inter 1s fastinter 2s fall 3 rise 1 on-marked-down shutdown-sessions"
    assert text.count(checks) == text.count("default-server")


# ---- really run


@pytest.fixture(scope="module")
def haproxy() -> str:
    """Return the path of `haproxy`. If it is missing, skip the test."""
    found = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
    if found is None:
        pytest.skip("`haproxy` is missing; on Debian: make container-tools")
    return found


@pytest.fixture(scope="module")
def nodes(image: str, network: Network, tmp_path_factory: Any) -> Iterator[dict[str, Container]]:
    """The three nodes as the file describes them."""
    file = tmp_path_factory.mktemp("compose") / "node.yaml"
    shutil.copy(FOLDER / "node.yaml", file)
    file.chmod(0o644)
    running = {}
    for name, service in NODES.items():
        variables = [part for pair in environment(name).items() for part in ("--env", "=".join(pair))]
        mount = service["volumes"][0].replace("./packaging/compose", str(file.parent), 1)
        running[name] = network.run(
            # Docker mounts no tmpfs of its own on a read-only file system; podman does, over /run.
            *(name, image, "--read-only", "--read-only-tmpfs=false"),
            *("--cap-drop=all", "--security-opt=no-new-privileges"),
            *(f"--tmpfs={each}" for each in service["tmpfs"]),
            *("--volume", mount, *variables),
            *("--tmpfs", service["volumes"][1].split(":")[1]),  # a volume would outlive the test
        )
    yield running
    logs = {name: node.logs() for name, node in running.items()}
    for node in running.values():
        node.remove()
    for name, log in logs.items():
        assert error_lines(log) == [], name


@pytest.fixture(scope="module")
def way(haproxy: str, nodes: dict[str, Container], network: Network, tmp_path_factory: Any) -> Iterator[Balancer]:
    """Run HAProxy with the compose file's configuration next to the nodes, and forward a local port to it."""
    place = tmp_path_factory.mktemp("haproxy") / "haproxy.cfg"
    place.write_text(CONFIGURATION.replace("parse-resolv-conf", f"nameserver pods {network.address(1)}:53"))
    with network.host.inside():
        process = subprocess.Popen([haproxy, "-db", "-f", str(place)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    try:
        with Balancer(network.host, lambda: [Target("balancer", "127.0.0.1", 8080)]) as found:
            yield found
    finally:
        process.terminate()
        process.wait(START_S)
        if process.stdout:
            process.stdout.close()


def joined(way: Balancer) -> Session:
    """Retry until a session opens, and return it."""

    def attempt() -> Session | None:
        try:
            return way.session("websocket")
        except (OSError, ConnectionEndedError):
            return None

    session: Session = eventually(attempt, START_S, "a session through the balancer")
    return session


def test_the_load_balancer_sends_clients_only_to_serving_nodes(way: Balancer, nodes: dict[str, Container]) -> None:
    with joined(way) as first, joined(way) as second:
        first.subscribe("test.topic")
        second.publish("test.topic", [1])
        assert first.next(EVENT)[4] == [1]
    before = nodes["node-1"].address()
    assert nodes["node-1"].stop(30) in (0, 143)
    for _ in range(6):
        joined(way).leave()
    nodes["node-1"].start()
    assert nodes["node-1"].address() != before

    def at_its_new_address() -> bool:
        joined(way).leave()
        return _metric(nodes["node-1"], "wampha_sessions_opened_total") > 0

    eventually(at_its_new_address, START_S, "the balancer finds the node at its new address")


def test_the_crash_of_a_container_is_noticed_at_once(nodes: dict[str, Container]) -> None:
    victim, *others = nodes.values()
    eventually(lambda: all(_metric(node, "wampha_link_lifeline") == 2 for node in nodes.values()), START_S, "lifelines")
    eventually(lambda: all(_metric(node, "wampha_ready") for node in others), START_S, "a majority that may vote")
    victim.kill()
    eventually(lambda: any(_metric(node, "wampha_early_deaths_total") for node in others), START_S, "an early death")
    victim.start()  # other tests share these nodes
    eventually(lambda: _metric(victim, "wampha_ready"), START_S, "the return of the victim")


def _metric(node: Container, name: str) -> float:
    """Return the sum of a metric's samples."""
    try:
        with node.reach(node.address(), 9180, START_S) as connection:
            connection.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
            told = b"".join(iter(lambda: connection.recv(1 << 16), b"")).decode()
    except OSError:  # it does not listen yet
        return 0
    return sum(float(value) for value in re.findall(rf"^{name}(?:\{{.*\}})? (\S+)$", told, re.MULTILINE))
