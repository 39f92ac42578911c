"""Durable MQTT sessions and groups on three simulated nodes (protocol rules 230-236)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.simulation.mqtt_site import KEPT, Site
from tests.support import mqtt


class DurableSite(Site):
    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["listeners"][0]["mqtt"] = {"realm": "realm1", "durable_sessions": True}
        return given


@pytest.fixture
def site() -> Iterator[DurableSite]:
    with DurableSite() as made:
        yield made
        assert not made.violations


def taken(device: mqtt.Client, count: int) -> list[bytes]:
    """Acknowledge so many messages, and check that no further one comes."""
    found = [device.message().payload for _ in range(count)]
    device.socket.world.run(0.3)
    assert not device.pending()
    return found


@pytest.mark.slow
def test_a_move_between_living_nodes_repeats_no_acknowledged_message(site: DurableSite) -> None:
    device = site.subscriber(site.x, "device")
    for number, node in enumerate((site.y, site.z, site.x)):
        site.publish(site.y, b"%d" % number, b"next")
        assert [device.message().payload, device.message().payload] == [b"%d" % number, b"next"]
        site.device(site.y).publish("cmd", b"last", 1)
        assert device.message().payload == b"last"
        device = site.device(node, "device", **KEPT)  # before the timer of the save
        assert device.connack.present and taken(device, 0) == []


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause", "stop"])
def test_sessions_and_groups_lose_nothing_with_their_node(site: DurableSite, fault: Any) -> None:
    site.subscriber(site.z, "asleep", 2).disconnect()
    site.subscriber(site.z, "awake")
    stuck, working = site.device(site.z), site.device(site.y)
    assert stuck.subscribe("$share/g/cmd", options=1) == working.subscribe("$share/g/cmd", options=1) == (1,)
    site.publish(site.y, b"1", b"2")
    site.hosts[site.z].stop() if fault == "stop" else getattr(site, fault)(site.z)
    site.run(8)
    site.publish(site.x, b"3")
    for name in ("asleep", "awake"):
        device = site.device(site.x, name, **KEPT)
        assert device.connack.present and taken(device, 3) == [b"1", b"2", b"3"]
    assert sorted(taken(working, 3)) == [b"1", b"2", b"3"]


@pytest.mark.slow
@pytest.mark.parametrize("kills", [False, True])
def test_a_member_passes_large_messages_to_one_at_another_node(site: DurableSite, kills: bool) -> None:
    limited = site.device(site.z, maximum_packet_size=200)
    working = site.device(site.y)
    assert limited.subscribe("$share/g/cmd", options=1) == working.subscribe("$share/g/cmd", options=1) == (1,)
    payloads = [b"%0300d" % number for number in range(100)]
    site.publish(site.x, *payloads)
    found = [working.message().payload for _ in range(60)]
    if kills:
        site.kill(site.z)
    assert sorted(found + taken(working, 40)) == payloads


class SmallSite(Site):
    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["listeners"][0]["mqtt"] = {"realm": "realm1", "durable_sessions": False, "kept_sessions_max": 1}
        return given


@pytest.mark.slow
def test_a_full_node_continues_other_nodes_sessions_in_memory_up_to_twice_its_limit() -> None:
    with SmallSite() as site:
        for node in (site.x, site.y, site.z):
            site.subscriber(node, f"of-{node}").disconnect()
        site.publish(site.x, b"1")
        assert taken(site.device(site.x, f"of-{site.y}", **KEPT), 1) == [b"1"]
        with pytest.raises(EOFError):
            site.device(site.x, f"of-{site.z}", **KEPT)
        assert taken(site.device(site.y, f"of-{site.z}", **KEPT), 1) == [b"1"]
