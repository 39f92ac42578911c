"""Changed, outdated and wrong settings of a history on disk (guarantee G23, protocol rule 661)."""

from __future__ import annotations

import json
import re
import time
from typing import Any

import pytest

from tests.integration.disk_histories.rig import (
    ALL,
    COUNT,
    EVENT_BYTES,
    MIB,
    PER_SEGMENT,
    Operator,
    data_dir,
    files,
    fill,
    history_of,
    numbers,
    publish,
    resume,
    start,
    until,
    wait_for_files,
    write_file,
)
from tests.support.nodes import Cluster, NodeProcess
from tests.support.ports import free_ports
from tests.support.watched import asked

LOOKS_S = 1.5  # the leader looks at a history twice a second


def deleted_by(node: NodeProcess, setting: str) -> int:
    """Wait for the audit record of a deletion, and return its count."""
    line = node.wait_for_log(f"deleted_by_setting.*setting='{setting}'")
    return int(re.findall(r"count=(\d+)", line)[0])


@pytest.mark.parametrize(("disk_bytes_max", "segments_left"), [(16 * MIB, 3), (None, 0)], ids=["lowered", "removed"])
def test_a_reload_counts_and_logs_the_events_that_it_deletes(
    standalone: NodeProcess, operator: Operator, disk_bytes_max: int | None, segments_left: int
) -> None:
    count = COUNT + 2 * PER_SEGMENT
    start(standalone)
    first = resume(standalone)
    publish(standalone, range(count))
    wait_for_files(standalone, 5)
    history_of(standalone)["disk_bytes_max"] = disk_bytes_max
    now, finally_ = operator.predict(standalone)
    operator.run(standalone, "reload")
    on_disk = (5 - segments_left) * PER_SEGMENT
    assert f"{on_disk} events on disk" in operator.wait_for(standalone, "store_over_limit")
    standalone.stop()
    start(standalone)
    time.sleep(LOOKS_S)
    assert len(files(data_dir(standalone))) == 5 and not resume(standalone, first)["missed"]

    publish(standalone, [count], padding=lambda _: "")
    assert deleted_by(standalone, "disk_bytes_max") == on_disk
    wait_for_files(standalone, segments_left)
    publish(standalone, [count + 1], padding=lambda _: "")
    assert numbers(standalone) == list(range(now, count + 2)) and now == finally_
    assert resume(standalone, first)["missed"]
    operator.wait_for_end(standalone, "store_over_limit")


def test_a_shorter_age_is_counted_and_logged(standalone: NodeProcess, operator: Operator) -> None:
    history_of(standalone)["age_s"] = 3600
    start(standalone)
    fill(standalone)
    time.sleep(1.1)
    history_of(standalone)["age_s"] = 1
    assert operator.predict(standalone) == (COUNT, COUNT)
    operator.run(standalone, "reload")
    wait_for_files(standalone, 0)
    until(standalone, lambda: not numbers(standalone), "all events expire")

    def logged() -> int:
        return sum(map(int, re.findall(r"deleted_by_setting.*setting='age_s' count=(\d+)", standalone.log())))

    until(standalone, lambda: logged() == COUNT, "the audit log counts all events")


def test_the_setting_holds_while_any_node_has_it(voters: Cluster, operator: Operator) -> None:
    """The setting is added at one node, and moves to another. The leader and the publisher's node never have it."""
    for node in voters:
        history_of(node)["disk_bytes_max"] = None
    voters.start()
    leader = voters.leader()
    second, third = (node for node in voters if node is not leader)
    first = resume(leader)
    publish(leader, ALL[:10])
    history_of(second)["disk_bytes_max"] = 100 * MIB
    assert operator.predict(second) == (0, 0)
    operator.run(second, "reload")
    assert second.name in operator.wait_for(leader, "setting_waits")
    publish(leader, ALL[10:])
    for node in voters:
        wait_for_files(node, 3)
    history_of(third)["disk_bytes_max"] = 100 * MIB
    operator.run(third, "reload")
    history_of(second)["disk_bytes_max"] = None
    until(second, lambda: operator.predict(second)[0] == 0, "the third node's file is known")
    assert operator.predict(second)[1] > 3 * PER_SEGMENT
    operator.run(second, "reload")
    publish(leader, [COUNT])
    time.sleep(LOOKS_S)
    assert numbers(leader) == [*ALL, COUNT]
    assert not any(resume(node, first)["missed"] for node in voters)

    history_of(third)["disk_bytes_max"] = None
    assert operator.predict(third)[0] > 3 * PER_SEGMENT
    operator.run(third, "reload")
    operator.wait_for(leader, "store_over_limit")
    time.sleep(LOOKS_S)
    assert len(files(data_dir(leader))) == 3
    publish(leader, [COUNT + 1])
    voters.wait_for_log(f"deleted_by_setting.*setting='disk_bytes_max' count={3 * PER_SEGMENT}")
    for node in voters:
        wait_for_files(node, 0)


def test_status_metrics_and_lists_know_the_segments(standalone: NodeProcess, operator: Operator) -> None:
    standalone.settings["monitoring"] = {"endpoint": f"tcp:{free_ports(1)[0]}:interface=127.0.0.1"}
    history_of(standalone)["disk_bytes_max"] = 16 * MIB
    start(standalone)
    fill(standalone)

    def metric(name: str) -> float:
        line = rf'^wampha_{name}{{.*store="segments prefix sales\.".*}} (\S+)$'
        return float(re.findall(line, asked(standalone, "/metrics"), re.MULTILINE)[0])

    until(standalone, lambda: metric("store_bytes") // EVENT_BYTES == 3 * PER_SEGMENT, "the metric has all segments")
    assert metric("store_limit_bytes") == 16 * MIB
    listed = json.loads(operator.run(standalone, "stored", "--json").out)
    (row,) = listed["stored"]
    assert row["events"] == COUNT == row["bytes"] // EVENT_BYTES
    assert [(round(each["full"], 2), each["is_estimate"]) for each in listed["largest"]] == [(0.75, True)]
    assert "All is well" in operator.run(standalone, "status").out


@pytest.mark.parametrize(
    ("history", "node", "message"),
    [
        ({"topic_limit": 10}, {}, "excludes topic_limit"),
        ({}, {"data_dir": None}, "needs node.data_dir"),
        ({"disk_bytes_max": 1000}, {}, "disk_bytes_max"),
    ],
)
def test_check_refuses_a_wrong_setting(
    standalone: NodeProcess, operator: Operator, history: dict[str, Any], node: dict[str, Any], message: str
) -> None:
    history_of(standalone).update(history)
    standalone.settings["node"].update(node)
    done = operator.commands("check", str(write_file(standalone)))
    assert done.code == 1 and message in done.out
