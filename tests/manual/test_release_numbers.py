"""All files agree on the version, and users read of earlier releases only in the changelog and the upgrade pages."""

from __future__ import annotations

import re
import shutil
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Final

import pytest

from tests.released import record
from tests.support.releases import COMMITS, ROOT
from tools.release.version import CHANGELOG, PLACES, UPGRADING, set_version, versions_in
from wampha import __version__

OLDER_UPGRADES: Final = "docs/reference/older-upgrades.md"
PATTERNS: Final = ("*.md", ".github/*.md", "docs/*.md", "docs/*/*.md", "*/README.md", "[cehptw]*/*/*.md")
PAGES: Final = sorted({str(path.relative_to(ROOT)) for pattern in PATTERNS for path in ROOT.glob(pattern)})
ABOUT_OTHER_PROJECTS: Final = ("docs/reference/clients.md", "docs/development/client-tests.md")  # with versions
ABOUT_TODAY: Final = [page for page in PAGES if page not in ("CHANGELOG.md", UPGRADING, OLDER_UPGRADES)]
FOR_DEVELOPERS: Final = (".github/CONTRIBUTING.md", "bench/", "docs/development/", "tests/", "tools/", "wampha/")
# The developers' pages may name later releases, because compatibility and measurements depend on them.
EARLY: Final = list(takewhile(lambda number: number != "0.10.0", COMMITS))
COMMIT: Final = r"(?<![\w-])(?!ed25519)(?=\d*[a-f])(?=[a-f]*\d)[0-9a-f]{7,10}(?![\w-])"


def history_in(text: str, *, of_others: bool = False) -> list[str]:
    """Return the commits and early releases that a page names outside its code blocks."""
    patterns = [*COMMITS.values(), r"\b(?:first|second|third|first two) releases?\b"]
    numbers = "|".join(map(re.escape, EARLY))
    patterns += [rf"wampha (?:{numbers})"] if of_others else [COMMIT, rf"(?<![\d.])(?:{numbers})(?!\.?\d)"]
    return re.findall("|".join(patterns), re.sub(r"^```.*?^```", "", text, flags=re.M | re.S), flags=re.I)


def earlier_releases_in(text: str, *, of_others: bool = False) -> list[str]:
    """Return the earlier releases that a page names, also in its code blocks.

    A short number such as 0.12 counts only after a word that marks it, because it may be a time or a ratio.
    """
    short = "|".join(re.escape(number.rpartition(".")[0]) for number in COMMITS)
    patterns = [rf"\b(?:wampha|releases?)\s(?:{short})(?:\.\d+)?(?!\d)"]
    if not of_others:
        numbers = "|".join(map(re.escape, COMMITS))
        patterns.append(rf"(?<![\d.])(?:{numbers})(?!\.?\d)")
    return re.findall("|".join(patterns), text, flags=re.I)


@pytest.mark.parametrize("page", [page for page in ABOUT_TODAY if not page.startswith(FOR_DEVELOPERS)])
def test_a_users_page_names_no_earlier_release(page: str) -> None:
    found = earlier_releases_in((ROOT / page).read_text(), of_others=page in ABOUT_OTHER_PROJECTS)
    assert found == [], f"describe the current release, and move facts about older ones to {UPGRADING}"


def test_the_search_finds_earlier_releases() -> None:
    text = f'Since 0.12.0. Release\n0.11, Wampha 0.10.0; not {__version__}, 0.12 s, 10.0.12.0 or defaults: "0.12".'
    assert earlier_releases_in(text) == ["0.12.0", "Release\n0.11", "Wampha 0.10.0"]
    assert earlier_releases_in(text, of_others=True) == ["Release\n0.11", "Wampha 0.10.0"]


@pytest.mark.parametrize("page", ABOUT_TODAY)
def test_a_page_names_no_commit_and_no_early_release(page: str) -> None:
    found = history_in((ROOT / page).read_text(), of_others=page in ABOUT_OTHER_PROJECTS)
    assert found == [], f"describe the current release, and move upgrade steps to {UPGRADING}"


def test_the_search_finds_commits_and_releases() -> None:
    text = "Since 69970a52, 0.2.0. The first release; not 10.1.0.0, 0.1.01, 1701000 or Ed25519.\n```\nabcdef12\n```"
    assert history_in(text) == ["69970a52", "0.2.0", "first release"]


@pytest.mark.parametrize("file", PLACES)
def test_each_file_has_the_version(file: str) -> None:
    assert versions_in(ROOT, file) == {__version__}


def test_the_code_has_no_recorded_releases_version() -> None:
    assert __version__ not in COMMITS, "set the next version with: python -m tools.release.version NEXT"


def test_one_command_sets_the_version_and_changes_no_other_number(tmp_path: Path) -> None:
    for file in (*PLACES, CHANGELOG, UPGRADING):
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / file, tmp_path / file)
    set_version(tmp_path, "98.76.54")
    set_version(tmp_path, "98.76.54")
    for file in PLACES:
        assert versions_in(tmp_path, file) == {"98.76.54"}
        assert (tmp_path / file).read_text().replace("98.76.54", __version__) == (ROOT / file).read_text()
    for page, heading in ((CHANGELOG, "## 98.76.54\n\n"), (UPGRADING, f"## From {__version__} to 98.76.54\n\n")):
        above, below = (tmp_path / page).read_text().split(heading)
        assert above + below == (ROOT / page).read_text()
        assert __version__ in below.splitlines()[0]


def test_the_changelog_has_a_dated_heading_for_each_release() -> None:
    headings = re.findall(r"^## (.*)", (ROOT / "CHANGELOG.md").read_text(), flags=re.M)
    newest, *earlier = headings
    assert newest.split()[0] == __version__
    assert [re.sub(r" \(\d{4}-\d\d-\d\d\)$", " (DATE)", each) for each in earlier] == [
        f"{number} (DATE)" for number in reversed(COMMITS)
    ]


def test_the_upgrade_page_has_steps_for_each_release_and_the_commits_of_the_unnumbered_ones() -> None:
    page, numbers = (ROOT / UPGRADING).read_text() + (ROOT / OLDER_UPGRADES).read_text(), [*COMMITS, __version__]
    steps = re.findall(r"^## From (\S+) to (\S+)$", page, flags=re.M)
    assert steps[::-1] == list(pairwise(numbers))
    listed = re.findall(r"^\| (\d\S+) \| (\w+) \|", page, flags=re.M)
    assert listed[::-1] == list(COMMITS.items())[:6]


def test_each_recorded_release_has_a_number() -> None:
    recorded = [release.commit[:7] for release in record.parse(record.FILE.read_text())]
    assert recorded == [commit[:7] for commit in COMMITS.values()], "add the release to tests/support/releases.py"
