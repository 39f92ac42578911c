"""Today's code provides every interface of every release, and the record of those interfaces only grows."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

import pytest

from tests.released import record
from tests.released.checkout import DECLARED, OTHER_FILES, Checkout
from tests.released.observed import Observer
from tests.support import profiles
from tests.support.releases import ROOT, commits_of, file_at
from wampha.config.defaults import NEWEST

RELEASES: Final = record.parse(record.FILE.read_text())


@pytest.mark.integration
@pytest.mark.parametrize("profile", [NEWEST, None])
def test_the_code_keeps_every_released_interface(profile: str | None, tmp_path: Path) -> None:
    declared = Checkout().declared()
    found = record.breaks(RELEASES, declared, DECLARED)
    assert not found, record.report(found)  # the cluster's steps would only obscure these
    with profiles.using(profile):
        observed = Observer(Checkout(), declared, record.keys(RELEASES), tmp_path).run()
    found = record.breaks(RELEASES, declared | observed)
    assert not found, record.report(found)


def test_the_record_has_only_grown() -> None:
    path = str(record.FILE.relative_to(ROOT))
    for commit in commits_of(path):
        earlier = record.parse((file_at(commit, path) or b"").decode())
        assert not list(record.lost(earlier, RELEASES)), f"restore these parts of {path} from commit {commit}"


def test_only_the_second_release_has_exceptions() -> None:
    """Unlike the test above, this one also works without the git history."""
    assert [release.commit for release in RELEASES[:4]] == ["0d2ede28", "d050e7b5", "2a6523e5", "f442467b"]
    assert {each.commit: len(each.exceptions) for each in RELEASES if each.exceptions} == {"d050e7b5": 12}
    assert all(RELEASES[1].exceptions.values()), "each exception needs a reason"


def test_real_edits_are_noticed(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "wampha", tmp_path / "wampha")
    (tmp_path / "helm" / "wampha").mkdir(parents=True)
    for path in OTHER_FILES:
        shutil.copy(ROOT / path, tmp_path / path)
    edits = {
        "wampha/cli/configure/keys.py": ('"--days"', '"--lifetime", "days"'),
        "wampha/config/authentication.py": ('"cbtid"', '"session"'),
        "wampha/auth/ticket.py": ("\n    shown_salt:", "\n    note: str = ''\n    shown_salt:"),
        "wampha/testing/__init__.py": ("def pause(", "def freeze("),
        "wampha/supervisor/guard.py": ('if __name__ == "__main__":', "if False:"),
        "wampha/config/cluster.py": ("\nclass ClusterSet", '\nVoter.__module__ = "wampha.x"\nclass ClusterSet'),
        "helm/wampha/values.yaml": ("clusterDomain: cluster.local", "clusterDomain: example"),
    }
    for path, (old, new) in edits.items():
        source = (tmp_path / path).read_text()
        assert old in source, f"{path} has changed; give this test a similar edit"
        (tmp_path / path).write_text(source.replace(old, new))
    found = record.breaks(RELEASES, Checkout(tmp_path).declared(), DECLARED)
    assert found.keys() >= {
        ("command wampha certs", "--days"),
        ("config listeners[].auth.cookie", "name"),
        ("digests of static principals", "ticket plain"),
        ("python wampha.testing", "Cluster.pause"),
        ("python programs of a running node", "wampha/supervisor/guard.py"),
        ("python classes that a running node pickles", "wampha.config.cluster.Voter"),
        ("chart", "clusterDomain"),
    }
