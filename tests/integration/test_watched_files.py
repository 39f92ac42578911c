"""A node polls its files for changes, as it must in a pod, where it gets no signal."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.nodes import NodeProcess
from tests.support.wampclient import ConnectionEndedError

EVERY_S: Final = 0.2
AGAIN: Final = "reloaded the configuration; changed: "


class Volume:
    """A directory that is updated like a Kubernetes volume: one symlink switches all files at once."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._count = 0

    def fill(self, **files: str) -> None:
        self._count += 1
        fresh = self._folder / f"..{self._count}"
        fresh.mkdir()
        for name, text in files.items():
            (fresh / name.replace("_", ".")).write_text(text)
            (fresh / name.replace("_", ".")).chmod(0o640)
        (self._folder / "..new").symlink_to(fresh.name)
        (self._folder / "..new").rename(self._folder / "..data")
        for path in fresh.iterdir():
            if not (self._folder / path.name).is_symlink():
                (self._folder / path.name).symlink_to(f"..data/{path.name}")


@pytest.fixture
def node(fresh_node: Callable[..., NodeProcess], tmp_path: Path) -> tuple[NodeProcess, Volume]:
    made = fresh_node()
    made.settings["node"]["watch_files_s"] = EVERY_S
    volume = Volume(tmp_path)
    volume.fill(node_yaml="", other="")  # the node's configuration is written through the link
    return made, volume


def with_realms(settings: dict[str, Any], *names: str | dict[str, str]) -> str:
    first, *others = settings["realms"]
    return json.dumps({**settings, "realms": [first, *others, *({**first, "name": name} for name in names)]})


def test_a_changed_file_is_reloaded_without_a_signal(node: tuple[NodeProcess, Volume]) -> None:
    there, volume = node
    there.launch().wait_until_serving()
    with there.session() as stays:
        with pytest.raises(ConnectionEndedError), there.session(realm="realm2"):
            pass
        volume.fill(node_yaml=with_realms(there.settings, "realm2"))
        there.wait_for_log(AGAIN + r"realms\[realm2\] \(added\)")
        with there.session(realm="realm2") as joined:
            joined.subscribe("test.topic")
        stays.subscribe("test.topic")


def test_an_invalid_file_is_reported_once_and_missing_files_may_appear_later(
    node: tuple[NodeProcess, Volume],
) -> None:
    there, volume = node
    there.launch().wait_until_serving()
    there.expect_log("reload failed, keeping the old configuration|the file name cannot be read")
    text = with_realms(there.settings, {"file": "name"})
    volume.fill(node_yaml=text)
    there.wait_for_log("reload failed, keeping the old configuration; problems: 1")
    volume.fill(node_yaml=text, name="realm3")
    there.wait_for_log(AGAIN + r"realms\[realm3\] \(added\)")
    assert there.log().count("reload failed, keeping the old configuration") == 1
    volume.fill(node_yaml=text, name="realm4")
    there.wait_for_log(r"realms\[realm4\] \(added\)")
