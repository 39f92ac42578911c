"""A history's gaps survive restarts and backups (protocol rule 621)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.commands import commands
from tests.support.nodes import NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.wampclient import AnsweredError


def events_at(node: NodeProcess, **filters) -> list:
    with node.session() as page:
        subscription = page.subscribe("room.", match="prefix")
        return [each["args"][0] for each in page.call("wamp.subscription.get_events", [subscription], filters)[0]]


def check_gap(node: NodeProcess, seen: int) -> None:
    assert events_at(node) == list(range(10, 30))
    assert events_at(node, topic="room.quiet") == ["old"]
    with pytest.raises(AnsweredError, match="is not in this history"):
        events_at(node, after_publication=seen)


@pytest.mark.integration
def test_a_raised_limit_hides_no_gap(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "a", port, client_settings(port))
    history = {"uri": "room.*", "limit": 20}
    node.settings["node"]["data_dir"] = str(tmp_path / "data")
    node.settings["realms"][0]["history"] = [history]

    with node.serving(), node.session() as writer:
        seen = writer.publish("room.quiet", ["old"])
        for number in range(30):
            writer.publish("room.busy", [number])
        node.kill()
    history["limit"] = 1000
    arguments = (str(tmp_path / "backup"), "-c", str(tmp_path / "a.yaml"))
    with commands(tmp_path) as wampha:
        with node.serving():
            check_gap(node, seen)
            assert wampha("backup", *arguments).code == 0
        assert wampha("restore", *arguments).code == 0  # now only a snapshot has the gap
    with node.serving():
        check_gap(node, seen)
