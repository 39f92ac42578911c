"""The site's search puts the guide to a subject first."""

from __future__ import annotations

import json
import subprocess

from tests.support.releases import ROOT

HEADING = 15  # Sphinx's score for a match in a heading
TEXT = 5  # and for one in the text


def scores(query: str, results: list[tuple[str, str, int]]) -> list[float]:
    """Return the site's score for each of Sphinx's results, which are a page, its title and its own score."""
    script = f"""
        const location = {{ search: {json.dumps(f"?q={query}")} }};
        {(ROOT / "docs/site/scorer.js").read_text()}
        const scoreOf = ([page, title, score]) => Scorer.score([page, title, "", null, score]);
        console.log(JSON.stringify({json.dumps(results)}.map(scoreOf)));
    """
    return json.loads(subprocess.run(["node", "-e", script], capture_output=True, check=True).stdout)


def test_the_pages_of_the_subject_come_first_and_the_measurements_last() -> None:
    best_first = [
        ("docs/build/jobs", "Job queues", TEXT),
        ("docs/reference/jobs", "Job queues: rules, limits and operation", HEADING),
        ("docs/reference/guarantees", "Guarantees > A job runs at least once", HEADING),
        ("docs/build/python", "Python applications", TEXT),
        ("docs/reference/storage", "Storage", TEXT),
        ("docs/reference/figures", "Measured figures > Job queues", HEADING),
    ]
    found = scores("Jobs", best_first)
    assert found == sorted(set(found), reverse=True)


def test_a_noun_finds_the_title_with_its_verb() -> None:
    guide = ("docs/operate/data", "Keep, back up and delete data", TEXT)
    section = ("docs/operate/kubernetes", "Kubernetes > Backups", HEADING)
    of_guide, of_section = scores("backup", [guide, section])
    assert of_guide > of_section
