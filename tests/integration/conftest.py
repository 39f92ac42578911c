"""Fixtures with real processes: a node and a cluster shared within a file, and fresh ones for destructive tests.

Fixtures are not shared between files: starting a node costs less than leaving an idle one running.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

from tests.support.deployment import Deployment, deployment
from tests.support.nodes import Cluster, NodeProcess, client_settings, free_ports
from tests.support.wampclient import Session
from tests.support.watched import Watched

RUNNING_ROUTER: Final = "WAMP_ROUTER_PORT"  # port of an already running router, to run the tests against it


@dataclass(frozen=True)
class Router:
    """The address of the router under test."""

    port: int

    @property
    def url(self) -> str:
        """The WebSocket URL for clients."""
        return f"ws://127.0.0.1:{self.port}/ws"

    def session(self, transport: str = "websocket", serializer: str = "json", realm: str = "realm1") -> Session:
        """Open a session."""
        return Session(self.port, transport, serializer, realm)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark all tests in this directory as integration tests."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker("integration")


@pytest.fixture(scope="module")
def _single_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path_factory.mktemp("single"), "single", port, client_settings(port))
    try:
        node.launch().wait_until_serving()
        yield node
    finally:
        node.end()


@pytest.fixture
def node(_single_node: NodeProcess) -> Iterator[NodeProcess]:
    """Yield the node that a file's tests share. It must survive each test without logging an error."""
    yield _single_node
    _single_node.check_log()
    assert _single_node.running(), "the node did not survive the test"


@pytest.fixture
def router(request: pytest.FixtureRequest) -> Router:
    """Return the router under test: the shared node, or an already running one (see RUNNING_ROUTER)."""
    if port := os.environ.get(RUNNING_ROUTER):
        return Router(int(port))
    shared: NodeProcess = request.getfixturevalue("node")
    return Router(shared.port)


@pytest.fixture(scope="module")
def _shared_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), patient=not request.node.get_closest_marker("leases"))
    try:
        yield cluster.start()
    finally:
        cluster.end()


@pytest.fixture
def cluster(_shared_cluster: Cluster) -> Iterator[Cluster]:
    """Yield three nodes that a file's tests share. Tests must use fresh topics and leave the nodes intact.

    The cluster is patient, unless the file has the marker `leases`.
    """
    yield _shared_cluster
    _shared_cluster.check_logs()
    assert all(node.running() for node in _shared_cluster), "a node did not survive the test"


@pytest.fixture(scope="module")
def deploy(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Callable[..., Deployment]]:
    """Yield a function that starts a standalone node, or with `--three-nodes` three nodes with workers.

    Its arguments are `configure` of `deployment`, and optionally a directory. The nodes run until the file's last test.
    """
    with ExitStack() as stack:

        def start(configure: Callable[[NodeProcess], object], folder: Path | None = None) -> Deployment:
            folder, three_nodes = folder or tmp_path_factory.mktemp("nodes"), request.config.getoption("--three-nodes")
            return stack.enter_context(deployment(folder, configure, three_nodes=three_nodes))

        yield start


@pytest.fixture(scope="module")
def _watched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    folder = tmp_path_factory.mktemp("watched")
    cluster = Cluster(folder, patient=False)  # the tests wait for leases to expire
    watched = Watched(cluster, folder)
    try:
        cluster.start()
        yield watched
    finally:
        cluster.end()


@pytest.fixture
def watched(_watched: Watched) -> Iterator[Watched]:
    """Three nodes with monitoring, each ready before and after each test, which may suspend or restart them."""
    for name in _watched.ports:
        _watched.becomes(name, "/readyz", 200)
    yield _watched
    _watched.cluster.check_logs()


@pytest.fixture
def fresh_cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[], Cluster]]:
    """Yield a factory for unstarted clusters that the test may break. Afterwards, stop them and check their logs.

    The clusters are patient, unless the test has the marker `leases`.
    """
    made: list[Cluster] = []

    def make() -> Cluster:
        folder = tmp_path / f"cluster{len(made)}"
        folder.mkdir()
        made.append(Cluster(folder, patient=not request.node.get_closest_marker("leases")))
        return made[-1]

    yield make
    for cluster in made:
        cluster.tear_down()
    for cluster in made:
        cluster.check_logs()


@pytest.fixture
def fresh_node(tmp_path: Path) -> Iterator[Callable[..., NodeProcess]]:
    """Yield a factory for unstarted nodes with custom settings. Afterwards, stop them and check their logs."""
    made: list[NodeProcess] = []

    def make(name: str = "node", **settings: object) -> NodeProcess:
        (port,) = free_ports(1)
        made.append(NodeProcess(tmp_path, name, port, {**client_settings(port), **settings}))
        return made[-1]

    yield make
    for node in made:
        node.end()
    for node in made:
        node.check_log()
