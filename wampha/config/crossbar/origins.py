"""Map converted settings back to the Crossbar file, so that messages name the paths that the user wrote."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from wampha.config.yaml_document import PathInFile

_NAMES: Final[Mapping[str, PathInFile]] = {
    "class": ("classname",),
    "command": ("executable",),
    "networks": ("options", "require_ip"),
    "tls": ("endpoint", "tls"),
    "sha256": ("hashes",),
    "key": ("options", "key"),
    "secret": ("options", "secret"),
    "github_secret": ("options", "github_secret"),
    "timestamp_tolerance_s": ("options", "timestamp_delta_limit"),
    "body_bytes_max": ("options", "post_body_limit"),
}
_OF_WORKERS: Final[Mapping[str, PathInFile]] = {
    "python_path": ("options", "pythonpath"),
    "environment": ("options", "env", "vars"),
}
_WORKER: Final = 2  # length of a worker's path: `workers` and an index
_NONE: Final[Mapping[str, PathInFile]] = {}


class Origins:
    """Records the section of the Crossbar file that each converted section came from.

    It tells converted sections apart by object identity, because two of them may be equal.
    """

    def __init__(self) -> None:
        # Keep a reference to each section, so that its id cannot be reused.
        self._found: Final[dict[int, tuple[object, PathInFile, Mapping[str, PathInFile]]]] = {}

    def add(self, section: object, path: PathInFile, keys: Mapping[str, PathInFile] = _NONE) -> None:
        """Record that `section` came from `path`. `keys` gives the sources of keys that came from elsewhere."""
        self._found[id(section)] = section, path, keys

    def source_path(self, settings: Any, path: PathInFile) -> PathInFile:
        """Return the path in the Crossbar file that corresponds best to a path in the converted settings."""
        found: PathInFile = ("output", *path)
        for length, step in enumerate(path):
            try:
                settings = settings[step]
            except (KeyError, IndexError, TypeError):
                break
            if id(settings) in self._found:
                _, source, keys = self._found[id(settings)]
                found = _below(source, path[length + 1 :], keys)
        return found


def _below(source: PathInFile, rest: PathInFile, keys: Mapping[str, PathInFile]) -> PathInFile:
    key = str(rest[0]) if rest else ""
    if key in _OF_WORKERS:
        return (*source[:_WORKER], *_OF_WORKERS[key], *rest[1:])
    if key == "permissions":  # conversion changes the list, so indexes don't correspond
        return (*source, key)
    if key in keys:
        return (*keys[key], *rest[1:])
    return (*source, *_NAMES.get(key, rest[:1]), *rest[1:])
