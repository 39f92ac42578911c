"""A site's waiting events on its disk: outages, kills, lost files and changed settings (guarantees G23, G25)."""

from __future__ import annotations

import json
import random
import time
from pathlib import Path

import pytest

from tests.integration.disk_histories.backlogs import QUIET, SALES, check_arrival, has_gap, shop_and_hub
from tests.integration.disk_histories.rig import (
    ALL,
    COUNT,
    MIB,
    PER_SEGMENT,
    Operator,
    data_dir,
    files,
    files_by_age,
    kill,
    numbers,
    publish,
    resident_mib,
    start,
    until,
    wait_for_files,
)
from tests.integration.uplinks.streams import gap_notice
from tests.support.cgroups import memory_group
from tests.support.sites import Sites

LOOKS_S = 1.5  # the leader looks at a history twice a second


def begin_outage(sites: Sites) -> None:
    """Start the sites, let the event 0 cross, and break the line."""
    sites.start()
    publish(sites.edge.first, [0], SALES)
    check_arrival(sites, [0])
    sites.wire.refuse()
    sites.edge.wait_for_problem("uplink_down", "")


def test_a_backlog_on_disk_survives_two_kills_and_then_leaves_the_disk(tmp_path: Path, operator: Operator) -> None:
    with shop_and_hub(tmp_path) as sites:
        shop = sites.edge.first
        begin_outage(sites)
        for part in (ALL[1:100], ALL[100:]):
            publish(shop, part, SALES)
            kill(shop)
            start(shop)
        wait_for_files(shop, 3)
        largest = json.loads(operator.run(shop, "stored", "--json").out)["largest"]
        assert [round(100 * each["full"]) for each in largest if each["name"] == "log."] == [1]  # of 1 GiB
        sites.wire.mend()
        check_arrival(sites, ALL)
        wait_for_files(shop, 0)
        publish(shop, [0], QUIET)
        check_arrival(sites, [0], QUIET)
        assert not has_gap(sites)


@pytest.mark.parametrize("remedy", ["accept-loss", "accept-loss and restart", "restore"])
def test_an_uplink_reports_the_events_of_a_lost_file_as_a_gap(tmp_path: Path, operator: Operator, remedy: str) -> None:
    with shop_and_hub(tmp_path) as sites:
        shop = sites.edge.first
        begin_outage(sites)
        publish(shop, ALL[1:], SALES)
        wait_for_files(shop, 3)
        operator.rewrite_journals(shop, "orders.")
        shop.stop()
        files_by_age(data_dir(shop))[1].unlink()
        if remedy == "restore":
            operator.run(shop, "restore", data_dir(shop) / "journal", "--allow-incomplete")
        start(shop)
        if remedy == "accept-loss":
            sites.wire.mend()
            sites.wait_until_linked()  # plain events and calls still cross
            sites.edge.wait_for_problem("uplink_down", "No disk can read")
        if remedy != "restore":
            operator.wait_for(shop, "segments_lost")
            operator.run(shop, "accept-loss", "--segments")
        if remedy == "accept-loss and restart":
            shop.stop()
            start(shop)
        sites.wire.mend()
        check_arrival(sites, [*range(PER_SEGMENT), *range(2 * PER_SEGMENT, COUNT)])
        notice = until(shop, lambda: gap_notice(sites.edge), "a gap")
        assert notice["cause"] == ("sender_reset" if remedy == "restore" else "history_dropped")


def test_a_backlog_stays_until_no_node_has_the_uplink(tmp_path: Path, operator: Operator) -> None:
    with shop_and_hub(tmp_path, edge_size=3) as sites:
        sites.wire.refuse()
        sites.edge.start()
        leader = next(node for node in sites.edge if node.status()["leader"] == node.name)
        second, last = (node for node in sites.edge if node is not leader)
        publish(last, ALL[:100], SALES)
        for node in (leader, second):
            node.settings["uplinks"] = []
            now, finally_ = operator.predict(node)
            assert now == 0 and finally_ >= PER_SEGMENT
            operator.run(node, "reload")
        assert last.name in operator.wait_for(leader, "setting_waits")
        publish(leader, ALL[100:], SALES)
        for node in sites.edge:
            wait_for_files(node, 3)
        assert numbers(second, SALES) == ALL

        last.settings["uplinks"] = []
        now, finally_ = operator.predict(last)
        operator.run(last, "reload")
        assert f"{3 * PER_SEGMENT} events on disk that wait for no uplink" in operator.wait_for(
            last, "store_over_limit"
        )
        time.sleep(LOOKS_S)
        assert numbers(second, SALES) == ALL
        publish(leader, [COUNT], SALES, lambda _: "")
        sites.edge.wait_for_log(f"deleted_by_setting.*setting='uplinks' count={3 * PER_SEGMENT}")
        for node in sites.edge:
            wait_for_files(node, 0)
        publish(leader, [COUNT + 1], SALES, lambda _: "")
        assert numbers(second, SALES) == list(range(now, COUNT + 2)) and now == finally_


def test_a_start_without_the_uplink_deletes_nothing_before_the_next_event(tmp_path: Path, operator: Operator) -> None:
    with shop_and_hub(tmp_path) as sites:
        shop = sites.edge.first
        begin_outage(sites)
        publish(shop, ALL[1:], SALES)
        wait_for_files(shop, 3)
        shop.stop()
        shop.settings["uplinks"] = []
        start(shop)
        assert "wait for no uplink" in operator.wait_for(shop, "store_over_limit")
        time.sleep(LOOKS_S)
        shop.settings["uplinks"] = sites.edge.uplinks
        operator.run(shop, "reload")
        sites.wire.mend()
        check_arrival(sites, ALL)
        assert not has_gap(sites)


@pytest.mark.long("make release-check")
def test_a_site_with_256_mib_takes_440000_events_and_two_kills(tmp_path: Path) -> None:
    count = 440_000

    def receipt(number: int) -> str:
        return random.Random(number).randbytes(245).hex()

    with memory_group("256M") as group, shop_and_hub(tmp_path, bytes_max=None) as sites:
        shop = sites.edge.first
        shop.prefix.extend(group.prefix)
        begin_outage(sites)
        publish(shop, [0], QUIET)
        began = time.monotonic()
        peaks_mib = []
        for part in (range(1, 150_000), range(150_000, 300_000), range(300_000, count)):
            publish(shop, part, SALES, receipt, at_once=500)
            peaks_mib.append(resident_mib(shop.pid, "VmHWM"))
            if part.stop < count:
                kill(shop)
                start(shop)
        on_disk = sum(file.stat().st_size for file in files(data_dir(shop)))
        print(f"published in {time.monotonic() - began:.0f} s; {on_disk // MIB} MiB in segments")
        began = time.monotonic()
        sites.wire.mend()
        check_arrival(sites, range(count), within_s=1500)
        check_arrival(sites, [0], QUIET)
        wait_for_files(shop, 0)
        peaks_mib.append(resident_mib(shop.pid, "VmHWM"))
        uplink_mib = resident_mib(sites.edge.active()[1]["pid"], "VmHWM")
        print(
            f"crossed in {time.monotonic() - began:.0f} s; the node's peaks {peaks_mib} MiB, the uplink's {uplink_mib}"
        )
        assert not has_gap(sites) and not group.has_killed()
