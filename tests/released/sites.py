"""Let a site and its hub write their samples in an outage, and check that other nodes continue from there."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import Any, Final

from tests.integration.uplinks.streams import Stream, let_users_watch, retained, stop, stream_of
from tests.released.checkout import Checkout
from tests.released.stored import EXPECTED
from tests.support.nodes import START_S, eventually
from tests.support.sites import Site, Sites
from wampha.ledger.disk.journal_file import FILE

SITE, HUB = "site", "hub"  # the two samples of one release belong together

_TIMES: Final = "times.json"  # of both journals; a seal is valid only with that time, which git does not keep
_DIRECTIONS: Final = ("export", "import")
_CROSSED: Final = range(1, 4)
_WAITING: Final = range(4, 7)
# The names of retained values at the sending and at the receiving site, under `topics` and under `stored`.
_VALUES: Final = {
    "export": {"sensor.": "site.ship1.sensor.", "log.": "log.ship1."},
    "import": {"office.news.": "office.news.", "orders.ship1.": "orders."},
}


def write_samples(checkout: Checkout, folder: Path, site_sample: Path, hub_sample: Path) -> None:
    """Run both sites in `folder`, and copy their stored files into two new directories."""
    with _sites(checkout, folder) as sites:
        sites.start().wait_until_linked()
        streams = [stream_of(sites, direction) for direction in _DIRECTIONS]
        for direction, stream in zip(_DIRECTIONS, streams, strict=True):
            _retain(stream, direction, kept="crossed", changed="crossed")
            stream.publish(_CROSSED)
            stream.arrived_until(_CROSSED[-1])
        _wait_for(sites, {"kept": "crossed", "changed": "crossed"}, _CROSSED)
        stop(sites.edge)
        sites.wire.refuse()
        sites.edge.start()
        for direction, stream in zip(_DIRECTIONS, streams, strict=True):
            _retain(stream, direction, changed="waiting")
            stream.publish(_WAITING)
        stop(sites.edge)
        stop(sites.hub)
        for site, sample in ((sites.edge, site_sample), (sites.hub, hub_sample)):
            shutil.copytree(_data_dir(site), sample, ignore=shutil.ignore_patterns("lock", ".gitignore"))
        times = {site.name: int((_data_dir(site) / FILE).stat().st_mtime) for site in sites.all}
    expected = {"values": {"kept": "crossed", "changed": "waiting"}, "events": [*_CROSSED, *_WAITING]}
    (site_sample / EXPECTED).write_text(json.dumps(expected) + "\n")
    (site_sample / _TIMES).write_text(json.dumps(times) + "\n")


def check_samples(checkout: Checkout, folder: Path, site_sample: Path, hub_sample: Path) -> None:
    """Run both sites on copies of their samples. Just the waiting events must cross, without a gap."""
    expected = json.loads((site_sample / EXPECTED).read_text())
    with _sites(checkout, folder) as sites:
        for site, sample in ((sites.edge, site_sample), (sites.hub, hub_sample)):
            shutil.copytree(sample, _data_dir(site), ignore=shutil.ignore_patterns(EXPECTED, _TIMES))
            written = json.loads((site_sample / _TIMES).read_text())[site.name]
            os.utime(_data_dir(site) / FILE, (written, written))
        sites.start().wait_until_linked()
        _wait_for(sites, expected["values"], expected["events"])
        assert stream_of(sites, "export").gap_causes() == [None, None]


def _sites(checkout: Checkout, folder: Path) -> Sites:
    folder.mkdir(exist_ok=True)
    sites = Sites(folder)
    let_users_watch(sites)
    for site in sites.all:
        checkout.prepare(site.first)
    return sites


def _data_dir(site: Site) -> Path:
    return Path(site.first.settings["node"]["data_dir"])


def _retain(stream: Stream, direction: str, **values: str) -> None:
    with stream.sender.session() as session:
        for prefix in _VALUES[direction]:
            for name, value in values.items():
                session.publish(prefix + name, [value], retain=True)


def _wait_for(sites: Sites, values: dict[str, str], events: Any) -> None:
    """Wait until each receiving site has these values under each pattern, and just these events."""
    for direction in _DIRECTIONS:
        stream = stream_of(sites, direction)
        assert stream.arrived_until(events[-1]) == list(events)
        with stream.receiver.session() as session:
            for prefix in _VALUES[direction].values():
                for name, value in values.items():

                    def has_value(topic: str = prefix + name, value: str = value) -> bool:
                        event = retained(session, topic)
                        session.inbox.clear()
                        return event is not None and event[4] == [value]

                    eventually(has_value, START_S, f"{prefix}{name} is {value}", sites.log, poll_s=0.1)
