"""A test outside this directory names each setting. The tests in it only show that a file is read.

A name is no proof of a test, but a missing name shows that there is none. `tests/simulation/file_site.py` makes it
short to go from a file to the effect.
"""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.releases import ROOT
from wampha.config.schema import Settings

PLACES = ("tests/integration", "tests/simulation", "tests/unit", "tests/dropin", "tests/support")


def keys() -> set[str]:
    schema = Settings.model_json_schema()
    return {key for section in (schema, *schema["$defs"].values()) for key in section.get("properties", ())}


def words_of_tests() -> set[str]:
    words = set()
    for place in PLACES:
        for file in (ROOT / place).rglob("*.py"):
            if file.parent != Path(__file__).parent:
                words.update(re.findall(r"\w[\w-]*", file.read_text()))
    return words


def test_a_test_names_each_setting() -> None:
    assert sorted(keys() - words_of_tests()) == []
