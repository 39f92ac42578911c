"""Only a cluster whose files don't mention `defaults` gets a note about that."""

from __future__ import annotations

from typing import Any

import pytest

from tests.simulation.file_site import FileSite
from wampha.cli.values import escaped
from wampha.config.difference import merged
from wampha.config.load import load
from wampha.config.profiles import RECOMMENDED
from wampha.node.missing_defaults import missing_defaults_notes


def kinds(site: FileSite) -> list[str]:
    host = site.hosts["v0"]
    found: list[Any] = []
    host.process.enter(lambda: found.append(host.node.status()))
    assert site.run(1, lambda: bool(found))
    return [each["kind"] for each in found[0]["data_notes"]]


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "defaults"), [(1, None), (3, "0.12")])
def test_a_standalone_node_and_older_defaults_get_no_note(nodes: int, defaults: str | None) -> None:
    with FileSite(nodes, defaults=defaults) as site:
        assert kinds(site) == []


def test_a_cluster_gets_the_note_unless_it_declines_the_defaults() -> None:
    with FileSite(3, defaults=None) as site:
        assert kinds(site) == ["defaults_missing"]
        file = site.config_path("v0")
        text = file.read_text()
        before = load(file)
        file.write_text(text + "limits: {connections_max: 99}")
        (note,) = missing_defaults_notes(merged(before, load(file)))  # a reload keeps it
        file.write_text(text + escaped(note.message).split("`")[1])
        assert load(file).defaults == RECOMMENDED, "the line works as `wampha status` prints it"
        file.write_text(text + "defaults: null")
        assert not missing_defaults_notes(load(file))
