"""Write the tables of docs/guide/features.md from `tests/features/rows.py`: `make reference`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tests.features.rows import CLIENTS, FEATURES, TRANSPORTS, Way

PAGE: Final = Path(__file__).parent / "guide" / "features.md"
BEGIN, END = "<!-- tables: written by make reference -->\n", "<!-- end of tables -->\n"


def written(page: str) -> str:
    """Return the page with up-to-date tables."""
    head, _, rest = page.partition(BEGIN)
    return f"{head}{BEGIN}\n{tables()}\n{END}{rest.partition(END)[2]}"


def tables() -> str:
    """Return the tables of announced features, transports and tested client libraries."""
    there = [each for each in FEATURES if each.announced]
    lines = ["| feature | announced by | remark |", "| --- | --- | --- |"]
    lines += [f"| `{each.name}` | {each.role} | {each.remark} |" for each in there]
    missing = ", ".join(f"`{each.name}`" for each in FEATURES if not each.announced)
    lines += ["", f"Not there, and not announced: {missing}, `wamp.reflection`. The specification only sketches them."]
    return "\n".join([*lines, *_ways("transport", TRANSPORTS), *_ways("client library", CLIENTS)]) + "\n"


def _ways(title: str, ways: tuple[Way, ...]) -> list[str]:
    rows = [f"| {way.name} | {'yes' if way.pattern else 'no'} | {way.remark.removeprefix('-')} |" for way in ways]
    return ["", f"| {title} | | remark |", "| --- | --- | --- |", *rows]


if __name__ == "__main__":
    PAGE.write_text(written(PAGE.read_text()))
    print(f"written: {PAGE}")
