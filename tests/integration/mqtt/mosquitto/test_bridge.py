"""A real Mosquitto bridges to three nodes, through the death of its node. `make test-bridge` runs this file."""

from __future__ import annotations

import getpass
import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from tests.integration.mqtt.mosquitto.sides import Side, settle
from tests.support.mqtt import connect
from tests.support.mqtt_cluster import kill, mqtt_cluster, wait_until_ready
from tests.support.nodes import START_S, eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.long("make test-bridge")

# Only the addresses, the topics and the delay before a new attempt differ from Mosquitto's defaults.
CONFIG = """
user {user}
listener {port} 127.0.0.1
allow_anonymous true
connection {name}
addresses {addresses}
restart_timeout 1
topic {name}/# both 1
topic orders/{name} in 1
{more}
"""
VERSIONS = {"default": "", "v31": "bridge_protocol_version mqttv31", "v5": "bridge_protocol_version mqttv50"}


@pytest.fixture(scope="module")
def _cluster(tmp_path_factory):
    with mqtt_cluster(tmp_path_factory.mktemp("bridged")) as cluster:
        yield cluster


@pytest.fixture
def nodes(_cluster):
    for node in _cluster:
        if not node.running():
            node.launch()
    wait_until_ready(*_cluster)
    return list(_cluster)


@contextmanager
def mosquitto(folder, name, nodes):
    """Yield the port of a Mosquitto whose bridge tries the nodes in order."""
    (port,), config, path = free_ports(1), folder / "mosquitto.conf", folder / "log"
    addresses = " ".join(f"127.0.0.1:{node.port}" for node in nodes)
    config.write_text(
        CONFIG.format(user=getpass.getuser(), port=port, name=name, addresses=addresses, more=VERSIONS[name])
    )
    with path.open("wb") as log, subprocess.Popen(["/usr/sbin/mosquitto", "-c", config], stderr=log) as run:
        try:
            eventually(lambda: " running" in path.read_text(), START_S, "Mosquitto", path.read_text)
            yield port
        finally:
            run.kill()


@pytest.mark.parametrize("name", VERSIONS)
def test_a_bridge_has_no_echo_and_keeps_retain_through_the_death_of_its_node(nodes, tmp_path, name):
    first, _, last = nodes
    with ExitStack() as stack:
        centre, states = Side(stack, last.port, name), stack.enter_context(connect(last.port))
        states.subscribe("$SYS/broker/connection/+/state", options=0x20)  # without those of earlier tests
        site = Side(stack, stack.enter_context(mosquitto(tmp_path, name, nodes)), name)

        def exchange(text):
            settle(site, centre)
            site.publish("up", text)
            centre.publish("down", text)
            site.publish("sensor", text, retain=True)
            centre.publish("setting", text, retain=True)
            settle(site, centre)
            assert site.retained() == centre.retained() == {"sensor": text, "setting": text}

        exchange("before")
        kill(first)
        site.publish("up", "meanwhile")
        site.publish("sensor", "meanwhile", retain=True)
        # On a topic with `both`, Mosquitto would overwrite this with its own copy when it connects.
        centre.client.publish(f"orders/{name}", "meanwhile", 1, True)
        settle(site, centre)
        assert site.retained()["sensor"] == centre.retained()["sensor"] == "meanwhile"
        assert site.retained("orders/#") == {name: "meanwhile"}
        exchange("after")

        assert site.heard("up") == site.heard("sensor") == ["before", "meanwhile", "after"]
        assert site.heard("down") == centre.heard("down") == ["before", "after"]
        assert centre.heard("up") == ["before", "meanwhile", "after"]
        assert [each.payload for each in states.pending() if f".{name}/" in each.topic] == [b"1", b"0", b"1"]
    assert "mqtt_refused" not in "".join(node.log() for node in nodes)
