"""Voters with `data_dir` keep their data through upgrades and rollbacks, whichever release founds the cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.rolling_restart import restart, use_code
from tests.support.nodes import META_REALM, START_S, Cluster, NodeProcess, eventually
from tests.support.releases import V0_2, V0_4, V0_7, V0_10, unpacked
from tests.support.wampclient import EVENT

pytestmark = [pytest.mark.integration, pytest.mark.release, pytest.mark.defaults(None)]  # these releases lack the key


def test_journals_with_and_without_a_lineage_work_together(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster, earlier, topics = fresh_cluster(), unpacked(V0_4, tmp_path / "earlier"), []
    for node in cluster:
        node.settings["node"]["data_dir"] = str(tmp_path / f"data-{node.name}")
    journals = [tmp_path / f"data-{node.name}" / "journal" for node in cluster]

    def check_and_store() -> None:
        with cluster["b"].session(realm=META_REALM) as session:
            assert sorted(session.call("wampha.retained.list", ["step.", {"match": "prefix"}])[0][0]) == topics
            topics.append(f"step.{len(topics)}")
            session.publish(topics[-1], [], acknowledge=True, retain=True)
        newest = topics[-1].encode()
        eventually(lambda: all(path.exists() and newest in path.read_bytes() for path in journals), START_S, "journals")
        assert not list(tmp_path.glob("data-*/journal.unused*"))

    def found_with(folder: Path | None) -> None:
        for node in cluster:
            if node.running():
                node.kill()
        use_code(cluster, folder)
        cluster.start()
        check_and_store()

    def roll(folder: Path | None) -> None:
        use_code(cluster, folder)
        for node in cluster:
            restart(node)
        check_and_store()

    found_with(earlier)
    roll(unpacked(V0_7, tmp_path / "between"))
    roll(unpacked(V0_10, tmp_path / "last"))
    roll(None)  # the voters know no lineage
    found_with(None)
    assert all("ancestors" in path.with_name("lineage.json").read_text() for path in journals)
    found_with(earlier)
    found_with(None)


def test_the_first_release_with_data_dir_reads_a_standalone_nodes_journal(
    fresh_node: Callable[..., NodeProcess], tmp_path: Path
) -> None:
    node = fresh_node()
    node.settings["node"]["data_dir"] = str(tmp_path / "data")
    node.settings["realms"] = node.settings["realms"][:1]
    node.launch().wait_until_serving()
    with node.session() as session:
        session.publish("history.state", ["saved"], retain=True)
    node.stop()
    use_code([node], unpacked(V0_2, tmp_path / "earlier"))
    node.launch().wait_until_serving()
    with node.session() as session:
        session.subscribe("history.state", get_retained=True)
        assert session.next(EVENT)[4] == ["saved"]
