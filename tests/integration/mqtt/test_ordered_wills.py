"""Wills on a topic with an ordered history, on real nodes (protocol rules 380-383)."""

from __future__ import annotations

import pytest

from tests.integration.rolling_restart import use_code
from tests.support.mqtt import Message, accept_mqtt, connect
from tests.support.mqtt_cluster import kill, mqtt_cluster, wait_until_ready
from tests.support.nodes import START_S, NodeProcess, client_settings, eventually, free_ports
from tests.support.releases import COMMITS, unpacked

HISTORY = [{"uri": "dev.*", "ordered": True}]


def device(node, name, version=5, **options):
    client = connect(node.port, name, version, will=Message(f"dev/{name}", b"offline", 1, True), **options)
    client.publish(f"dev/{name}", "online", 1, True)
    return client


def history(node):
    """Return the stored events, oldest first."""
    with node.session() as session:
        subscription = session.subscribe("dev.", match="prefix")
        events = session.call("wamp.subscription.get_events", [subscription, 100])[0]
    return [(each["publication"], each["topic"], each["args"][0]) for each in events]


@pytest.mark.release
@pytest.mark.defaults(None)
def test_a_node_of_release_0_10_stores_and_delivers_each_will_once(tmp_path):
    with mqtt_cluster(tmp_path) as cluster:
        a, b, old = cluster
        use_code([old], unpacked(COMMITS["0.10.0"], tmp_path / "release"))
        for node in cluster:
            node.settings["realms"][0]["history"] = HISTORY
            node.launch()
        wait_until_ready(*cluster)
        with connect(old.port) as at_old, connect(b.port) as at_new, device(a, "moves"), device(a, "dies", 4):
            for watcher in (at_old, at_new):
                watcher.subscribe("dev/#", options=0x21)  # QoS 1, without retained messages
            with connect(old.port, "moves") as moved:
                moved.publish("dev/moves", "back", 1, True)
            kill(a)
            expected = [("dev/moves", b"offline"), ("dev/moves", b"back"), ("dev/dies", b"offline")]
            for watcher in (at_old, at_new):
                assert [watcher.message()[:2] for _ in expected] == expected
                assert watcher.pending() == []
        assert history(old) == history(b)
        assert [text for _, _, text in history(old)] == ["online", "online", "offline", "back", "offline"]
        eventually(lambda: old.status()["digest"] == b.status()["digest"], START_S, "equal tables")


def test_a_standalone_node_stores_the_wills_when_it_stops(tmp_path):
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "single", port, client_settings(port))
    accept_mqtt(node)
    node.settings["realms"][0]["history"] = HISTORY
    node.settings.setdefault("node", {})["data_dir"] = "data"
    with node.serving(), device(node, "plain"), device(node, "kept", clean=False, session_expiry=600):
        node.stop()
    with node.serving():
        assert sorted(each[1:] for each in history(node)[2:]) == [("dev.kept", "offline"), ("dev.plain", "offline")]
