"""A standalone node keeps its history on disk through changes of its processes, and as it grows into a cluster."""

from __future__ import annotations

from tests.integration.disk_histories.rig import (
    COUNT,
    PER_SEGMENT,
    Operator,
    data_dir,
    files,
    files_with,
    fill,
    numbers,
    publish,
    start,
    until,
    wait_for_files,
)
from tests.support.nodes import REALM, Cluster, NodeProcess, session_on_worker
from tests.support.wampclient import CALL


def wait_until_shared(node: NodeProcess, count: int) -> None:
    """Wait until each of `count` files has one name for each voting worker."""
    until(node, lambda: [file.stat().st_nlink for file in files(data_dir(node))] == [3] * count, "hard links", 90)


def restart(node: NodeProcess, workers: int) -> None:
    node.stop()
    node.settings["node"]["workers"] = workers
    start(node)


def test_workers_share_the_files_and_their_number_may_change(standalone: NodeProcess, operator: Operator) -> None:
    count = COUNT + PER_SEGMENT
    standalone.settings["realms"][0]["session_details"] = "crossbar"
    start(standalone)
    publish(standalone, [0], "sales.ann", lambda _: "her secret")
    fill(standalone)
    operator.rewrite_journals(standalone)
    restart(standalone, 4)
    publish(standalone, range(COUNT, count))
    restart(standalone, 4)  # before the workers have shared the new files
    wait_until_shared(standalone, 4)
    with session_on_worker(standalone, 4) as session:  # it has no files
        request = session.start(CALL, {}, "wamp.subscription.get_events", [session.subscribe("sales.ann")])
        assert session.answer(request)[3][0]["args"] == [0, "her secret"]
    operator.run(standalone, "stored", "--delete", "--realm", REALM, "--history", "sales.ann", "--yes")
    wait_until_shared(standalone, 4)
    assert not files_with(data_dir(standalone), b"her secret")

    standalone.stop()
    files(data_dir(standalone))[0].unlink()
    standalone.settings["node"]["workers"] = 1
    start(standalone)
    assert numbers(standalone) == list(range(count))
    assert [file.stat().st_nlink for file in files(data_dir(standalone))] == [1] * 4
    assert not list(data_dir(standalone).glob("worker-*"))


def test_a_reload_grows_the_node_into_a_cluster(voters: Cluster, operator: Operator) -> None:
    a, b, c = voters
    section = a.settings.pop("cluster")
    start(a)
    fill(a)
    operator.rewrite_journals(a)
    a.settings["cluster"] = section
    operator.run(a, "reload")
    start(b, c)
    publish(b, range(COUNT, COUNT + PER_SEGMENT))
    for node in voters:
        wait_for_files(node, 4)
    a.stop()
    assert numbers(c) == list(range(COUNT + PER_SEGMENT))
