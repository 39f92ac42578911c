"""Read and write `surface.txt`, and find the entries that some code no longer provides."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

FILE: Final = Path(__file__).with_name("surface.txt")

Key = tuple[str, str]  # heading and name, as in ("command wampha certs", "--days")
Surface = dict[Key, str]  # each value has the form `TYPE | TYPE = DEFAULT`, and both parts are optional

_RELEASE: Final = re.compile(r"== (\w+) ==")
_TYPE: Final = re.compile(r"(?P<name>\w+)(?:\[(?P<low>>?[-+\d.e]*?)\.\.(?P<high>[-+\d.e]*)\])?(?:\((?P<needs>.*)\))?")
_INDENT: Final = "    "
_SHARED_LINES_MIN: Final = 6  # smaller shared blocks would scatter a heading's entries
# Releases stated the default 2 for these, but an omitted value acts differently from 2. The true default is null.
_MISSTATED: Final = (("config node.drain", "answer_s"), ("chart config.node.drain", "answer_s"))


class Release(NamedTuple):
    """A release's section of the record."""

    commit: str
    entries: Surface  # only those that are new or differ from the previous release
    exceptions: Surface  # the earlier entries that this release broke, each with the reason


def parse(text: str) -> list[Release]:
    """Return the releases in a record, oldest first."""
    releases: list[Release] = []
    for block in text.split("\n\n"):
        headings: list[str] = []
        for line in block.splitlines():
            if found := _RELEASE.fullmatch(line):
                releases.append(Release(found[1], {}, {}))
            elif line.startswith(_INDENT):
                name, _, value = line.strip().partition(": ")
                target = releases[-1].exceptions if name.startswith("! ") else releases[-1].entries
                for heading in headings:
                    key = heading, name.removeprefix("! ")
                    assert key not in target, f"{key} is listed twice for {releases[-1].commit}"
                    target[key] = value
            elif line and not line.startswith("#"):
                headings.append(line)
    return releases


def section(commit: str, surface: Surface, earlier: list[Release]) -> str:
    """Return the text that records a release. Headings with equal entries share one block."""
    known = {key: value for release in earlier for key, value in release.entries.items()}
    users: dict[str, list[str]] = defaultdict(list)  # an entry's line -> the headings that have it
    for (heading, name), value in sorted(surface.items()):
        if known.get((heading, name)) != value:
            users[f"{_INDENT}{name}: {value}" if value else f"{_INDENT}{name}"].append(heading)
    blocks = _inverted(users)
    own: dict[str, list[str]] = defaultdict(list)  # heading -> the lines that are too few for a shared block
    for headings in [headings for headings, lines in blocks.items() if len(lines) < _SHARED_LINES_MIN]:
        lines = blocks.pop(headings)
        for heading in headings:
            own[heading] += lines
    for lines, headings in _inverted(own).items():
        blocks[tuple(sorted(headings))] += lines
    texts = ["\n".join([*headings, *sorted(lines)]) for headings, lines in sorted(blocks.items())]
    return "\n" + "\n\n".join([f"== {commit} ==", *texts]) + "\n"


def _inverted(lists: Mapping[str, list[str]]) -> dict[tuple[str, ...], list[str]]:
    """Group the keys that have equal lists."""
    groups: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for key, each in lists.items():
        groups[tuple(sorted(each))].append(key)
    return groups


def keys(releases: list[Release]) -> set[Key]:
    return {key for release in releases for key in release.entries}


def promises(releases: list[Release]) -> list[tuple[str, Key, str]]:
    """Return the release, key and value of each entry, unless a later release has an exception for it."""
    kept: list[tuple[str, Key, str]] = []
    for release in releases:
        kept = [each for each in kept if each[1] not in release.exceptions]
        kept += [(release.commit, key, value) for key, value in release.entries.items()]
    return kept


def breaks(releases: list[Release], surface: Mapping[Key, str], kinds: tuple[str, ...] = ("",)) -> dict[Key, str]:
    """Describe each released entry that `surface` lacks, narrows or changes. `kinds` selects headings by prefix."""
    found = {}
    for commit, key, released in promises(releases):
        if key[0].startswith(kinds) and (fault := _fault(key, released, surface.get(key))):
            found[key] = f"{key[0]}: {key[1]} {fault} (release {commit})"
    return found


def report(found: Mapping[Key, str]) -> str:
    advice = "Users rely on these. Restore them; to rename one, keep the old name too. See tests/released/README.md."
    return "\n".join(["This code breaks released interfaces:", *(f"  {line}" for line in found.values()), advice])


def lost(old: list[Release], new: list[Release]) -> Iterator[str]:
    """Describe each difference between two versions of the record, except for added entries and releases."""
    if [each.commit for each in old] != [each.commit for each in new[: len(old)]]:
        yield "a release was removed or moved"
    for before, after in zip(old, new, strict=False):
        for key, value in before.entries.items():
            if after.entries.get(key) != value:
                yield f"{key[0]}: {key[1]} was removed or edited (release {before.commit})"
    if _exceptions(old) != _exceptions(new):
        yield "the exceptions have changed"


def _exceptions(releases: list[Release]) -> set[tuple[str, Key]]:
    return {(release.commit, key) for release in releases for key in release.exceptions}


def _fault(key: Key, released: str, current: str | None) -> str | None:
    if current is None:
        return "is missing"
    if current == released:
        return None
    (old_types, old_default), (new_types, new_default) = _parts(released), _parts(current)
    if key[0].startswith("json"):  # an output: null, which has no type here, may stand for any value
        differs = old_types and new_types and not set(old_types) <= set(new_types)
        return f"has changed from {released} to {current}" if differs else None
    if key in _MISSTATED and new_default == "null":
        old_default = new_default
    if old_default is not None and old_default != new_default:
        return f"has the default {new_default} instead of {old_default}"
    if not all(any(_includes(new, old) for new in new_types) for old in old_types):
        return f"has changed from {' | '.join(old_types)} to {' | '.join(new_types)}"
    return None


def _parts(value: str) -> tuple[list[str], str | None]:
    types, has_default, default = value.partition(" = ")
    return types.split(" | ") if types else [], default if has_default else None


def _includes(new: str, old: str) -> bool:
    """Return True if the type `new` accepts every value of the type `old`."""
    if new in (old, "any") or (new == "string" and old.startswith('"')):
        return True
    wide, narrow = _TYPE.fullmatch(new), _TYPE.fullmatch(old)
    if wide is None or narrow is None:
        return False
    return (
        (wide["name"] == narrow["name"] or (wide["name"], narrow["name"]) == ("number", "integer"))
        and _low(wide) <= _low(narrow)
        and float(wide["high"] or math.inf) >= float(narrow["high"] or math.inf)
        and set((wide["needs"] or "").split()) <= set((narrow["needs"] or "").split())
    )


def _low(found: re.Match[str]) -> tuple[float, bool]:
    low = found["low"] or "-inf"
    return float(low.removeprefix(">")), low.startswith(">")
