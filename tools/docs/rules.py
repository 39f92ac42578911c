"""Read the protocol's numbered rules, and generate their index in docs/development/protocol.md: `make reference`."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tools.release.version import ROOT

INDEX: Final = "docs/development/protocol.md"
BEGIN: Final = "<!-- index: written by make reference -->\n"
END: Final = "<!-- end of index -->\n"
_PAGES: Final = ("docs/development/protocol-*.md", "wampha/**/README.md")
_HEADING: Final = re.compile(
    r'^(?:<a id="(?P<anchor>[^"]*)"></a>\n\n)?(?P<level>#+) Rule (?P<number>\d+): (?P<title>.+)$', re.MULTILINE
)
_MAIN_FILE: Final = re.compile(r"Main file: `([^`]+)`")


@dataclass(frozen=True)
class Rule:
    """A numbered rule, as its page defines it. Paths start at the repository's root."""

    number: int
    title: str
    page: str
    page_title: str
    line: int  # of the heading
    anchor: str | None  # the id right above the heading
    text: str  # below the heading, with all subheadings

    @property
    def main_file(self) -> str | None:
        """The path that the rule's last line names, if any."""
        named = _MAIN_FILE.fullmatch(self.text.rpartition("\n")[2])
        return named[1] if named else None


def anchor_of(number: int) -> str:
    return f"rule-{number}"


def read_rules(root: Path) -> list[Rule]:
    """Return the rules of all pages by rising number. A number that is defined twice appears twice."""
    rules: list[Rule] = []
    for pattern in _PAGES:
        for path in sorted(root.glob(pattern)):
            rules += _rules_of(str(path.relative_to(root)), path.read_text(encoding="utf-8"))
    return sorted(rules, key=lambda rule: rule.number)


def _rules_of(page: str, text: str) -> Iterator[Rule]:
    page_title = text.partition("\n")[0].removeprefix("# ")
    for heading in _HEADING.finditer(text):
        yield Rule(
            number=int(heading["number"]),
            title=heading["title"],
            page=page,
            page_title=page_title,
            line=text.count("\n", 0, heading.start("level")) + 1,
            anchor=heading["anchor"],
            text=_section(text[heading.end() :], level=len(heading["level"])),
        )


def _section(text: str, level: int) -> str:
    """Return the text before the next anchor, or before the next heading that is no subheading of `level`."""
    end = re.compile(rf"^(?:<a id=|#{{1,{level}}} )", re.MULTILINE)
    return end.split(text, maxsplit=1)[0].strip()


def written(page: str, rules: list[Rule]) -> str:
    """Return the page with its generated index updated. A page without an index gets it at its end."""
    head, _, rest = page.partition(BEGIN)
    tail = rest.partition(END)[2]
    rows = "".join(_row(rule) for rule in rules)
    return f"{head}{BEGIN}\n| Rule | Title | Page |\n|--:|---|---|\n{rows}\n{END}{tail}"


def _row(rule: Rule) -> str:
    page = os.path.relpath(rule.page, Path(INDEX).parent)
    return f"| {rule.number} | [{rule.title}]({page}#{anchor_of(rule.number)}) | {rule.page_title} |\n"


def main(root: Path = ROOT) -> None:
    path = root / INDEX
    path.write_text(written(path.read_text(encoding="utf-8"), read_rules(root)), encoding="utf-8")
    print(f"written: {path}")


if __name__ == "__main__":
    main()
