"""Sessions move, and MQTT subscribers learn of losses, while a data link has no path (protocol rules 200-202)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any
from unittest.mock import patch

import pytest

from tests.simulation.mqtt_site import KEPT, Site
from tests.support import mqtt
from wampha.links.link import Channel
from wampha.links.links import Links


class MemorySite(Site):
    """Nodes that keep MQTT sessions in memory. A durable session's messages take the log, and so have no gap."""

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["listeners"][0]["mqtt"] = {"durable_sessions": False}
        return given


@pytest.fixture
def sites() -> Iterator[Any]:
    """Return a function that starts a `Site`. Its broken data links fail on every path, so no detour helps."""
    made, on_open = list[Site](), Links.on_open

    def open_unless_broken(links: Links, link: Any) -> None:
        site = made[0] if made else None
        if site and link.channel is Channel.DATA and {site.timeline.current.name, link.peer.name} in site.broken:
            link.abort()
        else:
            on_open(links, link)

    def start(*args: Any, **realm: Any) -> Site:
        made.append(stack.enter_context(MemorySite(*args, **realm)))
        return made[0]

    with ExitStack() as stack, patch.object(Links, "on_open", open_unless_broken):
        yield start


def payloads(device: mqtt.Client) -> list[bytes]:
    device.socket.world.run(0.5)
    return [each.payload for each in device.pending()]


@pytest.mark.slow
def test_a_kept_session_leaves_and_enters_a_node_with_a_broken_link(sites: Any) -> None:
    site = sites()
    site.subscriber(site.x, "leaves").disconnect()
    site.subscriber(site.z, "enters").disconnect()
    site.publish(site.z, b"queued")
    site.break_data_link(site.x, site.y)
    leaves, enters = site.device(site.z, "leaves", **KEPT), site.device(site.x, "enters", **KEPT)
    assert (leaves.connack.present, enters.connack.present) == (False, True), "only x may have lost messages"
    site.publish(site.z, b"later")
    assert payloads(leaves) == payloads(enters) == [b"queued", b"later"]


@pytest.mark.slow
def test_a_resumable_session_leaves_a_node_with_a_broken_link_and_learns_of_the_gap(sites: Any) -> None:
    site = sites()
    line, got = site.session(site.x)
    line.send([32, 1, {}, "cmd"])
    line.send([32, 2, {}, "wampha.link.on_gap"])
    site.break_data_link(site.x, site.y)
    site.run(1)
    line.transport.abortConnection()
    site.publish(site.z, b"queued")
    _, again = site.session(site.z, **{"resume-session": got[0][1], "resume-token": got[0][2]["resume_token"]})
    site.run(0.1)
    assert again[0][:2] == got[0][:2]
    events = [each[4] for each in again[1:]]
    assert (events[0], events[-1]) == (["queued"], [site.y, site.x])


@pytest.mark.slow
def test_a_stopping_node_hands_over_although_a_link_has_just_broken(sites: Any) -> None:
    """The link waits longer than `decide_timeout_s`, so only a second offer succeeds."""
    site = sites(2.0)
    site.subscriber(site.x, "sleeper").disconnect()
    site.publish(site.z, b"queued")
    site.break_data_link(site.x, site.y)
    site.run(0.1)
    site.hosts[site.x].stop()
    assert site.run(31, lambda: site.hosts[site.x].gone)
    assert payloads(site.device(site.z, "sleeper", **KEPT)) == [b"queued"]
    assert site.logged("could not") == []


@pytest.mark.slow
def test_sessions_that_cannot_be_handed_over_are_logged_with_their_number_and_cause(sites: Any) -> None:
    site = sites()
    for name in "ab":
        site.subscriber(site.x, name).disconnect()
    site.break_data_link(site.x, site.y)
    site.hosts[site.z].process.enter(site.hosts[site.z].node.set_drained, True)
    site.hosts[site.x].stop()
    assert site.run(31, lambda: site.hosts[site.x].gone)
    (line,) = site.logged("could not hand over")
    assert "2 persistent MQTT session(s)" in line
    assert f"{site.y} is not reachable" in line
    assert f"{site.z} refused" in line


@pytest.mark.slow
def test_after_a_gap_only_subscribers_that_rely_on_delivery_reconnect_and_they_keep_their_queues(sites: Any) -> None:
    site = sites()
    site.subscriber(site.x, "sleeper").disconnect()
    online, plain = site.subscriber(site.x, "online"), site.subscriber(site.x, "plain", qos=0)
    elsewhere = site.subscriber(site.z, "elsewhere")
    site.break_data_link(site.x, site.y)
    site.publish(site.y, b"lost")
    site.publish(site.z, b"queued")
    assert site.run(12, lambda: bool(site.logged("are lost")))
    site.broken.clear()
    assert [each.payload for each in online.until_closed()] == [b"queued"], "and no DISCONNECT"
    assert (payloads(plain), payloads(elsewhere)) == ([b"queued"], [b"lost", b"queued"])
    for name in ("online", "sleeper"):
        returned = site.device(site.x, name, **KEPT)
        assert (returned.connack.present, payloads(returned)) == (False, [b"queued"])
        assert site.device(site.z, name, **KEPT).connack.present, "a gap is reported once"


