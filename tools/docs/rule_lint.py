"""Check the protocol's numbered rules, their index, and each citation of them. `tools/docs/lint.py` runs this."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from tools.docs.rule_citations import citations, citing_files
from tools.docs.rules import INDEX, Rule, anchor_of, read_rules, written


def rule_problems(root: Path) -> Iterator[str]:
    """Yield one line for each problem, with its place and what to do."""
    rules = read_rules(root)
    defined: dict[int, Rule] = {}  # number -> its first definition
    for rule in rules:
        first = defined.setdefault(rule.number, rule)
        for problem in _definition_problems(root, rule, first):
            yield f"{rule.page}:{rule.line}: Rule {rule.number} {problem}"
    yield from _citation_problems(root, defined)
    page = (root / INDEX).read_text(encoding="utf-8")
    if page != written(page, rules):
        yield f"{INDEX}: The index of rules is outdated. Run `python -m tools.docs.rules` or `make reference`."


def _definition_problems(root: Path, rule: Rule, first: Rule) -> Iterator[str]:
    if rule is not first:
        yield f"is already defined in {first.page}:{first.line}. Take a number that was never used."
    anchor = anchor_of(rule.number)
    if rule.anchor != anchor:
        yield f'lacks its anchor. Put <a id="{anchor}"></a> and an empty line above the heading.'
    if rule.main_file is None:
        yield "names no main file. End it with the line: Main file: `PATH`"
    elif not (root / rule.main_file).is_file():
        yield f"names the main file {rule.main_file}, which does not exist. Give its path from the repository's root."


def _citation_problems(root: Path, defined: dict[int, Rule]) -> Iterator[str]:
    for path in citing_files(root):
        file = str(path.relative_to(root))
        for cited in citations(file, path.read_text(encoding="utf-8", errors="replace")):
            place = f"{file}:{cited.line}"
            rule = defined.get(cited.number)
            if rule is None:
                yield f"{place}: Rule {cited.number} does not exist. Look up the number in {INDEX}."
            elif cited.part and f"* ({cited.part}) " not in rule.text:
                yield f"{place}: Rule {cited.number} has no part ({cited.part}). Look up the letter in {rule.page}."
