"""Find and read the configuration file of a Crossbar node."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from wampha.config.text import decoded
from wampha.config.yaml_document import FILE_BYTES_MAX, Document, read
from wampha.errors import ConfigError

NAMES: Final = ("config.yaml", "config.json")  # in Crossbar's search order
VERSIONS: Final = (1, 2)
NODE_DIRECTORY: Final = ".crossbar"  # the default, inside the application's directory
# Users add comments and trailing commas to JSON. Strings are matched first, so that their content stays intact.
_STRING: Final = r'"(?:\\.|[^"\\\n])*"'
_COMMENT: Final = re.compile(rf"({_STRING})|//[^\n]*|/\*.*?\*/", re.DOTALL)
_TRAILING_COMMA: Final = re.compile(rf"({_STRING})|,(?=\s*[}}\]])")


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
    if path.name == first and is_node_file(beside) and _data(beside) != _data(path):
        yield f"takes precedence over {other}, which also exists and is ignored"


def is_node(data: Any) -> bool:
    """Return True if the data is a Crossbar node configuration rather than a Wampha configuration."""
    return isinstance(data, Mapping) and "workers" in data and "listeners" not in data


def is_node_file(path: Path) -> bool:
    """Return True if this regular file looks like a Crossbar node configuration, even an invalid one."""
    text = ""
    if not os.path.isfile(path):
        return False  # a pipe can be read only once
    with suppress(OSError, UnicodeDecodeError), path.open("rb") as file:
        text = decoded(file.read(FILE_BYTES_MAX + 1))
    if "workers" not in text:
        return False  # a long file takes seconds to parse
    with suppress(ConfigError):
        return is_node(_data(path))
    with suppress(ConfigError):
        return is_node(read(path, None).data)  # tolerates unreadable values
    return path.suffix == ".json" and "listeners" not in text  # the syntax error is then reported as a JSON error


def _data(path: Path) -> Any:
    """Parse JSON with comments and trailing commas, or else YAML. YAML alone would reject JSON with tabs."""
    try:
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError([f"{path}: cannot be read: {error.strerror}"]) from None
    if len(content) > FILE_BYTES_MAX:
        return _yaml(path)  # reports the size limit
    try:
        text = decoded(content)
    except UnicodeDecodeError:
        return _yaml(path)
    plain = _TRAILING_COMMA.sub(_blank, _COMMENT.sub(_blank, text))
    if plain.lstrip()[:1] != "{":
        return _yaml(path)
    try:
        return json.loads(plain)
    except json.JSONDecodeError as error:
        try:
            return _yaml(path)  # `{a: 1}` is valid YAML, but not JSON
        except ConfigError:
            what = f"this is not JSON: {error.msg[:1].lower()}{error.msg[1:]}"
            raise ConfigError([f"{path}:{error.lineno}:{error.colno}: {what}"]) from None
    except RecursionError:
        return _yaml(path)  # reports the depth limit


def _blank(found: re.Match[str]) -> str:
    """Blank out a JSON comment or trailing comma with spaces, to preserve positions. Keep string literals."""
    return found[0] if found[1] is not None else re.sub(r"[^\n]", " ", found[0])


def _yaml(path: Path) -> Any:
    document: Document = read(path, None)
    document.raise_problems()
    return document.data
