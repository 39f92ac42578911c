"""Histories on disk beside release 0.16.0, which has none, and the ways back to it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.disk_histories.backlogs import SALES, check_arrival, has_gap, shop_and_hub
from tests.integration.disk_histories.rig import (
    ALL,
    COUNT,
    MIB,
    TOPIC,
    Operator,
    connect,
    data_dir,
    files,
    history_of,
    numbers,
    publish,
    start,
    stop,
    until,
    wait_for_files,
)
from tests.released.checkout import Checkout
from tests.support.nodes import Cluster, NodeProcess
from tests.support.releases import COMMITS


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    return Checkout.of(COMMITS["0.16.0"], tmp_path_factory.mktemp("release") / "code")


def restart(node: NodeProcess, code: Checkout, cluster: Cluster) -> None:
    """Restart a node with this code, and wait until the cluster can spare another one."""
    node.stop()
    node.environment.pop("PYTHONPATH", None)
    code.prepare(node)
    start(node)
    until(node, lambda: not any(each.status()["recovering"] for each in cluster), "all vote")


def wait_until_tidy(node: NodeProcess) -> None:
    """Delete the journal that the node sets aside. Its segments must leave with it."""
    for journal in until(node, lambda: list(data_dir(node).glob("journal.unused-*")), "the previous journal is kept"):
        journal.unlink()
    until(node, lambda: not (data_dir(node) / "segments").exists(), "the segments leave")


def test_the_setting_waits_for_the_upgrade_and_a_restore_leads_back(
    voters: Cluster, old: Checkout, operator: Operator, tmp_path: Path
) -> None:
    a, b, c = voters
    for node in voters:
        del history_of(node)["disk_bytes_max"]
    old.prepare(c)
    a.expect_log("reload failed|disk_bytes_max")
    voters.start()
    history_of(a)["disk_bytes_max"] = 100 * MIB
    for options in (["--dry-run"], []):
        done = operator.attempt(a, "reload", *options)
        assert done.code == 1 and "a release before 0.17.0 runs on c; finish the upgrade" in done.err
    restart(a, Checkout(), voters)
    assert "ignores disk_bytes_max" in operator.wait_for(a, "history_settings_unused")
    publish(a, range(100))
    assert numbers(c)[-1] == 99 and not files(data_dir(a))
    restart(c, Checkout(), voters)
    operator.wait_for_end(a, "history_settings_unused")
    for node in (b, c):
        history_of(node)["disk_bytes_max"] = 100 * MIB
        operator.run(node, "reload")

    kept = numbers(a)
    with connect(a) as session:
        session.publish(TOPIC, [-1], _key="twice")
        publish(a, ALL)
        wait_for_files(a, 3)
        session.publish(TOPIC, [-2], _key="twice")  # the key has left the memory
    operator.run(a, "backup", tmp_path / "all.backup")
    stop(*voters)
    for node in voters:
        del history_of(node)["disk_bytes_max"]
        history_of(node).update(limit=1000, bytes_max=32 * MIB)
    operator.run(b, "restore", tmp_path / "all.backup", "--in-memory", "--keep-queued")
    voters.start()
    until(a, lambda: all(each.status()["data_from"] == "b" for each in voters), "the backup is used")
    for node in voters:
        wait_until_tidy(node)
    for node in voters:
        restart(node, old, voters)
    publish(c, [COUNT])
    assert numbers(a) == [*kept, -1, *ALL, -2, COUNT]


@pytest.mark.parametrize("size", [1, 3])
def test_a_stop_of_all_nodes_leads_back_once_the_backlog_has_crossed(old: Checkout, tmp_path: Path, size: int) -> None:
    with shop_and_hub(tmp_path, edge_size=size) as sites:
        sites.wire.refuse()
        sites.start()
        shop = sites.edge.first
        publish(shop, range(100), SALES)
        wait_for_files(shop, 1)
        sites.wire.mend()
        check_arrival(sites, range(100))
        for node in sites.edge:
            wait_for_files(node, 0)
        stop(*sites.edge)
        for node in sites.edge:
            old.prepare(node)
        sites.edge.start()
        assert numbers(shop, SALES)[-1] == 99
        publish(shop, [100], SALES)
        check_arrival(sites, range(101))
        assert not has_gap(sites)
