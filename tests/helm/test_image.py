"""The image: contents, users, read-only file systems, shutdown, and a cluster of three containers."""

from __future__ import annotations

import json
import re
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.helm.balancer import Balancer, Target
from tests.helm.chart_node import ONE_VOTER, check_start
from tests.helm.charts import render
from tests.helm.containers import START_S, Container, Network, podman, run_once
from tests.helm.images import build, compressed_bytes
from tests.support.nodes import ALL_RIGHTS, error_lines, eventually
from tests.support.sites import HISTORIES, SHIP, SITE_ROLE, ticket_of, uplink_settings
from tests.support.wampclient import EVENT, SUBSCRIBE, ConnectionEndedError
from wampha import __version__

COMPRESSED_BYTES_MAX: Final = 42_000_000  # currently 40.2 million; it depends on the build of Python
UNCHECKED: Final = 0b01  # .pyc header flags: hash-based, never checked against the source
NAMES: Final = ("node-0", "node-1", "node-2")
GRACE_S: Final = 30
POLL_S: Final = 0.5  # each call of podman takes about 50 ms of CPU time
RESTRICTED: Final = ("--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges")


# ---- contents


@pytest.fixture(scope="module")
def root(image: str) -> Iterator[Path]:
    """The file system of the image."""
    yield Path(podman("image", "mount", image))
    podman("image", "unmount", image)


def test_it_is_small(image: str) -> None:
    assert compressed_bytes(image) <= COMPRESSED_BYTES_MAX


def test_the_image_has_its_labels_and_run_settings(image: str) -> None:
    (told,) = json.loads(podman("image", "inspect", image))
    config = told["Config"]
    assert config["User"] == "10001:10001"
    assert config["StopSignal"] == "SIGTERM"
    assert list(config["Volumes"]) == ["/var/lib/wampha"]
    assert config["Entrypoint"] == ["/opt/wampha/bin/twistd", "-n", "--pidfile=", "wampha"]
    assert config["Cmd"] == ["-c", "/etc/wampha/config.yaml"]
    assert config["Labels"]["org.opencontainers.image.version"] == __version__
    assert config["Labels"]["org.opencontainers.image.licenses"] == "MIT"
    assert told["HealthCheck" if "HealthCheck" in told else "Healthcheck"]["Test"][0] == "CMD"  # and not CMD-SHELL


def test_it_has_no_shell_no_pip_no_compiler_and_no_tests(root: Path) -> None:
    files = [path.relative_to(root) for path in root.rglob("*") if not path.is_dir()]
    commands = {path.name for path in files if path.parent.name in ("bin", "sbin")}
    assert {name for name in commands if not name.startswith("python")} == {"twistd", "wampha"}
    assert [path for path in files if path.parts[-2:-1] in (("test",), ("tests",))] == []
    modules = {path.parts[-2] for path in files if path.name == "__init__.py"}
    assert modules & {"pip", "ensurepip", "setuptools", "pytest", "trial"} == set()
    sources = {path.name for path in files if path.suffix in (".c", ".cpp", ".h", ".a")}
    assert sources <= {"_utf8validator.c", "_xormasker.c"}  # Autobahn reads them when it is imported


def test_only_root_can_modify_the_image(root: Path) -> None:
    changeable = [path for path in root.rglob("*") if not path.is_symlink() and path.stat().st_mode & 0o022]
    assert sorted(map(str, (path.relative_to(root) for path in changeable))) == ["run/wampha", "tmp", "var/lib/wampha"]
    assert {path.stat().st_mode & 0o7777 for path in changeable} == {0o1777}


def test_every_module_is_precompiled(root: Path) -> None:
    sources = list(root.glob("**/lib/**/*.py"))
    assert len(sources) > 1000
    for source in sources:
        compiled = source.parent / "__pycache__" / f"{source.stem}.{sys.implementation.cache_tag}.pyc"
        flags = struct.unpack("<I", compiled.read_bytes()[4:8])[0]
        assert flags == UNCHECKED, source


