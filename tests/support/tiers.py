"""Assign each test to one of three tiers, by its directory and markers, and select the tests of a run.

tests/README.md describes the tiers.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

TIERS: Final = (1, 2, 3)
_FIRST_DIRECTORIES: Final = {"scripts", "simulation", "smoke", "unit"}  # in `tests`
_SECOND_MARKERS: Final = {"alone", "javascript", "slow"}
_THIRD_MARKERS: Final = {"long", "release"}


class Tiers:
    """A pytest plugin that selects the tiers of `--tier`.

    Without that option, plain `pytest` runs the first tier, a directory its first two tiers, and a file all its tests.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._tests: Final = config.rootpath / "tests"
        self._whole_files: set[Path] = set()
        if config.option.tier:
            self._chosen = set(config.option.tier)
        elif _is_plain(config):
            self._chosen = {1}
        else:
            self._chosen = {1, 2}
            paths = (config.invocation_params.dir / each.partition("::")[0] for each in config.args)
            self._whole_files = {path.resolve() for path in paths}

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Keep the first tier from importing other directories, whose packages `make test` does not install."""
        is_other_directory = collection_path.parent == self._tests and collection_path.name not in _FIRST_DIRECTORIES
        if self._chosen == {1} and is_other_directory:
            return True
        return None  # pytest's own rules decide

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        selected = []
        deselected = []
        for item in items:
            if _tier_of(item) in self._chosen or item.path.resolve() in self._whole_files:
                selected.append(item)
            else:
                deselected.append(item)
        config.hook.pytest_deselected(items=deselected)
        items[:] = selected


def _is_plain(config: pytest.Config) -> bool:
    """Return True if pytest runs in the checkout's root, without a path or an option that asks for other tests."""
    asks_for_others = any(config.getoption(name, None) for name in ("markexpr", "lf", "three_nodes"))
    return config.args_source is pytest.Config.ArgsSource.TESTPATHS and not asks_for_others


def _tier_of(item: pytest.Item) -> int:
    markers = {marker.name for marker in item.iter_markers()}
    directory = item.nodeid.removeprefix("tests/").partition("/")[0]
    if markers & _THIRD_MARKERS:
        return 3
    if markers & _SECOND_MARKERS or directory not in _FIRST_DIRECTORIES:
        return 2
    return 1
