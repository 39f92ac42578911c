"""Give the test rigs the newest value of `defaults`, unless the marker `defaults` names another profile.

The values come from the code that loads a configuration file. The profile None means a file without the key.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from wampha.config.defaults import KEY, NEWEST, TABLES, apply_defaults
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document

PROFILES: Final = (None, *TABLES)  # oldest first
_chosen: Final[list[str | None]] = [NEWEST]  # the last one applies


def current() -> str | None:
    """Return the profile of the running test or fixture."""
    return _chosen[-1]


@contextmanager
def using(profile: str | None) -> Iterator[None]:
    """Give the rigs this profile during the `with` block."""
    assert profile in PROFILES, f"{profile!r} is no profile; choose one of {PROFILES}"
    _chosen.append(profile)
    try:
        yield
    finally:
        _chosen.pop()


def with_profile(sections: Mapping[str, Any]) -> dict[str, Any]:
    """Return a configuration that names the current profile, unless it names one itself.

    For the profile None, it lacks the key, which early releases would refuse.
    """
    data = {KEY: current(), **sections}
    if data[KEY] is None:
        del data[KEY]
    return data


def settings_from(sections: Mapping[str, Any], file: Path = Path("/nonexistent/node.yaml")) -> Settings:
    """Return the settings of `with_profile(sections)`, without the checks of a whole file.

    The profile puts the node's directories beside `file`, which need not exist.
    """
    document = Document(str(file), _as_read(with_profile(sections)))
    apply_defaults(document)
    document.raise_problems()
    return Settings.model_validate(document.data)


def _as_read(data: Any) -> Any:
    """Return the data with tuples in place of lists, as the reader of YAML does."""
    if isinstance(data, Mapping):
        return {key: _as_read(value) for key, value in data.items()}
    if isinstance(data, list | tuple):
        return tuple(map(_as_read, data))
    return data
