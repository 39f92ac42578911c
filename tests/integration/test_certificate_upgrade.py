"""A cluster with certificates from an earlier release works, and survives their replacement."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest
from click.testing import CliRunner

from tests.integration.cluster_tls import folder_of, reload, tls_of
from tests.integration.rolling_restart import restart
from tests.support.nodes import Cluster, NodeProcess
from tests.support.releases import V0_2, unpacked
from tests.support.wampclient import EVENT
from wampha.cli import main

pytestmark = pytest.mark.release

WARNING: Final = 'cluster.tls.ca: warning: has the CA "wampha CA", which is not a node CA'


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpacked(V0_2, tmp_path_factory.mktemp("released") / "code")


@pytest.fixture
def cluster(fresh_cluster: Callable[[], Cluster], released: Path) -> Cluster:
    """Three voters without a secret, not started. The released `wampha certs` made their certificates, and joe's."""
    made = fresh_cluster()
    command = [sys.executable, "-m", "wampha", "certs", ".", "a", "b", "c", "joe"]
    environment = {**os.environ, "PYTHONPATH": str(released)}
    subprocess.run(command, cwd=folder_of(made), env=environment, check=True, capture_output=True)
    for node in made:
        del node.settings["cluster"]["secret"]
        node.settings["cluster"]["tls"] = tls_of(node.name)
    return made


def observer(cluster: Cluster, name: str) -> NodeProcess:
    return cluster.observer(name, {"secret": None, "tls": tls_of(name)})


def roll(cluster: Cluster, node: NodeProcess) -> None:
    """Restart a voter. Sessions at the other two must stay, and then get its event."""
    first, second = (cluster[name] for name in cluster.voters if name != node.name)
    with first.session() as one, second.session() as two:
        one.subscribe("test.rolled")
        two.subscribe("test.rolled")
        restart(node)
        with node.session() as publisher:
            publisher.publish("test.rolled", [node.name])
        assert one.next(EVENT)[4] == two.next(EVENT)[4] == [node.name]


def test_the_documented_steps_replace_old_certificates_without_downtime(cluster: Cluster) -> None:
    folder, voters = folder_of(cluster), list(cluster.start())
    assert CliRunner().invoke(main, ["certs", "--node", str(folder / "nodes"), "a", "b", "c"]).exit_code == 0
    assert CliRunner().invoke(main, ["certs", str(folder), "d"]).exit_code == 0
    late = observer(cluster, "d").launch()  # the old command and the old CA still add an observer
    late.wait_until_serving()
    late.end()

    both = (folder / "ca.pem").read_text() + (folder / "nodes/node-ca.pem").read_text()
    (folder / "nodes/both.pem").write_text(both)
    for step in ({"ca": "nodes/both.pem"}, {"certificate": "nodes/{}.pem", "key": "nodes/{}.key"}):
        for node in voters:
            node.settings["cluster"]["tls"].update({key: path.format(node.name) for key, path in step.items()})
            roll(cluster, node)
    (folder / "nodes/both.pem").write_text((folder / "nodes/node-ca.pem").read_text())
    for node in voters:
        node.status()  # waits for all earlier lines
        warned = node.log().count(WARNING)
        reload(node)
        assert node.status() and node.log().count(WARNING) == warned > 0

    joe = observer(cluster, "joe")
    joe.settings["cluster"]["tls"]["ca"] = "nodes/node-ca.pem"
    joe.launch()
    for node in voters:
        node.wait_for_log("the certificate of 'joe' is not signed by a CA in cluster.tls.ca")
    joe.end()
