"""Find the places where code, tests and pages cite a rule of the protocol.

A citation looks like "rule 416", "rules 20-24", "rules 255 to 258 and 440", "rules 63 a, 66" or `test_rule_97_...`.
It may continue on the next line, also in a comment. In the simulation, a mutant's name such as "20b-inherited" is one
too.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

_SUFFIXES: Final = (".py", ".md", ".script", ".ts", ".js", ".mjs", ".toml", ".yaml")
_GENERATED: Final = ("__pycache__", "_build", "dist", "node_modules", "target")  # the names of directories
_MUTANTS_DIRECTORY: Final = "tests/simulation/"

_SPACE: Final = r"(?: +| *\n *(?:# |// |\* )?)"
_PART: Final = r"(?: \([a-z]\)|[a-z]\b| [a-z](?=[),.:;]))"  # a letter between spaces may be the article
_NUMBER: Final = rf"\d++(?!\.\d){_PART}?"
_TO: Final = rf"(?:-|{_SPACE}to{_SPACE})"
_AND: Final = rf"(?:,?{_SPACE}(?:and|or){_SPACE}|,{_SPACE})"
_CITATION: Final = re.compile(
    rf"[Rr](?<![A-Za-z].)ules?(?:[_-]|{_SPACE})(?P<numbers>{_NUMBER}(?:(?:{_TO}|{_AND}){_NUMBER})*)"
)
_MUTANT: Final = re.compile(r'"(?P<numbers>\d+[a-z]?)-[a-z]')
_ITEM: Final = re.compile(rf"(?P<number>\d+)(?P<part>{_PART})?")


@dataclass(frozen=True)
class Citation:
    """One rule that a file cites."""

    line: int
    number: int
    part: str  # a letter, or "" for the whole rule


def citing_files(root: Path) -> Iterator[Path]:
    """Yield the checkout's source files and pages. This needs no git, so that it also works in a source archive."""
    for directory, subdirectories, names in os.walk(root):
        subdirectories[:] = sorted(name for name in subdirectories if _has_sources(root, Path(directory, name)))
        for name in sorted(names):
            if name.endswith(_SUFFIXES):
                yield Path(directory, name)


def _has_sources(root: Path, directory: Path) -> bool:
    if directory.name == "build":
        return directory == root / "docs" / "build"
    if directory.name.startswith("."):
        return directory.name == ".github"
    is_environment = (directory / "pyvenv.cfg").exists()
    return not is_environment and directory.name not in _GENERATED


def citations(file: str, text: str) -> Iterator[Citation]:
    """Yield each rule that a file's text cites. A range cites only its two ends, because it may span unused numbers."""
    matches = list(_CITATION.finditer(text))
    if file.startswith(_MUTANTS_DIRECTORY):
        matches += _MUTANT.finditer(text)
    for match in matches:
        line = text.count("\n", 0, match.start()) + 1
        end = match.end("numbers") + 1  # `_PART` looks at the next character
        for item in _ITEM.finditer(text, match.start("numbers"), end):
            letter = (item["part"] or "").strip(" ()")
            yield Citation(line, int(item["number"]), letter)
