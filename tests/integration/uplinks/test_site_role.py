"""The limits of a site's login at a real hub, and a login that two sites share."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.uplinks.streams import command
from tests.support.nodes import START_S, eventually
from tests.support.sites import Sites, StateWatch, ticket_of
from tests.support.wampclient import (
    CALL,
    EVENT,
    INVOCATION,
    PUBLISH,
    REGISTER,
    SUBSCRIBE,
    AnsweredError,
    ConnectionEndedError,
    Session,
)

ACKNOWLEDGE = {"acknowledge": True}
STATE = "wampha.uplink.ship1.state"
AS_SHIP1 = {"forward_for": [{"session": 1, "authid": "ship1", "authrole": "uplink"}]}
REFUSED: list[list[Any]] = [
    [PUBLISH, ACKNOWLEDGE, "site.ship1.sensor.a"],
    [PUBLISH, ACKNOWLEDGE, "office.news.a"],
    [PUBLISH, ACKNOWLEDGE, STATE],
    [CALL, {}, "site.ship1.engine.a"],
    [CALL, {}, "wampha.session.claim", ["wampha.uplink.ship1.topics"]],
    [CALL, {}, "wamp.session.kill_by_authid", ["ship1"]],
    [CALL, {}, "wamp.session.add_testament", [STATE, ["down"], {}]],
    [CALL, {}, "wamp.session.add_testament", ["site.ship1.sensor.a", [], {}]],
    [REGISTER, {}, "site.ship1.engine.a"],
    [REGISTER, {"match": "prefix", "force_reregister": True}, "site.ship1.engine."],
    [REGISTER, {"match": "prefix"}, "site."],
    [REGISTER, {"match": "wildcard"}, "site..engine.a"],
    [REGISTER, {}, "office.api.a"],
    [SUBSCRIBE, {}, "orders.ship1.a"],
    [SUBSCRIBE, {"match": "prefix"}, "wampha.uplink.ship1."],
]


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with Sites(tmp_path_factory.mktemp("sites"), stored=False) as sites:
        sites.hub.admit("ship2")
        sites.start().wait_until_linked()
        yield sites


@pytest.mark.parametrize("message", REFUSED, ids=str)
def test_a_site_cannot_act_outside_its_role_or_as_another_site(sites: Sites, message: list[Any]) -> None:
    with sites.hub.session("ship2") as other, pytest.raises(AnsweredError, match=r"not_authorized|invalid_uri"):
        other.ask(*message)


def test_a_site_cannot_log_in_under_another_name(sites: Sites) -> None:
    with pytest.raises(ConnectionEndedError):
        Session(sites.hub.first.port, details={"authid": "ship1"}, ticket=ticket_of("ship2"))


def test_a_site_cannot_name_another_site_as_its_own_hop(sites: Sites) -> None:
    with sites.hub.session("ship2") as other, sites.hub.session() as office:
        office.subscribe("chat.a")
        office.register("office.api.a")
        other.publish("chat.a", [], **AS_SHIP1)
        other.start(CALL, AS_SHIP1, "office.api.a")
        assert "ship1" not in str([office.next(EVENT), office.next(INVOCATION)])


def test_an_invented_origin_never_replaces_the_site_as_sender(sites: Sites) -> None:
    senders = [{"session": 1, "authid": name, "authrole": "admin"} for name in ("ship1", "ship2")]
    with sites.hub.session("ship2") as other, sites.hub.session() as office:
        office.subscribe("chat.a")
        other.publish("chat.a", forward_for=senders, disclose_me=True, publisher_authid="ship1")
        details = office.next(EVENT)[3]
        assert (details["publisher_authid"], details["publisher_authrole"]) == ("ship2", "site")


def test_an_uplink_stops_while_its_role_lacks_relay(sites: Sites) -> None:
    with StateWatch(sites.edge) as watch:
        watch.wait_for("up")
        sites.hub.site_role["relay"] = False
        sites.hub.reload()
        watch.wait_for("down")
        sites.edge.wait_for_problem("uplink_refused", "lacks `relay: true`")
        sites.hub.site_role["relay"] = True
        sites.hub.reload()
        watch.wait_for("up")
    sites.wait_until_linked()
    eventually(lambda: not sites.edge.problems("uplink_refused"), START_S, "no refusal", sites.log, poll_s=0.2)


def test_the_newer_of_two_sites_with_one_login_works_and_the_older_waits(tmp_path: Path) -> None:
    with Sites(tmp_path, stored=False) as sites:
        sites.start().wait_until_linked()
        twin = sites.add("twin")
        twins_wire = sites.link(twin, sites.hub, stored=False)
        twin.start()
        sites.edge.wait_for_problem("uplink_refused", "another site logs in with the same name")
        sites.wait_until_linked(twin)
        assert "same login" in command(sites.hub, "status")
        with StateWatch(sites.hub) as hub, StateWatch(sites.edge) as older:
            hub.wait_for("up")
            older.wait_for("down")
        assert twins_wire.accepted == 2, "the two sites do not keep replacing each other"
        twin.first.stop()
        sites.wait_until_linked()
