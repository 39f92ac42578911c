"""Find and read the configuration file of a Crossbar node."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from wampha.config.yaml_document import DEPTH_MAX, Document, read, read_bytes, read_text
from wampha.errors import ConfigError

NAMES: Final = ("config.yaml", "config.json")  # in Crossbar's search order
VERSIONS: Final = (1, 2)
NODE_DIRECTORY: Final = ".crossbar"  # the default, inside the application's directory


def node_directory(named: str | None) -> Path:
    """Return `named`, else $CROSSBAR_DIR, else `.crossbar` if it exists, else `.`. For a file, return its directory."""
    directory = Path(
        named or os.environ.get("CROSSBAR_DIR") or (NODE_DIRECTORY if os.path.isdir(NODE_DIRECTORY) else ".")
    )
    return (directory.parent if directory.is_file() else directory).absolute()


def find(directory: Path, name: str | None = None) -> Path:
    """Return the configuration file of a node directory, or of its `.crossbar` subdirectory.

    An explicit `name` is relative to the node directory. Raises ConfigError if the file does not exist.
    """
    if not directory.is_dir():
        raise ConfigError([f"{directory}: there is no such directory; set the node directory with --cbdir"])
    if name is not None:
        file = directory / name
        if file.is_file():
            return file
        raise ConfigError([f"{file}: there is no such file; --config is relative to the node directory, {directory}"])
    for candidate in (directory, directory / NODE_DIRECTORY):
        for each in NAMES:
            if (candidate / each).is_file():
                return candidate / each
    raise ConfigError([f"{directory}: has neither {' nor '.join(NAMES)}; pass --config, or try `wampha run`"])


def has_transports(path: Path) -> bool:
    """Return True if a worker in this file has a transport, or if the file is too broken to tell."""
    with suppress(ConfigError):
        workers = read_node(path)["workers"]
        if isinstance(workers, list | tuple):
            return any(isinstance(each, Mapping) and each.get("transports") for each in workers)
    return True


def read_node(path: Path) -> dict[str, Any]:
    """Read a Crossbar node configuration in JSON or YAML. Raise ConfigError if the file is something else."""
    data = _data(path)
    if not is_node(data):
        raise ConfigError([f"{path}: workers: is missing; this is not a Crossbar node configuration"])
    version = data.get("version", 1)
    if version not in (*VERSIONS, *map(str, VERSIONS)):  # it may be quoted
        known = " and ".join(map(str, VERSIONS))
        raise ConfigError([f"{path}: version: is {version!r}; the supported versions are {known}"])
    return dict(data)


def ignored_file_remarks(path: Path) -> Iterator[str]:
    """Yield a remark if config.yaml hides a different config.json, since edits to that file would have no effect."""
    first, other = NAMES
    beside = path.with_name(other)
    if path.name == first and is_node_file(beside) and not _have_same_data(beside, path):
        yield f"takes precedence over {other}, which also exists and is ignored"


def _have_same_data(one: Path, other: Path) -> bool:
    try:
        return _canonical(one) == _canonical(other)
    except ConfigError:  # a mistake in an ignored file must not stop the start
        return False


def _canonical(path: Path) -> str:
    """Return a file's data in a form that is the same for JSON, which gives lists, and YAML, which gives tuples."""
    return json.dumps(_data(path), sort_keys=True)


def is_node(data: Any) -> bool:
    """Return True if the data is a Crossbar node configuration rather than a Wampha configuration."""
    return isinstance(data, Mapping) and "workers" in data and "listeners" not in data


def is_node_file(path: Path) -> bool:
    """Return True if this regular file looks like a Crossbar node configuration, even an invalid one."""
    text = ""
    if not os.path.isfile(path):
        return False  # a pipe can be read only once
    with suppress(ConfigError):
        text = read_text(path)
    if "workers" not in text:
        return False  # a long file takes seconds to parse
    with suppress(ConfigError):
        return is_node(_data(path))
    with suppress(ConfigError):
        return is_node(read(path, None).data)  # tolerates unreadable values
    return path.suffix.lower() == ".json" and "listeners" not in text  # `read_node` then reports the JSON error


def _data(path: Path) -> Any:
    """Parse the file as JSON or YAML. Its extension decides, as in Crossbar."""
    return _json(path) if path.suffix.lower() == ".json" else _yaml(path)


def _json(path: Path) -> Any:
    try:
        return json.loads(read_bytes(path))
    except json.JSONDecodeError as error:
        what = f"this is not JSON: {error.msg[:1].lower()}{error.msg[1:]}"
        raise ConfigError([f"{path}:{error.lineno}:{error.colno}: {what}"]) from None
    except UnicodeDecodeError:
        raise ConfigError([f"{path}: this is not UTF-8; save the file as UTF-8"]) from None
    except RecursionError:
        raise ConfigError([f"{path}: nested more than {DEPTH_MAX} levels deep"]) from None


def _yaml(path: Path) -> Any:
    document: Document = read(path, None)
    document.raise_problems()
    return document.data