def test_the_image_contains_the_required_licence_files(root: Path) -> None:
    packages = next(root.glob("opt/wampha/lib/python3*/site-packages"))
    licences = list(packages.glob("*.dist-info/licenses/**/*")) + list(packages.glob("*.dist-info/LICENSE*"))
    assert {path.name.split(".dist-info")[0] for path in packages.glob("wampha-*")} == {f"wampha-{__version__}"}
    assert len(licences) > 10


# ---- a node alone


@pytest.fixture(scope="module")
def clients(network: Network) -> Iterator[Callable[[Container], Balancer]]:
    """Yield a function that forwards a local port to a container."""
    with ExitStack() as stack:

        def way(container: Container) -> Balancer:
            return stack.enter_context(
                Balancer(network.host, lambda: [Target(container.name, container.address(), 8080)])
            )

        yield way


Ways = Callable[[Container], Balancer]


@pytest.fixture
def alone(image: str, network: Network) -> Iterator[Container]:
    """Run a node with the image's default configuration, a read-only file system and an arbitrary user id."""
    container = network.run("alone", image, *RESTRICTED, "--user", "1234567:7654321")
    yield container
    log = container.logs()
    container.remove()
    assert error_lines(log) == []
    assert "Unable to write" not in log


def joins(way: Balancer, container: Container) -> Any:
    """Retry until a session opens, and return it."""

    def attempt() -> Any:
        assert container.state()["Running"], container.logs()
        try:
            return way.session("websocket")
        except (OSError, ConnectionEndedError):
            return None

    return eventually(attempt, START_S, f"a session on {container.name}", container.logs, poll_s=POLL_S)


def test_it_serves_read_only_as_any_user_in_one_process(alone: Container, clients: Ways) -> None:
    with joins(clients(alone), alone) as session:
        session.subscribe("test.topic")
        session.publish("test.topic", [1], exclude_me=False)
        assert session.next(EVENT)[4] == [1]
    assert len(alone.podman("top", alone.name, "pid").splitlines()) == 2  # a heading, and one process
    with pytest.raises(AssertionError):
        alone.exec("sh", "-c", "true")


def test_it_starts_with_the_configuration_of_the_chart(image: str, network: Network, tmp_path: Path) -> None:
    check_start(render(ONE_VOTER), image, network, tmp_path)


def test_it_runs_an_uplink_of_the_chart(image: str, network: Network, tmp_path: Path) -> None:
    """The uplink joins two realms of one node, so the test needs one container."""
    ticket = {"env": "TICKET"}
    uplink = {**uplink_settings(["ws://127.0.0.1:8080/ws"]), "ticket": ticket, "remote_realm": "hub"}
    realms = [{"name": name, "roles": [ALL_RIGHTS, SITE_ROLE], "history": HISTORIES} for name in ("realm1", "hub")]
    values = {
        **ONE_VOTER,
        "config": {"realms": realms, "uplinks": [uplink]},
        "listeners": {"wamp": {"auth": {"ticket": {"principals": {SHIP: {"ticket": ticket, "role": "site"}}}}}},
        "extraEnv": [{"name": "TICKET", "value": ticket_of(SHIP)}],
    }
    check_start(render(values), image, network, tmp_path, logs="uplink ship1 of realm1 is connected")


def test_the_health_check_probes_liveness(alone: Container, clients: Ways) -> None:
    joins(clients(alone), alone).leave()
    probe = ("python3", "-m", "wampha.observe.probe")
    alone.podman("healthcheck", "run", alone.name)  # fails if the check fails; some versions also print "healthy"
    assert alone.exec_status(*probe, timeout_s=START_S) == 0
    assert alone.exec_status(*probe, "http://127.0.0.1:9180/nothing", timeout_s=START_S) == 1


def test_sigterm_drains_clients_and_exits_cleanly(alone: Container, clients: Ways) -> None:
    with joins(clients(alone), alone) as session:
        assert alone.stop(GRACE_S) in (0, 143)
        assert session.is_sent_away()
    assert "has stopped" in alone.logs()


