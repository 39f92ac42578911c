"""Sites and hubs of the last release work with today's, and a site of three nodes upgrades and returns."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.integration.uplinks.streams import (
    Stream,
    add_shared_pattern,
    break_line,
    let_users_watch,
    retain,
    retained_values,
    stream_of,
)
from tests.released.checkout import Checkout
from tests.support.nodes import START_S, NodeProcess, eventually
from tests.support.releases import LAST
from tests.support.sites import Site, Sites

NO_GAP: Final = [None, None]
LIMIT: Final = 100  # of the sending site's history
# A retained topic's prefix at the edge -> its prefix at the hub. Each pair has one for `topics` and one for `stored`.
EXPORTED: Final = {"sensor.value.": "site.ship1.sensor.value.", "log.value.": "log.ship1.value."}
IMPORTED: Final = {"office.news.value.": "office.news.value.", "orders.value.": "orders.ship1.value."}
MUTUAL: Final = {"chat.value.": "chat.value.", "shared.value.": "shared.value."}


@pytest.fixture(scope="module")
def last_release(tmp_path_factory: pytest.TempPathFactory) -> Checkout:
    return Checkout.of(LAST, tmp_path_factory.mktemp("release") / "code")


@pytest.fixture(params=["hub", "edge"], ids="old {}".format)
def mixed(request: pytest.FixtureRequest, last_release: Checkout, tmp_path: Path) -> Iterator[Sites]:
    """Two linked sites, one of which runs the last release."""
    with Sites(tmp_path) as sites:
        configure(sites)
        last_release.prepare(getattr(sites, request.param).first)
        sites.start().wait_until_linked()
        yield sites


def configure(sites: Sites) -> None:
    let_users_watch(sites)
    add_shared_pattern(sites)
    for site, sent in ((sites.edge, "log.*"), (sites.hub, "orders.*")):
        for history in site.realm["history"]:
            history["limit"] = LIMIT if history["uri"] == sent else 10_000


def is_old(site: Site) -> bool:
    return "PYTHONPATH" in site.first.environment


def cross(stream: Stream, numbers: range) -> None:
    stream.publish(numbers)
    check_arrival(stream, numbers)


def check_arrival(stream: Stream, numbers: range) -> None:
    """Wait for these events. The receiver must have them and all earlier ones, once and in order."""
    assert stream.arrived_until(numbers[-1]) == list(range(numbers.stop))
    assert stream.gap_causes() == NO_GAP


def set_values(sites: Sites, site: Site, prefixes: dict[str, str], **values: str | None) -> None:
    for prefix in prefixes if site is sites.edge else prefixes.values():
        for name, value in values.items():
            retain(site, prefix + name, value)


def wait_for_values(sites: Sites, prefixes: dict[str, str], **values: str) -> None:
    """Wait until both sites have just these values below each prefix."""
    for site, own in ((sites.edge, prefixes.keys()), (sites.hub, prefixes.values())):
        read = partial(retained_values, site, *own)
        expected = {prefix + name: value for prefix in own for name, value in values.items()}
        what = f"the {site.name} has {expected}"
        eventually(lambda: read() == expected, START_S, what, lambda: f"{read()}\n{sites.log()}", poll_s=0.1)  # noqa: B023 - called at once


def test_all_traffic_crosses_both_ways_through_an_outage(mixed: Sites) -> None:
    """Only a sender with today's code holds more than `limit`, and it does so for an old site too."""
    sites = mixed
    streams = [stream_of(sites, direction) for direction in ("export", "import")]
    senders = ((sites.edge, EXPORTED), (sites.hub, IMPORTED))
    for stream in streams:
        cross(stream, range(3))
    for site, prefixes in senders:
        set_values(sites, site, prefixes, kept="1", changed="1", cleared="1")
        wait_for_values(sites, prefixes, kept="1", changed="1", cleared="1")
        set_values(sites, site, prefixes, cleared=None)
        wait_for_values(sites, prefixes, kept="1", changed="1")
    set_values(sites, sites.edge, MUTUAL, edges="1", taken="1")
    set_values(sites, sites.hub, MUTUAL, hubs="1")
    wait_for_values(sites, MUTUAL, edges="1", hubs="1", taken="1")

    break_line(sites)
    backlogs = [range(3, LIMIT // 2 if is_old(stream.sender) else 5 * LIMIT) for stream in streams]
    for stream, backlog in zip(streams, backlogs, strict=True):
        stream.publish(backlog)
    for site, prefixes in senders:
        set_values(sites, site, prefixes, changed="2", new="2")
    set_values(sites, sites.edge, MUTUAL, edges="2")
    set_values(sites, sites.hub, MUTUAL, hubs="2", taken="2")
    sites.wire.mend()

    sites.wait_until_linked()
    for stream, backlog in zip(streams, backlogs, strict=True):
        check_arrival(stream, backlog)
    for _, prefixes in senders:
        wait_for_values(sites, prefixes, kept="1", changed="2", new="2")
    wait_for_values(sites, MUTUAL, edges="2", hubs="2", taken="2")


def test_a_site_changes_a_value_of_its_hub_in_an_outage(mixed: Sites) -> None:
    """The hub leaves the value alone, so the site's change is no conflict."""
    sites = mixed
    set_values(sites, sites.hub, MUTUAL, mode="the hub's")
    wait_for_values(sites, MUTUAL, mode="the hub's")
    break_line(sites)
    set_values(sites, sites.edge, MUTUAL, mode="the site's")
    sites.wire.mend()
    wait_for_values(sites, MUTUAL, mode="the site's")


def test_a_value_that_both_sites_change_in_an_outage_ends_the_same_at_both(mixed: Sites) -> None:
    """Under `stored`, the last release lets such values swap. So this holds only under `topics`."""
    sites = mixed
    break_line(sites)
    for site in sites.all:
        retain(site, "chat.value.mode", site.name)
    sites.wire.mend()

    def agree() -> bool:
        return retained_values(sites.hub, "chat.value.") == retained_values(sites.edge, "chat.value.")

    for _ in range(2):  # they also agree briefly while a swap is under way
        sites.wait_until_linked()
        eventually(agree, START_S, "both sites have the same value", sites.log, poll_s=0.1)
    assert retained_values(sites.hub, "chat.value.")


def test_a_change_beats_an_earlier_clear_through_a_hub_of_the_last_release(
    last_release: Checkout, tmp_path: Path
) -> None:
    shared = {"shared.value.": "shared.value."}
    with Sites(tmp_path) as sites:
        configure(sites)
        last_release.prepare(sites.hub.first)
        sites.start()
        set_values(sites, sites.hub, shared, hub="first", edge="first", cleared="first")
        wait_for_values(sites, shared, hub="first", edge="first", cleared="first")
        break_line(sites)
        set_values(sites, sites.hub, shared, edge=None)
        set_values(sites, sites.edge, shared, hub=None, cleared=None)
        set_values(sites, sites.hub, shared, hub="later")
        set_values(sites, sites.edge, shared, edge="later")
        sites.wire.mend()
        wait_for_values(sites, shared, hub="later", edge="later")


# ---- a site of three nodes


def restart(site: Site, node: NodeProcess, code: Checkout) -> None:
    """Restart a node with this code, and wait until the site can spare another one."""
    node.stop()
    node.environment.pop("PYTHONPATH", None)
    code.prepare(node)
    node.launch().wait_until_serving()
    eventually(lambda: not any(each.status()["recovering"] for each in site), START_S, "all vote", site.log, poll_s=0.3)


@pytest.mark.long("make release-check")
@pytest.mark.parametrize("hub", ["old", "new"])
def test_a_site_of_three_nodes_upgrades_with_a_backlog_and_returns(
    last_release: Checkout, tmp_path: Path, hub: str
) -> None:
    with Sites(tmp_path, edge_size=3) as sites:
        configure(sites)
        for node in (*sites.edge, *sites.hub) if hub == "old" else sites.edge:
            last_release.prepare(node)
        sites.start().wait_until_linked()
        sales, commands = (stream_of(sites, direction) for direction in ("export", "import"))
        cross(sales, range(10))
        cross(commands, range(10))
        set_values(sites, sites.edge, EXPORTED, kept="1", changed="1")
        set_values(sites, sites.hub, IMPORTED, kept="1", changed="1")
        for prefixes in (EXPORTED, IMPORTED):
            wait_for_values(sites, prefixes, kept="1", changed="1")

        # The backlog stays within `limit` while any node runs the last release.
        break_line(sites)
        sales.publish(range(10, 30))
        commands.publish(range(10, 30))
        for first, node in zip((30, 50, 70), sites.edge, strict=True):
            restart(sites.edge, node, Checkout())
            sales.publish(range(first, first + 20))
        sales.publish(range(90, 2000))
        set_values(sites, sites.edge, EXPORTED, changed="2")
        set_values(sites, sites.hub, IMPORTED, changed="2")

        # The way back: let the backlog cross, and then restart node by node.
        sites.wire.mend()
        check_arrival(sales, range(2000))
        check_arrival(commands, range(30))
        for first, node in zip((0, 20, 40), sites.edge, strict=True):
            restart(sites.edge, node, last_release)
            cross(sales, range(2000 + first, 2020 + first))
            cross(commands, range(30 + first, 50 + first))
        sites.wait_until_linked()
        set_values(sites, sites.edge, EXPORTED, new="3")
        set_values(sites, sites.hub, IMPORTED, new="3")
        for prefixes in (EXPORTED, IMPORTED):
            wait_for_values(sites, prefixes, kept="1", changed="2", new="3")
