"""A history's gaps survive restarts and backups, and the last release reads such a journal (protocol rule 621)."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.released.checkout import Checkout
from tests.support.commands import commands
from tests.support.nodes import NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.releases import COMMITS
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
def test_a_raised_limit_hides_no_gap_and_permits_a_rollback(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    today = NodeProcess(tmp_path, "a", port, client_settings(port))
    release = NodeProcess(tmp_path, "a", port, client_settings(port))
    Checkout.of(COMMITS["0.15.0"], tmp_path / "release").prepare(release)
    history = {"uri": "room.*", "limit": 20}
    for node in (today, release):
        node.settings["node"]["data_dir"] = str(tmp_path / "data")
        node.settings["realms"][0]["history"] = [history]

    with today.serving(), today.session() as writer:
        seen = writer.publish("room.quiet", ["old"])
        for number in range(30):
            writer.publish("room.busy", [number])
        today.kill()
    history["limit"] = 1000
    arguments = (str(tmp_path / "backup"), "-c", str(tmp_path / "a.yaml"))
    with commands(tmp_path) as wampha:
        with today.serving():
            check_gap(today, seen)
            assert wampha("backup", *arguments).code == 0
        assert wampha("restore", *arguments).code == 0  # now only a snapshot has the gap
    with today.serving():
        check_gap(today, seen)
    with release.serving():
        assert events_at(release) == ["old", *range(10, 30)]
