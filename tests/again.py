"""Rerun process tests that failed in a parallel run: `python -m tests.again CACHE STATUS...`.

On a very busy machine a node correctly loses its lease, which fails the test that needed it. Running the test alone
shows whether load was the cause. The first run's report stays in the output.
"""

import json
import os
import sys
from pathlib import Path

PASSED, FAILED = 0, 1  # pytest's exit statuses; any other means that the run could not complete
FILES_MAX = 6  # most files with failures: this many run in parallel and can fail together; more indicate a real fault


def failed(cache: Path) -> list[str]:
    """Return the failed tests from pytest's cache."""
    notes = cache / "v" / "cache" / "lastfailed"
    return sorted(json.loads(notes.read_text())) if notes.exists() else []


def main(cache: str, *statuses: str) -> int:
    """Return the combined exit status. If only a few files failed, rerun their failed tests instead."""
    found = set(map(int, statuses))
    if found == {PASSED}:
        return PASSED
    tests = failed(Path(cache))
    files = {test.partition("::")[0] for test in tests}
    if not found <= {PASSED, FAILED} or not 0 < len(files) <= FILES_MAX:
        return FAILED
    print(f"\n{len(tests)} failed beside others and run again by themselves:", *tests, sep="\n", flush=True)
    os.execv(sys.executable, [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *tests])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