@pytest.mark.slow
def test_a_wamp_subscriber_that_asks_for_it_gets_a_notice_of_a_gap(sites: Any) -> None:
    site, roles = sites(), {"subscriber": {"features": {"x_gap_notices": True}}}
    clients = [site.session(site.x, roles=roles), site.session(site.x), site.session(site.z, roles=roles)]
    for line, _ in clients:
        line.send([32, 1, {}, "cmd"])
    site.run(1)
    site.break_data_link(site.x, site.y)
    site.publish(site.y, b"lost")
    assert site.run(12, lambda: bool(site.logged("are lost")))
    site.broken.clear()
    site.run(12)
    assert [[36, 0, 0, {"x_gap": True}] in [each[:4] for each in got] for _, got in clients] == [True, False, False]


def test_a_hand_over_keeps_the_mark_of_a_gap(sites: Any) -> None:
    site = sites()
    site.subscriber(site.x, "sleeper").disconnect()
    site.hosts[site.x].process.enter(site.hosts[site.x].node.router.gaps.report)
    site.run(1.5)
    site.hosts[site.x].stop()
    assert site.run(31, lambda: site.hosts[site.x].gone)
    assert not site.device(site.z, "sleeper", **KEPT).connack.present
    assert site.logged("could not") == []


@pytest.mark.slow
def test_subscribers_learn_of_an_outage_that_lasts_and_again_when_the_other_node_dies(sites: Any) -> None:
    site = sites()
    device = site.subscriber(site.x, "online")
    site.break_data_link(site.x, site.y)
    device.until_closed()
    device = site.device(site.x, "online", **KEPT)
    assert not device.connack.present
    site.run(21)
    assert payloads(device) == []
    site.kill(site.y)
    device.until_closed()
    assert not site.device(site.x, "online", **KEPT).connack.present


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["death", "short break", "gap in a realm that drops"])
def test_subscribers_stay_connected_after(sites: Any, fault: str) -> None:
    site = sites(slow_clients="drop_oldest") if "drops" in fault else sites()
    device = site.subscriber(site.x, "online")
    site.kill(site.y, power=True) if fault == "death" else site.break_data_link(site.x, site.y)
    site.run(1 if fault == "short break" else 22)
    site.broken.clear()
    site.run(5)
    assert payloads(device) == []
    assert site.device(site.z, "online", **KEPT).connack.present


def test_a_third_node_that_restarts_during_a_move_is_no_gap(sites: Any) -> None:
    site = sites()
    site.subscriber(site.x, "mover").disconnect()
    site.kill(site.y)
    site.broken += [{site.x, site.y}, {site.y, site.z}]  # the new incarnation connects, but cannot replace the old one
    site.run(0.01)
    site.start(site.y)
    assert site.device(site.z, "mover", **KEPT).connack.present


@pytest.mark.slow
def test_a_long_queue_moves_between_distant_nodes(sites: Any) -> None:
    site = sites(2.0)
    site.subscriber(site.x, "hoarder").disconnect()
    site.publish(site.x, *[bytes(500_000)] * 24)
    site.network.window_bytes = 1 << 20
    for pair in ((site.x, site.y), (site.y, site.x)):
        site.network.path(*pair).delay_s = (0.125, 0.125)
    device = site.device(site.y, "hoarder", **KEPT)
    assert device.connack.present
    assert [len(device.message().payload) for _ in range(24)] == [500_000] * 24


def test_a_device_takes_its_client_id_from_a_wamp_session_that_never_stops_publishing(sites: Any) -> None:
    allow = {"call": True, "publish": True}
    permissions = [{"uri": uri, "allow": allow} for uri in ("wampha.session.claim", "state")]
    site = sites(roles=[{"name": "anonymous", "permissions": permissions}])
    line, got = site.session(site.x, roles={"publisher": {}, "caller": {}})
    line.send([48, 1, {}, "wampha.session.claim", ["taken"]])
    assert site.run(2, lambda: got[-1][0] == 50), got[-1]
    site.network.path(site.x, site.z).delay_s = (0.05, 0.05)  # so an event is always on its way to the log

    def publish(request: int) -> None:
        if not line.closed:
            line.send([16, request, {"retain": True, "acknowledge": True}, "state", [request]])
            site.reactor.callLater(0.03, publish, request + 1)

    publish(2)
    site.device(site.y, "taken")
    assert site.run(2, lambda: line.closed or got[-1][0] == 6), "the WAMP session ends"