def test_the_default_configuration_keeps_its_data_through_a_kill(alone: Container, clients: Ways) -> None:
    with joins(clients(alone), alone) as session:
        session.publish("test.state", ["saved"], retain=True)
    alone.kill()
    alone.start()
    with joins(clients(alone), alone) as session:
        session.subscribe("test.state", get_retained=True)
        assert session.next(EVENT)[4] == ["saved"]


def test_a_start_writes_nothing(image: str, network: Network, clients: Ways) -> None:
    """It writes no plugin cache and no bytecode, even on a writable file system."""
    container = network.run("writable", image, "--user", "0:0")
    try:
        joins(clients(container), container).leave()
        changed = [line for line in podman("diff", container.name).splitlines() if line.startswith(("A", "C"))]
        places = {line.split()[1] for line in changed}
        assert {place for place in places if not re.match(r"/(etc|run)(/|$)", place)} == set()
    finally:
        container.remove()


def test_the_image_has_the_wampha_command(image: str) -> None:
    assert run_once(image, "--entrypoint", '["wampha", "--version"]').output == f"wampha {__version__}"


def test_a_file_in_any_directory_keeps_its_data_on_the_volume(image: str, tmp_path: Path) -> None:
    realm = {"name": "realm1", "roles": [{"name": "guest"}], "history": [{"uri": "news"}]}
    listener = {"endpoint": "tcp:8080", "auth": {"anonymous": {"role": "guest"}}}
    (tmp_path / "router.yaml").write_text(json.dumps({"realms": [realm], "listeners": [listener]}))
    tmp_path.chmod(0o755)
    check = json.dumps(["wampha", "check", "/app/router.yaml"])
    ended = run_once(image, "--volume", f"{tmp_path}:/app:ro", "--entrypoint", check)
    assert ended.status == 0 and "/var/lib/wampha/router-" in ended.output, ended.output


def test_an_invalid_configuration_is_reported_in_one_line(image: str, tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text("realms: []\nlisteners: []\n")
    tmp_path.chmod(0o755)
    ended = run_once(image, "--volume", f"{tmp_path}:/etc/wampha:ro")
    assert ended.status == 1
    assert "/etc/wampha/config.yaml:1:9: realms:" in ended.output


# ---- the other target, in the place of Crossbar.io's image


@pytest.fixture(scope="module")
def crossbar_image(containers: None) -> str:
    """Build the image for users who extend Crossbar.io's image."""
    return build(target="crossbar")


def test_it_has_what_dockerfiles_expect_of_crossbars_image(
    crossbar_image: str, network: Network, clients: Ways
) -> None:
    """They expect a node that starts, its directory, its user, a shell, and pip for component dependencies."""
    container = network.run("harbour", crossbar_image)
    try:
        joins(clients(container), container).leave()
        told = container.exec("sh", "-c", "id -un; id -u; pwd; command -v pip; python3 -c 'import autobahn'")
        assert told.split() == ["crossbar", "242", "/node", "/opt/wampha/bin/pip"]
        # A user's configuration replaces this file. A config.yaml would take precedence over their config.json.
        assert container.exec("sh", "-c", "ls /node/.crossbar/config.*").split() == ["/node/.crossbar/config.json"]
        assert container.exec("crossbar", "version").splitlines()[0] == f"wampha {__version__}"
        assert "OK, standalone node wampha" in container.exec("crossbar", "check", "--cbdir", "/node/.crossbar")
        assert container.stop(GRACE_S) in (0, 143)
        assert error_lines(container.logs()) == []
    finally:
        container.remove()


# ---- three nodes


def settings(name: str) -> dict[str, Any]:
    """Return the settings of a voter that finds its peers by name."""
    return {
        "node": {"name": name, "run_dir": "/run/wampha", "drain": {"spread_s": 1.0}},
        "cluster": {
            "name": "containers",
            "listen": "tcp:8071",
            "advertise": f"{name}:8071",
            "secret": {"env": "WAMPHA_SECRET"},
            "voters": [{"name": each, "address": f"{each}:8071"} for each in NAMES],
        },
        "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
        "listeners": [{"endpoint": "tcp:8080", "auth": {"anonymous": {"role": ALL_RIGHTS["name"]}}}],
        "limits": {"ping_timeout_s": 600.0},  # sessions that wait for a restarted node read nothing meanwhile
    }


@pytest.fixture(scope="module")
def three(image: str, network: Network, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Container]]:
    """Three nodes that find each other by name."""
    nodes: dict[str, Container] = {}
    for name in NAMES:
        folder = tmp_path_factory.mktemp(name)
        folder.chmod(0o755)
        (folder / "config.yaml").write_text(json.dumps(settings(name)))
        data = tmp_path_factory.mktemp("data")
        data.chmod(0o777)
        nodes[name] = network.run(
            *(name, image, *RESTRICTED, "--user", "10001:10001", "--tmpfs", "/run/wampha:mode=1777"),
            *("-e", "WAMPHA_SECRET=only for containers that nobody reaches", "-v", f"{folder}:/etc/wampha:ro"),
            *("-v", f"{data}:/var/lib/wampha"),
        )
    yield nodes
    logs = {name: node.logs() for name, node in nodes.items()}
    for node in nodes.values():
        node.remove()
    for name, log in logs.items():
        assert error_lines(log) == [], name


