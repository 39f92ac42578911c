"""Events cross a chain of sites once. The uplink that closes a ring is refused."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.support.sites import Site, Sites, StateWatch, Wire
from tests.support.wampclient import EVENT
from wampha.extensions.uplinks.child.ring import PROBE_S


def only_chat(sites: Sites, edge: Site, hub: Site) -> Wire:
    wire = sites.link(edge, hub, edge.name)
    edge.uplinks[-1] |= {"export": {"topics": ["chat.*"]}, "import": {"topics": ["chat.*"]}}
    return wire


def check_each_site_gets_each_event_once(all_sites: list[Site]) -> None:
    sessions = [site.session() for site in all_sites]
    try:
        for session in sessions:
            session.subscribe("chat.room")
        for number, session in enumerate(sessions):
            session.publish("chat.room", [number], exclude_me=False)
        for session in sessions:
            assert sorted(session.next(EVENT)[4][0] for _ in sessions) == [0, 1, 2]
        for session in sessions:
            with pytest.raises(TimeoutError):
                session.next(EVENT, 0.2)
    finally:
        for session in sessions:
            session.close()


def test_a_ring_that_an_older_uplink_closes_is_found_before_the_next_regular_probe(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        older, newer = sites.edge, sites.hub
        older.uplinks.clear()
        wire = only_chat(sites, older, newer)
        only_chat(sites, newer, older)
        wire.refuse()
        older.start()
        with StateWatch(newer.start(), newer.name) as watch:
            watch.wait_for("up")
        probed_at = time.monotonic()
        wire.mend()
        newer.wait_for_problem("uplink_refused", "closes a ring")
        assert time.monotonic() - probed_at < 0.8 * PROBE_S


def test_a_ring_is_refused_and_each_event_still_arrives_once(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        first, second, third = sites.edge, sites.hub, sites.add("third")
        first.uplinks.clear()
        only_chat(sites, first, second)
        only_chat(sites, second, third)
        only_chat(sites, third, first)
        closing = third.uplinks.pop()
        sites.start()
        for site in (first, second):
            with StateWatch(site, site.name) as watch:
                watch.wait_for("up")
        check_each_site_gets_each_event_once(sites.all)
        third.uplinks.append(closing)
        third.reload()
        third.wait_for_problem("uplink_refused", "closes a ring")
        assert not first.problems("uplink_refused") and not second.problems("uplink_refused")
        check_each_site_gets_each_event_once(sites.all)
