"""After an outage, the retained values that the receiving site lacks cross, and only those (protocol rule 644)."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import stop, wipe
from tests.support.nodes import START_S, eventually
from tests.support.sites import Site, Sites
from tests.support.wampclient import EVENT, PUBLISH, Session

HERE = "sensor.value."
THERE = "site.ship1.sensor.value."
SHARED = "chat.mode"


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[Sites]:
    with Sites(tmp_path, stored=False) as sites:
        sites.wire.refuse()
        yield sites.start()


def retain(sites: Sites, values: dict[str, object]) -> None:
    options = {"retain": True, "acknowledge": True}
    with sites.edge.session() as ship:
        for request in ship.pipeline(*([PUBLISH, options, HERE + name, [value]] for name, value in values.items())):
            ship.answer(request)


def take(office: Session, count: int) -> dict[str, object]:
    events = [office.next(EVENT, START_S) for _ in range(count)]
    return {each[3]["topic"].removeprefix(THERE): each[4][0] for each in events}


def test_only_the_changed_ones_of_thousands_cross_after_a_restart(sites: Sites) -> None:
    values: dict[str, object] = {f"n{number}": number for number in range(2500)}
    retain(sites, values)
    with sites.hub.session() as office:
        office.subscribe(THERE, match="prefix")
        sites.wire.mend()
        assert take(office, len(values)) == values
        stop(sites.edge)
        sites.wire.refuse()
        sites.edge.start()
        retain(sites, {"n7": "changed"})  # the newest value comes last, behind any repeats
        sites.wire.mend()
        assert take(office, 1) == {"n7": "changed"}


def test_a_receiver_that_has_lost_its_data_gets_all_values_again(sites: Sites) -> None:
    retain(sites, {"a": 1})
    with sites.hub.session() as office:
        office.subscribe(THERE, match="prefix")
        sites.wire.mend()
        assert take(office, 1) == {"a": 1}
        stop(sites.edge)
    stop(sites.hub)
    wipe(sites.hub)
    sites.hub.start()
    with sites.hub.session() as office:
        office.subscribe(THERE, match="prefix")
        sites.edge.start()
        assert take(office, 1) == {"a": 1}


def test_a_refused_value_crosses_once_the_hub_permits_it(sites: Sites) -> None:
    permissions = sites.hub.site_role["permissions"]
    permissions.append({"uri": THERE + "a", "allow": {"publish": False}})
    stop(sites.hub)
    sites.hub.start()
    retain(sites, {"a": 1, "b": 2})
    with sites.hub.session() as office:
        office.subscribe(THERE, match="prefix")
        sites.wire.mend()
        assert take(office, 1) == {"b": 2}
        sites.edge.wait_for_problem("uplink_refused", "not_authorized")
        permissions.pop()
        sites.hub.reload()
        assert take(office, 1) == {"a": 1}
    eventually(lambda: not sites.edge.problems("uplink_refused"), START_S, "the problem ends", poll_s=0.2)


# ---- topics that cross both ways


def last_value(site: Site) -> object:
    with site.session() as reader:
        reader.subscribe(SHARED, get_retained=True)
        return reader.next(EVENT)[4][0]


def wait_until_both_have(sites: Sites, value: str) -> None:
    """Wait until the sites have the same publisher's value. Either one may win."""
    agreements = [[[name, value]] * 2 for name in ("ship", "office")]
    eventually(lambda: [*map(last_value, sites.all)] in agreements, START_S, value, sites.log)


def test_a_value_that_both_sites_change_ends_the_same_at_both(sites: Sites) -> None:
    sites.wire.set(Weather(delay_s=0.1))
    with sites.edge.session() as ship, sites.hub.session() as office:
        for value in ("in an outage", "at the same time"):
            requests = [
                (session, session.start(PUBLISH, {"retain": True, "acknowledge": True}, SHARED, [[name, value]]))
                for session, name in ((ship, "ship"), (office, "office"))
            ]
            for session, request in requests:
                session.answer(request)
            sites.wire.mend()
            wait_until_both_have(sites, value)
            time.sleep(1)  # they also agree briefly while a swap is under way
            wait_until_both_have(sites, value)


def test_new_urls_send_no_value_back_to_its_own_site(sites: Sites) -> None:
    sites.wire.mend()
    sites.wait_until_linked()
    with sites.edge.session() as ship, sites.hub.session() as office:
        ship.subscribe(SHARED)
        office.publish(SHARED, ["old"], retain=True)
        assert ship.next(EVENT)[4] == ["old"]
        stop(sites.edge)
        office.publish(SHARED, ["new"], retain=True)
        office.subscribe(SHARED)
        sites.uplink["urls"] = [sites.hub.first.url]
        sites.edge.start()
        sites.wait_until_linked()
        office.synchronize()
        assert not office.inbox
    assert [*map(last_value, sites.all)] == ["new", "new"]
