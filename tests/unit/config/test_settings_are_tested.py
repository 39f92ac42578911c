"""A test outside this directory names each setting with its path. The tests in it only show that a file is read.

A name is no proof of a test, but a missing name shows that there is none. Several sections have keys of the same name,
and each passes its own on. So one file must name such a key together with the sections around it.
`tests/simulation/file_site.py` makes it short to go from a file to the effect.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.releases import ROOT
from wampha.config.schema import Settings

PLACES = ("tests/integration", "tests/simulation", "tests/smoke", "tests/unit", "tests/dropin", "tests/support")
OF_FIXTURES = {"listeners", "realms", "paths"}  # most tests leave these sections to a fixture


class Key(NamedTuple):
    section: str  # the name of its model, which may occur at several paths
    name: str


def paths_of_keys() -> dict[Key, list[tuple[str, ...]]]:
    """Return the paths of each key. The path of a web path's key includes its `type`."""
    schema = Settings.model_json_schema()

    def below(section: str, model: Any, above: tuple[str, ...]) -> Iterator[tuple[Key, tuple[str, ...]]]:
        if above[-1:] == ("paths",):
            above = (*above, section.removesuffix("Path").lower())
        for name, value in model.get("properties", {}).items():
            yield Key(section, name), (*above, name)
            for inner in dict.fromkeys(re.findall(r"#/\$defs/(\w+)", str(value))):
                yield from below(inner, schema["$defs"][inner], (*above, name))

    paths = defaultdict(list)
    for key, path in below("Settings", schema, ()):
        paths[key].append(path)
    return paths


def words_by_file() -> list[set[str]]:
    files = [file for place in PLACES for file in (ROOT / place).rglob("*.py")]
    return [set(re.findall(r"\w[\w-]*", file.read_text())) for file in files if file.parent != Path(__file__).parent]


def test_a_test_names_each_setting() -> None:
    paths = paths_of_keys()
    sections = Counter(key.name for key in paths)
    files = words_by_file()

    def is_named(path: tuple[str, ...]) -> bool:
        *around, name = path
        words = {name} if sections[name] == 1 else {name, *set(around) - OF_FIXTURES}
        return any(words <= each for each in files)

    assert [".".join(each[0]) for each in paths.values() if not any(map(is_named, each))] == []
