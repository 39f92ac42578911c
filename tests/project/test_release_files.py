"""`make release` checks versions and extracts the release notes. tests/helm/fresh_release.py runs the whole build."""

from __future__ import annotations

import pytest

from tools.release.files import ROOT, ReleaseError, check_client_versions, check_versions, find_engine, release_notes
from wampha import __version__

CHANGELOG = "# Changelog\n\nAbout.\n\n## {}\n\n### New\n\n* One.\n\n## 1.2.2 (1 May)\n\n* Older.\n"


def test_the_chart_has_the_version_of_the_router() -> None:
    check_versions((ROOT / "helm/wampha/Chart.yaml").read_text(), __version__, f"v{__version__}")


def test_the_client_packages_have_the_version_of_the_router() -> None:
    check_client_versions(ROOT / "clients", __version__)
    for language in ("js", "python"):
        assert f"client-{__version__}" in (ROOT / "clients" / language / "README.md").read_text()
    with pytest.raises(ReleaseError, match=r"Set it to the router's 0\.0\.1"):
        check_client_versions(ROOT / "clients", "0.0.1")


@pytest.mark.parametrize(
    ("chart", "tag", "message"),
    [
        ("{version: 1.2.2, appVersion: 1.2.3}", None, "has version 1.2.2"),
        ("{version: 1.2.3, appVersion: 1.2.2}", None, "has appVersion 1.2.2"),
        ("{version: 1.2.3, appVersion: 1.2.3}", "v1.2.4", "Use the tag v1.2.3"),
    ],
)
def test_different_versions_are_refused(chart: str, tag: str | None, message: str) -> None:
    with pytest.raises(ReleaseError, match=message):
        check_versions(chart, "1.2.3", tag)


def test_the_notes_are_the_newest_section_of_the_changelog() -> None:
    notes = release_notes(CHANGELOG.format("1.2.3 (2 May)"), "1.2.3", "v1.2.3")
    assert notes == "# Wampha 1.2.3 (2 May)\n\n### New\n\n* One.\n"


@pytest.mark.parametrize("heading", ["Unreleased", "1.2.30 (2 May)"])
def test_only_a_tagged_release_needs_its_version_in_the_changelog(heading: str) -> None:
    assert release_notes(CHANGELOG.format(heading), "1.2.3", None).startswith(f"# Wampha 1.2.3: {heading}\n")
    with pytest.raises(ReleaseError, match="Rename it"):
        release_notes(CHANGELOG.format(heading), "1.2.3", "v1.2.3")


@pytest.mark.parametrize("changelog", ["# Changelog\n", "## 1.2.3\n\n## 1.2.2\n* Older.\n"])
def test_a_changelog_without_changes_is_refused(changelog: str) -> None:
    with pytest.raises(ReleaseError, match="lists no changes"):
        release_notes(changelog, "1.2.3", None)


def test_a_missing_container_engine_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ENGINE", "no-such-engine")
    with pytest.raises(ReleaseError, match="no-such-engine is not installed"):
        find_engine()