def leader(nodes: dict[str, Container]) -> str:
    """Return the leader's name, according to the logs of all nodes."""
    told = [re.findall(r"([\w.-]+) leads the cluster in term (\d+)", node.logs()) for node in nodes.values()]
    return max((int(term), name) for found in told for name, term in found)[1]


def hears(publisher: Any, subscriber: Any, topic: str) -> None:
    """Check that the subscriber receives the publisher's event."""
    subscriber.answer(subscriber.start(SUBSCRIBE, {}, topic), START_S)
    publisher.publish(topic, ["told"])
    assert subscriber.next(EVENT)[4] == ["told"]


def revive(node: Container) -> None:
    """Restart a killed node, and wait until the others have found its new address.

    A node waits only three seconds for its links, and then serves clients without them.
    """

    def links() -> int:
        return len(re.findall(r"data link to \S+ at \S+ is up", node.logs()))

    before = links()
    node.start()
    eventually(lambda: links() >= before + len(NAMES) - 1, START_S, f"{node.name} links", node.logs, poll_s=POLL_S)


@pytest.fixture
def sessions(three: dict[str, Container], clients: Ways) -> Iterator[Callable[[str], Any]]:
    """Yield a function that opens a session on a node. All sessions close when the test ends."""
    with ExitStack() as stack:
        ways = {name: clients(node) for name, node in three.items()}
        yield lambda name: stack.enter_context(joins(ways[name], three[name]))


@pytest.mark.alone
def test_three_containers_form_a_cluster_and_survive_losing_the_leader(
    three: dict[str, Container], sessions: Callable[[str], Any]
) -> None:
    first = {name: sessions(name) for name in NAMES}
    hears(first[NAMES[0]], first[NAMES[2]], "test.before")
    dead = leader(three)
    one, two = (session for name, session in first.items() if name != dead)
    before = three[dead].address()
    three[dead].kill()
    hears(one, two, "test.without")
    revive(three[dead])
    assert three[dead].address() != before
    logs = three[dead].logs
    eventually(lambda: "votes again" in logs(), START_S, f"{dead} votes again", logs, poll_s=POLL_S)
    again = sessions(dead)
    hears(again, one, "test.again")
    hears(two, again, "test.back")
    # Repeat with another node, because the first two now know the restarted node by its new address.
    other = next(name for name in NAMES if name != dead)
    three[other].kill()
    revive(three[other])
    hears(sessions(other), again, "test.newer")
