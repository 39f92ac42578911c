"""A Crossbar node configuration as the settings of one node that takes its place: read, converted and checked."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from wampha.config.crossbar.endpoints import Relocate
from wampha.config.crossbar.file import NODE_DIRECTORY, read_node, unread
from wampha.config.crossbar.node import Conversion, convert, frozen
from wampha.config.crossbar.variables import Variables
from wampha.config.load import Loaded, check
from wampha.config.private_files import PrivateFiles
from wampha.config.yaml_document import Document
from wampha.errors import ConfigError

# One node has nobody to send its clients to, so they need not go one after the other; `docker stop` kills after 10 s.
_DRAIN: Final = {"spread_s": 0.0, "answer_s": 1.0, "deadline_s": 8.0}
_OWN_FILES: Final = ("node.pid", "node.log")  # `wampha start` and Crossbar.io write them in the node directory
_TOLD: Final = "names a module crossbar,"  # the conversion says that it is a part of Crossbar, and what to do


def examine(
    path: Path,
    *,
    folder: Path | None = None,
    environment: Mapping[str, str] = os.environ,
    given: Mapping[str, Any] | None = None,
) -> Loaded:
    """Read, convert and check a node configuration.

    Relative paths start at `folder`, the node directory, which is that of the file if it is not given. `given` are
    sections of ours that go before what follows from the file. Raises ConfigError with every problem.
    """
    folder = (folder or path.parent).absolute()
    conversion = read_and_convert(path, lambda name: os.path.normpath(folder / name), Variables(environment))
    sections: dict[str, Any] = {"node": {"drain": _DRAIN}, "monitoring": None, **(given or {})}
    node, forgets = _memory(conversion.settings.get("node", {}), folder)
    sections["node"] = {**node, **sections["node"]}
    document = _Converted(str(path), frozen({**conversion.settings, **sections}), files={path})
    document.conversion = conversion
    loaded = check(document, folder, converted=True)
    return loaded._replace(
        private=loaded.private | PrivateFiles.named(folder / name for name in _OWN_FILES),
        warnings=(*loaded.warnings, *(f"{path}: {line}" for line in conversion.missing)),
        remarks=tuple(f"{path}: {line}" for line in (*unread(path), *conversion.different, *forgets)),
    )


def _memory(node: Mapping[str, Any], folder: Path) -> tuple[Mapping[str, Any], Sequence[str]]:
    """The section `node` without a folder of its own if there can be none, as in a container that may not write."""
    place = Path(node.get("data_dir", folder))
    if not node or os.access(place if place.exists() else folder, os.W_OK):
        return node, ()
    return {}, [f"{folder} cannot be written: logins by cookie and histories are lost in a restart"]


def read_and_convert(path: Path, relocate: Relocate, variables: Variables | None = None) -> Conversion:
    """Convert the node configuration in a file, as `convert`. Raises ConfigError, each line with the file's name."""
    data = read_node(path)
    above = ".." if path.absolute().parent.name == NODE_DIRECTORY else None
    try:
        return convert(data, relocate, variables, above)
    except ConfigError as error:
        raise ConfigError([f"{path}: {problem}" for problem in error.problems], (path,)) from None


class _Converted(Document):
    """Settings that stand in no file like this: there is no line and column to tell."""

    conversion: Conversion

    def _lines(self, found: Mapping[Any, str]) -> list[str]:
        lines = (
            f"{self.file}: {self.conversion.place(path)}: {_theirs(text)}"
            for (_, path), text in found.items()
            if _TOLD not in text
        )
        return list(dict.fromkeys(lines))  # what a worker says holds for all that runs in it


def _theirs(sentence: str) -> str:
    """With the name that a key has in Crossbar's file."""
    return sentence.replace("python_path", "pythonpath")
