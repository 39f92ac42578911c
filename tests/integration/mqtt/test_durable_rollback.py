"""The steps of docs/reference/older-upgrades.md lead from durable sessions back to the last release without them.

`make test-inboxes` runs this file.
"""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.integration.rolling_restart import use_code
from tests.support.mqtt import accept_mqtt, connect
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import START_S, Cluster, eventually
from tests.support.releases import COMMITS, unpacked

pytestmark = pytest.mark.long("make test-inboxes")


def test_the_documented_rollback_keeps_the_retained_events(tmp_path: Path) -> None:
    cluster, code = Cluster(tmp_path), unpacked(COMMITS["0.8.0"], tmp_path / "old")
    for node in cluster:
        accept_mqtt(node, durable_sessions=True)
        node.settings["node"] |= {"data_dir": f"data-{node.name}", "run_dir": str(tmp_path / node.name)}
    a, b, c = cluster

    def wampha(*arguments: str) -> str:
        command = [sys.executable, "-m", "wampha", *arguments, "--socket", str(tmp_path / "a" / "admin.sock")]
        return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT).stdout

    try:
        cluster.start()
        with connect(a.port, "device", clean=False, session_expiry=600) as device:
            device.subscribe("dev/#", options=1)
            device.disconnect()
        with b.session() as session:
            session.publish("dev.status", ["kept"], retain=True)
        for node in cluster:
            del node.settings["listeners"][0]["mqtt"]["durable_sessions"]
        time.sleep(2)  # a crash may lose the last 2 s
        for node in cluster:
            node.kill()

        journal = (tmp_path / "data-c" / "journal").read_bytes()
        use_code([c], code)
        c.expect_log("this release reads 4")
        c.launch().wait_for_log("version 05; this release reads 4")
        c.kill()
        assert (tmp_path / "data-c" / "journal").read_bytes() == journal
        use_code([c], None)

        cluster.start()
        print(listed := wampha("sessions", "offline"), details := wampha("session", listed.splitlines()[1].split()[0]))
        assert "Queued messages      1" in details and "dev.#" in details
        assert wampha("kill", "--durable", "all") == "Deleted 1 durable session(s).\n"
        cluster.tear_down()
        cluster.start()
        for node in (c, b, a):
            eventually(lambda: node.status()["storage"]["position"][1] and node.status()["ready"], START_S, "a journal")  # noqa: B023
            node.stop()
            use_code([node], code)
            wait_until_ready(node.launch())  # it must vote again before the next one stops
        with connect(c.port, "device", clean=False, session_expiry=600) as device:
            device.subscribe("dev/#", options=1)
            assert not device.connack.present and device.message().payload == b"kept"
    finally:
        cluster.tear_down()
