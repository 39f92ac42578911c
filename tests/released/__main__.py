"""Record a release, or compare the working tree with the recorded ones. See README.md."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.released import record
from tests.released.checkout import DECLARED, Checkout
from tests.support import profiles
from tests.support.releases import short_id


def check() -> None:
    """Exit with a report if the working tree breaks an interface that shows without a running node."""
    if found := record.breaks(record.parse(record.FILE.read_text()), Checkout().declared(), DECLARED):
        sys.exit(record.report(found))


def add(revision: str, folder: Path) -> None:
    """Append a commit's interfaces to the record and store its samples, unless it breaks an earlier release."""
    from tests.released.observed import Observer
    from tests.released.stored import KINDS, SAMPLES, write_sample

    releases = record.parse(record.FILE.read_text())
    commit = short_id(revision) or sys.exit(f"{revision} is not a commit; name the release's commit, such as HEAD.")
    if any(commit.startswith(release.commit) for release in releases):
        sys.exit(f"{commit} is already recorded in {record.FILE}.")
    os.environ["XDG_STATE_HOME"] = str(folder)  # nodes must not touch the user's own decoy key
    checkout = Checkout.of(commit, folder / "code")
    declared = checkout.declared()
    surface = declared | Observer(checkout, declared, record.keys(releases), folder).run()
    if found := record.breaks(releases, surface):
        sys.exit(record.report(found))
    for kind in KINDS:
        write_sample(kind, checkout, folder / kind, folder / "samples" / f"{commit}-{kind}")
    shutil.copytree(folder / "samples", SAMPLES, dirs_exist_ok=True)
    with record.FILE.open("a") as file:
        file.write(record.section(commit, surface, releases))
    print(f"Recorded {commit}. Commit {record.FILE} and the new directories in {SAMPLES}.")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.released", description=__doc__)
    parser.add_argument("--record", metavar="COMMIT", help="add this commit as a release")
    revision = parser.parse_args().record
    if revision is None:
        check()
        return
    # Every release accepts a file without `defaults`, and each kind of sample states the settings that it needs.
    with TemporaryDirectory() as folder, profiles.using(None):
        add(revision, Path(folder))


if __name__ == "__main__":
    main()
