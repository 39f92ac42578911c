"""A durable session neither loses nor repeats the messages that an outdated node withholds (protocol rule 177)."""

from __future__ import annotations

from itertools import chain, repeat

import pytest

from tests.simulation.test_nodes_mqtt_settings import File, MixedSite
from wampha.routing.access.policy_reload import PolicyReload
from wampha.routing.runtime.work import SLICE_S


@pytest.mark.parametrize("publisher", ["v0", "v1"])
def test_a_login_with_an_outdated_role_keeps_queueing_for_the_current_one(publisher):
    current = File(patterns="any", options={"extended_queues": True})
    with MixedSite(current, role="former") as site:
        site.leave("#")
        assert site.taken("v1", 0) == []
        site.send(publisher, "forbidden/a", b"for neither role")
        site.send(publisher, "new/a", b"1")
        assert site.table(publisher).inboxes["device"].count == 1
        assert site.taken("v0", 1) == [b"1"]


def test_withheld_messages_stay_until_a_slow_reload_has_checked_the_login(monkeypatch):
    revising = PolicyReload._revising
    with MixedSite(File(), role="former") as site:
        site.leave("new/#")
        site.send("v0", "new/a", b"1")
        device = site.reader("v1")
        site.reload_with("v2", File())
        other_sessions = repeat(SLICE_S, 400)
        monkeypatch.setattr(PolicyReload, "_revising", lambda *given: chain(other_sessions, revising(*given)))
        site.reload_with("v1", File())
        device.until_closed()
        assert site.taken("v1", 1) == [b"1"]


@pytest.mark.parametrize("qos", [1, 2])
def test_a_begun_delivery_is_withheld_unless_it_needs_its_packet_identifier(qos):
    with MixedSite(File(), readable=("old.*",)) as site:
        device = site.reader("v0")
        device.subscribe("new/#", options=qos)
        with site.device("v0") as publisher:
            publisher.publish("new/a", b"1", qos)
        device.message(acknowledge=False)
        device.disconnect()
        assert (site.taken("v1", 0) if qos == 1 else site.visit("v1")) == []
        assert site.taken("v0", 1) == [b"1"]
