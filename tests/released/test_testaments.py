"""The last release uses a journal with retained testaments, and a later upgrade publishes no outdated one."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.released.checkout import Checkout
from tests.support.nodes import NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.releases import COMMITS
from tests.support.wampclient import EVENT

TOPIC = "device.state"


def state_at(node: NodeProcess) -> str:
    with node.session() as page:
        page.subscribe(TOPIC, get_retained=True)
        return page.next(EVENT)[4][0]


@pytest.mark.integration
def test_a_testament_from_before_a_rollback_replaces_no_later_state(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    today = NodeProcess(tmp_path, "a", port, client_settings(port))
    release = NodeProcess(tmp_path, "a", port, client_settings(port))
    Checkout.of(COMMITS["0.15.0"], tmp_path / "release").prepare(release)
    for node in (today, release):
        node.settings["node"]["data_dir"] = str(tmp_path / "data")

    with today.serving(), today.session() as device:
        device.call("wamp.session.add_testament", [TOPIC, ["outdated"], {}, {"retain": True}])
        device.publish(TOPIC, ["online"], retain=True)
        today.kill()
    with release.serving(), release.session() as device:
        assert state_at(release) == "online"
        device.publish(TOPIC, ["online again"], retain=True)
        release.kill()
    assert b"outdated" in (tmp_path / "data" / "journal").read_bytes()
    with today.serving():
        assert state_at(today) == "online again"
