"""`wampha start` runs an unchanged node directory of Crossbar.io."""

from __future__ import annotations

from pathlib import Path

from tests.dropin.projects import PROJECTS
from tests.dropin.running import running
from tests.support.nodes import error_lines


def test_a_node_directory_of_crossbar_delivers_a_posted_event(tmp_path: Path) -> None:
    with running(tmp_path, PROJECTS["a web application that publishes by POST"]) as node, node.client() as client:
        client.subscribe("org.tide.news")
        status, _ = node.http("/publish", {"topic": "org.tide.news", "args": ["ebb"]})
        assert status == 200
        assert client.next()[4] == ["ebb"]
    assert error_lines(node.log()) == []
