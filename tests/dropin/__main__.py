"""Report which projects in a directory of Crossbar.io configurations Wampha supports completely.

python -m tests.dropin FOLDER [--all | --slips]

The directory stays outside this repository. If it has an `index.tsv`, the columns `number` and `repository` map files
to projects. Otherwise each file is a project.

A project counts if `wampha start` accepts all its files and omits nothing that an application needs. Certificates,
directories, programs and variables are assumed to exist. Example projects only demonstrate features, so they don't
count.

With `--slips`, it instead makes each single slip in each file, and fails if one opens something (`slips.py`).
"""

from __future__ import annotations

import argparse
import collections
import csv
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.dropin import slips
from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.file import read_node
from wampha.config.crossbar.load import read_and_convert
from wampha.config.crossbar.variables import Variables
from wampha.errors import ConfigError

EXAMPLES: Final = "example"
NO_CONFIGURATION: Final = ("template", "no valid JSON")  # values of the column `remark`


class EveryVariable(dict[str, str]):
    """An environment in which every variable is set to a valid port number."""

    def __missing__(self, name: str) -> str:
        self[name] = str(20_000 + len(self))
        return self[name]

    def get(self, name: str, default: object = None) -> str:  # type: ignore[override]
        return self[name]


def missing(file: Path) -> list[str]:
    """List the features of a file that an application may need and `wampha start` omits."""
    try:
        conversion = read_and_convert(file, Relocation(file.parent), Variables(EveryVariable()))
    except ConfigError as error:
        return [line.removeprefix(f"{file}: ") for line in error.problems]
    return list(conversion.missing)


def projects(folder: Path) -> Iterator[tuple[str, list[Path]]]:
    """Yield each project's name and files."""
    index = folder / "index.tsv"
    found: dict[str, list[Path]] = collections.defaultdict(list)
    if index.exists():
        with index.open() as lines:
            for line in csv.DictReader(lines, delimiter="\t"):
                if line.get("remark") not in NO_CONFIGURATION and (folder / line["number"]).exists():
                    found[line["repository"]].append(folder / line["number"])
    else:
        for file in sorted(folder.iterdir()):
            if file.suffix in (".json", ".yaml", ".yml"):
                found[file.name].append(file)
    yield from found.items()


def try_slips(folder: Path) -> bool:
    """Print the refused files, each slip that opens something, and the totals. Return True if there is neither."""
    totals = collections.Counter({"files": 0, "refused files": 0, slips.OPENED: 0})
    for file in sorted(file for _, files in projects(folder) for file in files):
        totals["files"] += 1
        try:
            outcomes = slips.trials(read_node(file), EveryVariable())
        except ConfigError as error:
            totals["refused files"] += 1
            print(f"{file.name} is refused without a slip: {error}")
            continue
        for description in outcomes[slips.OPENED]:
            print(f"{file.name}: {description}")
        totals.update({outcome: len(descriptions) for outcome, descriptions in outcomes.items()})
    print(", ".join(f"{name}: {count}" for name, count in totals.items()))
    return not totals["refused files"] and not totals[slips.OPENED]


def main() -> None:
    """Print the table and the totals."""
    parser = argparse.ArgumentParser(prog="python -m tests.dropin")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--all", action="store_true", help="also list the fully supported projects")
    parser.add_argument("--slips", action="store_true", help="check that no single slip in a file opens something")
    options = parser.parse_args()
    if options.slips:
        sys.exit(0 if try_slips(options.folder) else 1)
    whole: collections.Counter[bool] = collections.Counter()
    reasons: collections.Counter[str] = collections.Counter()
    for name, files in projects(options.folder):
        lost = {f"{file.name} {line}": line for file in files for line in missing(file)}
        example = EXAMPLES in name
        if not example:
            whole[not lost] += 1
            reasons.update({re.sub(r'"[^"]*"', "...", line.partition(": ")[2]) for line in lost.values()})
        if lost or options.all:
            print(f"| {name} | {'; '.join(lost) if lost else 'all'} |")
    count = sum(whole.values())
    print(f"\n{whole[True]} of {count} projects ({whole[True] / max(count, 1):.0%}) find all that they use.")
    for reason, times in reasons.most_common():
        print(f"{times:4} {reason}")


if __name__ == "__main__":
    main()
