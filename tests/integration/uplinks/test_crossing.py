"""Plain events and calls cross between a real edge and a real hub."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.sites import Sites, linked_sites
from tests.support.wampclient import CALL, EVENT


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with linked_sites(tmp_path_factory.mktemp("sites"), stored=False) as sites:
        yield sites


def test_an_event_crosses_under_its_new_name(sites: Sites) -> None:
    with sites.edge.session() as ship, sites.hub.session() as office:
        office.subscribe("site.ship1.sensor.a")
        ship.publish("sensor.a", [1], {"k": b"x"})
        assert office.next(EVENT)[4:] == [[1], {"k": b"x"}]


def test_a_call_crosses(sites: Sites) -> None:
    with sites.edge.session() as ship, sites.hub.session() as office:
        ship.register("engine.echo")
        request = office.start(CALL, {}, "site.ship1.engine.echo", [2])
        ship.answer_invocation()
        assert office.answer(request)[3:] == [[2]]
