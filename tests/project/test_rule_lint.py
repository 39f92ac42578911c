"""The lint step for the protocol's rules, and their generated index.

The lint also reads this file. So the samples write `@` for a number that no rule has.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

from tools.docs import lint, rules
from tools.docs.rule_citations import citations
from tools.docs.rule_lint import rule_problems

CENTRAL: Final = "docs/development/protocol-leases.md"
README: Final = "wampha/links/README.md"
FILES: Final = {
    rules.INDEX: f"# Protocol\n\n{rules.BEGIN}{rules.END}\nThe end.\n",
    CENTRAL: """\
# Leases

<a id="rule-20"></a>

## Rule 20: The claim

### The holders

* (a) The book.

Main file: `wampha/lease.py`

<a id="rule-1"></a>

## Rule 1: Serving

Main file: `wampha/lease.py`

## Limitations

None.
""",
    README: '# Links\n\n## Rules\n\n<a id="rule-2"></a>\n\n### Rule 2: Dial\n\nMain file: `wampha/links/dialer.py`\n',
    "wampha/lease.py": '"""Grant leases (rules 1-2, 20 a)."""\n',
    "wampha/links/dialer.py": "",
}
UNKNOWN: Final = "999"


def write(root: Path, file: str, text: str) -> None:
    (root / file).parent.mkdir(parents=True, exist_ok=True)
    (root / file).write_text(text.replace("@", UNKNOWN))


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a small checkout without a problem."""
    for file, text in FILES.items():
        write(tmp_path, file, text)
    rules.main(tmp_path)
    assert list(rule_problems(tmp_path)) == []
    return tmp_path


def test_the_index_has_each_rule_by_its_number(root: Path) -> None:
    lines = (root / rules.INDEX).read_text().splitlines()
    assert [line for line in lines if "](" in line] == [
        "| 1 | [Serving](protocol-leases.md#rule-1) | Leases |",
        "| 2 | [Dial](../../wampha/links/README.md#rule-2) | Links |",
        "| 20 | [The claim](protocol-leases.md#rule-20) | Leases |",
    ]
    assert (lines[0], lines[-1]) == ("# Protocol", "The end.")


@pytest.mark.parametrize(
    ("file", "old", "new", "expected"),
    [
        (README, '<a id="rule-2"></a>\n', "", f"{README}:6: Rule 2 lacks its anchor."),
        (README, "rule-2", "rule-1", f"{README}:7: Rule 2 lacks its anchor."),
        (README, "dialer.py", "gone.py", f"{README}:7: Rule 2 names the main file wampha/links/gone.py, which"),
        (README, "/dialer.py", "", f"{README}:7: Rule 2 names the main file wampha/links, which"),
        (README, ".py`\n", ".py`\n\nMore text.\n", f"{README}:7: Rule 2 names no main file."),
        (CENTRAL, "book.\n\nMain file: `wampha/lease.py`", "book.", f"{CENTRAL}:5: Rule 20 names no main file."),
        (CENTRAL, "(a)", "(b)", "wampha/lease.py:1: Rule 20 has no part (a)."),
        (CENTRAL, "Serving", "Serving clients", f"{rules.INDEX}: The index of rules is outdated."),
        (rules.INDEX, rules.BEGIN, "", f"{rules.INDEX}: The index of rules is outdated."),
    ],
)
def test_a_faulty_page_is_reported(root: Path, file: str, old: str, new: str, expected: str) -> None:
    write(root, file, (root / file).read_text().replace(old, new))
    (problem,) = rule_problems(root)
    assert problem.startswith(expected)


def test_a_number_is_defined_only_once(root: Path) -> None:
    write(root, "wampha/other/README.md", FILES[README])
    rules.main(root)
    (problem,) = rule_problems(root)
    assert problem.startswith(f"wampha/other/README.md:7: Rule 2 is already defined in {README}:7.")


@pytest.mark.parametrize(
    "file",
    ["wampha/a.py", "tests/a.script", "docs/build/a.md", ".github/a.md", "clients/js/src/a.ts", "README.md"],
)
def test_an_unknown_rule_fails_the_lint(root: Path, capsys: pytest.CaptureFixture[str], file: str) -> None:
    write(root, file, "\n(rule @)")
    capsys.readouterr()
    assert lint.main(root) == 1
    assert capsys.readouterr().out.startswith(f"{file}:2: Rule {UNKNOWN} does not exist.")


@pytest.mark.parametrize("directory", [".cache", "build", "clients/js/node_modules", "docs/_build", "environment"])
def test_the_lint_skips_installed_and_generated_files(root: Path, directory: str) -> None:
    write(root, "environment/pyvenv.cfg", "")
    write(root, f"{directory}/a.py", "rule @")
    assert list(rule_problems(root)) == []


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Rule 416 ends the wait after 5 s.", "416"),
        ("(rules 20-24)", "20 24"),
        ("(rules 74, 255)", "74 255"),
        ("rules 255 to 257 and 440 on 3 nodes", "255 257 440"),
        ("rules 51, 52, and 67", "51 52 67"),
        ("rule 26 or 470", "26 470"),
        ("(rules 63 a, 66), rule 20 (b), H3, (rule 63d), (rule 20 c)", "63a 66 20b 63d 20c"),
        ("By rule 4 a node is fenced.", "4"),
        ("(protocol rule\n    472)", "472"),
        ("# (rules 81,\n    # 102 and\n    // 103)", "81 102 103"),
        ("def test_rule_97_a_dead_voter_is_replaced", "97"),
        ("[it](protocol-storage.md#rule-440)", "440"),
        ("rule 4, 2.5 s later", "4"),
        ("rule 4.\n5. A step", "4"),
        ("It overrules 3 journals. Rules(30.0), rules[0], rules 4.3", ""),
    ],
)
def test_each_form_of_a_citation_is_found(text: str, expected: str) -> None:
    assert [f"{each.number}{each.part}" for each in citations("wampha/a.py", text)] == expected.split()


@pytest.mark.parametrize(("file", "expected"), [("tests/simulation/mutants.py", ["26", "20b"]), ("tests/a.py", [])])
def test_a_mutant_cites_the_rule_in_its_name(file: str, expected: list[str]) -> None:
    text = '_mutant("26-lease"), _mutant("20b-inherited"), _mutant("k-drift")'
    assert [f"{each.number}{each.part}" for each in citations(file, text)] == expected
