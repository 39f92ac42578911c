"""Check that SECURITY.md names tests and pages that exist."""

from __future__ import annotations

import re

import pytest

from tests.support.releases import ROOT

SECURITY = (ROOT / ".github" / "SECURITY.md").read_text()
NAMED = re.findall(r"`((?:wampha|tests)/[^`]+)`", SECURITY)
NAMED += [f".github/{link}" for link in re.findall(r"\]\(([^):#]+)[)#]", SECURITY)]


def test_every_guarantee_names_a_test() -> None:
    rows = [line for line in SECURITY.splitlines() if line.startswith("| ") and "---" not in line][1:]
    assert len(rows) >= 10
    assert all("`tests/" in row for row in rows)


@pytest.mark.parametrize("path", sorted(set(NAMED)))
def test_a_named_file_exists(path: str) -> None:
    assert (ROOT / path).exists()
