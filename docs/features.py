"""Generate the tables of docs/guide/features.md from `tests/features/rows.py`: `make reference`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tests.features.rows import FEATURES, TRANSPORTS

PAGE: Final = Path(__file__).parent / "guide" / "features.md"
BEGIN, END = "<!-- tables: written by make reference -->\n", "<!-- end of tables -->\n"


def written(page: str) -> str:
    """Return the page with its generated tables updated."""
    head, _, rest = page.partition(BEGIN)
    return f"{head}{BEGIN}\n{_features()}\n{_transports()}\n{END}{rest.partition(END)[2]}"


def _features() -> str:
    lines = ["## Advanced profile", "", "| Feature | Announced by | Notes |", "| --- | --- | --- |"]
    lines += [f"| `{each.name}` | {each.role} | {each.remark} |" for each in FEATURES if each.announced]
    missing = ", ".join(f"`{each.name}`" for each in FEATURES if not each.announced)
    lines += ["", f"Not supported, because the specification only sketches them: {missing}, `wamp.reflection`.", ""]
    return "\n".join(lines)


def _transports() -> str:
    rows = [f"| {each.name} | {each.remark.removeprefix('-')} |" for each in TRANSPORTS if each.pattern]
    return "\n".join(["## Transports", "", "| Transport | Notes |", "| --- | --- |", *rows, ""])


if __name__ == "__main__":
    PAGE.write_text(written(PAGE.read_text()))
    print(f"written: {PAGE}")
