"""Plain events and calls cross between a real edge and a real hub."""

from __future__ import annotations

import json
import math
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest

from tests.support.nodes import START_S
from tests.support.sites import Sites, StateWatch
from tests.support.wampclient import CALL, EVENT, AnsweredError

HUB_BYTES_MAX = 1 << 20
EDGE_BYTES_MAX = 2 << 20
FORGED = [{"session": 1, "authid": "admin", "authrole": "admin"}]
TOO_LARGE = "wamp.error.payload_size_exceeded"


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sites]:
    with Sites(tmp_path_factory.mktemp("sites"), stored=False) as sites:
        sites.hub.first.settings["limits"] = {"message_bytes_max": HUB_BYTES_MAX}
        sites.edge.first.settings["limits"] = {"message_bytes_max": EDGE_BYTES_MAX}
        sites.uplink["export"]["topics"].append("forbidden.*")
        sites.start().wait_until_linked()
        yield sites


def test_values_that_json_lacks_cross_unchanged(sites: Sites) -> None:
    values = [b"\0\xff", Decimal("0.10"), datetime(2027, 1, 1, tzinfo=UTC), 1 << 70, math.inf]
    with sites.edge.session() as ship, sites.hub.session() as office:
        office.subscribe("site.ship1.sensor.a")
        ship.publish("sensor.a", values, {"missing": math.nan})
        args, kwargs = office.next(EVENT)[4:]
        assert args == values and math.isnan(kwargs["missing"])
        ship.register("engine.echo")
        request = office.start(CALL, {}, "site.ship1.engine.echo", values)
        assert ship.answer_invocation()[4] == values
        assert office.answer(request)[3] == values


def test_receivers_see_the_uplink_as_sender_and_the_true_origin(sites: Sites) -> None:
    with sites.edge.session("bob") as ship, sites.hub.session() as office:
        office.subscribe("site.ship1.sensor.b")
        office.register("office.api.b")
        ship.publish("sensor.b", forward_for=FORGED)
        ship.start(CALL, {"forward_for": FORGED}, "office.api.b")
        event = office.next(EVENT)[3]
        call = office.answer_invocation()[3]
        assert event["publisher_authid"] == call["caller_authid"] == "ship1"
        assert event["forward_for"] == call["forward_for"]
        assert event["forward_for"][0] == {"session": ship.id, "authid": "bob", "authrole": "anonymous"}
        assert [each["authid"] for each in event["forward_for"]] == ["bob", "ship1"]


@pytest.mark.javascript
def test_the_javascript_library_shows_the_earlier_senders(sites: Sites) -> None:
    command = ["node", str(Path(__file__).with_name("senders.mjs")), sites.hub.first.url, sites.edge.first.url]
    event, call = json.loads(subprocess.check_output(command, timeout=START_S))
    assert event == call
    assert [(each["authid"], each["role"]) for each in event] == [("ann", "anonymous"), ("ship1", "uplink")]


def test_a_local_wildcard_callee_comes_before_the_uplinks_prefix(sites: Sites) -> None:
    with sites.edge.session() as caller, sites.edge.session() as local, sites.hub.session() as office:
        office.register("office.api.x.run")
        registration = local.register("office.api..run", match="wildcard")
        request = caller.start(CALL, {}, "office.api.x.run")
        local.answer_invocation(["edge"])
        assert caller.answer(request)[3] == ["edge"]
        local.unregister(registration)
        request = caller.start(CALL, {}, "office.api.x.run")
        office.answer_invocation(["hub"])
        assert caller.answer(request)[3] == ["hub"]


@pytest.mark.parametrize("is_export", [True, False])
def test_the_line_is_compressed_although_the_listener_is_not(sites: Sites, is_export: bool) -> None:
    sender, receiver = (sites.edge, sites.hub) if is_export else (sites.hub, sites.edge)
    with sender.session() as publisher, receiver.session() as subscriber:
        subscriber.subscribe("chat.bytes")
        before = sites.wire.bytes
        publisher.pipeline(*([16, {}, "chat.bytes", [number, "temperature " * 8]] for number in range(500)))
        assert [subscriber.next(EVENT)[4][0] for _ in range(500)] == list(range(500))
        assert (sites.wire.bytes - before) / 500 < 60, "less than the payload alone"


def test_a_message_too_large_for_the_hub_fails_alone(sites: Sites) -> None:
    large = ["x" * HUB_BYTES_MAX]
    connections = sites.wire.accepted
    with sites.edge.session() as ship, sites.hub.session() as office:
        office.subscribe("site.ship1.sensor.big")
        ship.publish("sensor.big", large)
        ship.publish("sensor.big", ["small"])
        assert office.next(EVENT)[4] == ["small"]
        with pytest.raises(AnsweredError, match=TOO_LARGE):
            ship.call("office.api.big", large)
        ship.register("engine.big")
        request = office.start(CALL, {}, "site.ship1.engine.big")
        ship.answer_invocation(large)
        with pytest.raises(AnsweredError, match=TOO_LARGE):
            office.answer(request)
    sites.edge.wait_for_problem("uplink_gap", "sensor.big. It is too large for the other site")
    assert sites.wire.accepted == connections


def test_a_pattern_outside_the_role_is_named_and_the_others_cross(sites: Sites) -> None:
    with sites.edge.session() as ship, sites.hub.session() as office:
        office.subscribe("forbidden.a")
        office.subscribe("chat.after")
        ship.publish("forbidden.a", [1])
        ship.publish("chat.after", [2])
        assert office.next(EVENT)[4] == [2]
    sites.edge.wait_for_problem("uplink_refused", r"export forbidden\.\*.*not_authorized")


def test_both_sites_see_an_outage_on_the_state_topic(sites: Sites) -> None:
    with StateWatch(sites.hub) as hub, StateWatch(sites.edge) as edge:
        for watch in (hub, edge):
            watch.wait_for("up")
        sites.wire.refuse()
        for watch in (hub, edge):
            watch.wait_for("down")
        sites.wire.mend()
        for watch in (hub, edge):
            watch.wait_for("up")
        with sites.edge.session() as ship, sites.hub.session() as office:
            ship.subscribe("office.news.after")
            office.publish("office.news.after", [1])
            assert ship.next(EVENT)[4] == [1], "an event after `up` crosses"
