"""After an outage, the retained values that the receiving site lacks cross, and only those (protocol rule 644)."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.uplinks.streams import stop, wipe
from tests.support.nodes import START_S
from tests.support.sites import Sites
from tests.support.wampclient import EVENT, PUBLISH, Session

HERE = "sensor.value."
THERE = "site.ship1.sensor.value."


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
