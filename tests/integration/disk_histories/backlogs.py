"""A site whose waiting events reach its disk, and a hub that keeps them all."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.integration.disk_histories.rig import MIB, call, connect, history_of, numbers, until
from tests.integration.uplinks.streams import gap_notice, let_users_watch
from tests.support.nodes import START_S
from tests.support.sites import Sites

SALES: Final = "log.sales.n"
QUIET: Final = "log.quiet.n"  # another export, in the same history


def shop_and_hub(folder: Path, *, edge_size: int = 1, bytes_max: int | None = MIB) -> Sites:
    """Return two sites that don't run yet. The edge's history has this `bytes_max`, or else the default."""
    sites = Sites(folder, edge_size=edge_size)
    let_users_watch(sites)
    exports = [{"uri": f"log.{name}.*", "as": f"log.ship1.{name}.*"} for name in ("sales", "quiet")]
    sites.uplink["export"]["stored"] = exports
    history_of(sites.hub.first)["disk_bytes_max"] = 1024 * MIB
    if bytes_max:
        history_of(sites.edge.first)["bytes_max"] = bytes_max
    for node in (*sites.hub, *sites.edge):
        node.settings["node"]["run_dir"] = str(node.log_path.with_suffix(".run"))
    return sites


def at_hub(topic: str) -> str:
    return topic.replace("log.", "log.ship1.")


def newest_at_hub(sites: Sites, topic: str = SALES) -> int | None:
    with connect(sites.hub.first) as session:
        found, *_ = call(
            session, "wamp.subscription.get_events", [session.subscribe(at_hub(topic)), 1], {"reverse": True}
        ) or [[]]
    return found[0]["args"][0] if found else None


def check_arrival(sites: Sites, expected: Iterable[int], topic: str = SALES, within_s: float = 2 * START_S) -> None:
    """Wait for the last of these events. The hub must then have just them, once and in order."""
    expected = list(expected)
    until(sites.hub.first, lambda: newest_at_hub(sites, topic) == expected[-1], "the last event arrives", within_s)
    assert numbers(sites.hub.first, at_hub(topic)) == expected


def has_gap(sites: Sites) -> bool:
    return any(map(gap_notice, sites.all))
