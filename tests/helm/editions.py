"""An image and its matching chart, built from the working tree or from an earlier commit."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from tests.helm.charts import CHART
from tests.helm.images import ROOT, build

NEEDS: Final = ("Dockerfile", "packaging/image", "helm/wampha/Chart.yaml")  # of a commit that can be installed
SAME_CODE: Final = "0.0.1"  # what the image says that it is where no earlier commit is at hand
_LOOK_BACK: Final = 200  # commits


class NotThere(Exception):
    """There is no such commit, or it has no image or no chart; the message says which."""


@dataclass(frozen=True)
class Edition:
    """An image and its chart."""

    name: str
    image: str
    chart: Path

    def values(self) -> dict[str, Any]:
        """Values of the chart: the image, and a drain that does not take long."""
        repository, tag = self.image.rsplit(":", 1)
        drain = {"spread_s": 3.0, "answer_s": 1, "deadline_s": 20}
        return {
            "image": {"repository": repository, "tag": tag},
            "minReadySeconds": 2,
            "preStopSeconds": 3,
            "config": {"node": {"drain": drain}},
        }


def of_working_tree() -> Edition:
    """What this checkout would release."""
    return Edition("the working tree", build(), CHART)


@contextmanager
def earlier(revision: str | None) -> Iterator[Edition]:
    """A commit's own image and chart; without a commit: the same code as here, under another number.

    Raises NotThere.
    """
    if revision is None:
        yield Edition(f"the same code, as {SAME_CODE}", build(version=SAME_CODE), CHART)
        return
    about = _about(revision)
    with tempfile.TemporaryDirectory() as folder:
        archive = subprocess.run(
            ["git", "-C", str(ROOT), "archive", revision, "--", "helm/wampha"], check=True, capture_output=True
        )
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        yield Edition(about, build(revision=revision), Path(folder) / "helm" / "wampha")


def _about(revision: str) -> str:
    try:
        about = _git("show", "--no-patch", "--format=%h of %ci", revision)
    except subprocess.CalledProcessError as error:
        raise NotThere(f"{revision} is no commit here: {error.stderr.splitlines()[0]}") from None
    for path in NEEDS:
        if not _git("ls-tree", revision, "--", path):
            raise NotThere(f"{about} cannot be installed by Helm: it has no {path} yet")
    return about


def commit_before() -> str | None:
    """The newest commit on the first line of history whose router is not the one here; None if this clone has none."""
    try:
        commits = _git("rev-list", "--first-parent", f"--max-count={_LOOK_BACK}", "HEAD").split()
        return next((commit for commit in commits if _git("diff", "--name-only", commit, "--", "wampha")), None)
    except (OSError, subprocess.CalledProcessError):
        return None


def _git(*arguments: str) -> str:
    ran = subprocess.run(["git", "-C", str(ROOT), *arguments], check=True, capture_output=True, text=True)
    return ran.stdout.strip()
