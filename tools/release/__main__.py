"""Check the dependencies: `python -m tools.release` (or `make release-check ONLY=vulnerabilities`).

Writes the bill of materials to `dist/`, and looks for known vulnerabilities: with pip-audit in the lock files of the
router and its development tools, and with npm in that of the JavaScript client.
Exit status 1: a vulnerability was found. Exit status 2: the vulnerability service did not answer, or does not know a
package.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Final

from tools.release.sbom import ROOT, locked, write

LOCKS: Final = tuple(ROOT / "packaging/requirements" / name for name in ("requirements.lock", "requirements-dev.lock"))
JAVASCRIPT_LOCK: Final = ROOT / "clients/js/package-lock.json"
KNOWN, UNKNOWN = 1, 2
_TIMEOUT_S: Final = 300
_FOUND: Final = re.compile(r"^Found \d+ known vulnerabilit", re.M)  # pip-audit's summary line


def audit(program: Path, lock: Path) -> int:
    """Audit a lock file and print the result. Return 0 (clean), KNOWN (vulnerable) or UNKNOWN (not checked)."""
    with tempfile.TemporaryDirectory() as folder:
        pins = Path(folder) / "requirements.txt"
        for text in _pin_lists(lock):
            pins.write_text(text)
            if status := _audit_pins(program, lock, pins):
                return status
    print(f"{lock.name}: no known vulnerabilities in its {len(locked(lock))} packages")
    return 0


def _pin_lists(lock: Path) -> list[str]:
    """Return all pins of a lock file without their markers, in lists that name each package only once.

    pip-audit ignores a pin for another Python version or platform, and refuses two versions of a package in one file.
    """
    by_name: defaultdict[str, list[str]] = defaultdict(list)
    for package in locked(lock):
        by_name[package.name].append(f"{package.name}=={package.version}\n")
    return ["".join(pins) for pins in zip_longest(*by_name.values(), fillvalue="")]


def _audit_pins(program: Path, lock: Path, pins: Path) -> int:
    # Without --strict, pip-audit skips each package that the service does not know, and still succeeds.
    options = ["--strict", "--no-deps", "--disable-pip", "--progress-spinner", "off"]
    command = [str(program), *options, "-r", str(pins)]
    environment = {**os.environ, "PYTHONWARNINGS": "ignore"}
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_TIMEOUT_S, env=environment)
    except FileNotFoundError:
        return unknown(lock, f"{program} was not found; make release-check installs it")
    except subprocess.TimeoutExpired:
        return unknown(lock, f"the service did not answer within {_TIMEOUT_S} s")
    if done.returncode == 0:
        return 0
    if _FOUND.search(done.stderr):
        print(f"{lock.name}: {done.stderr.strip()}\n{done.stdout.strip()}")
        return KNOWN
    return unknown(lock, done.stderr.strip().splitlines()[-1] if done.stderr.strip() else "pip-audit printed no error")


def audit_javascript(lock: Path) -> int:
    """Audit npm's lock file, as `audit` does for pip's."""
    # If its user has set `offline` or `omit`, npm would skip packages, and still succeed.
    command = ["npm", "audit", "--json", "--no-offline", "--include=dev", "--include=optional", "--include=peer"]
    try:
        done = subprocess.run(command, cwd=lock.parent, capture_output=True, text=True, check=False, timeout=_TIMEOUT_S)
        report = json.loads(done.stdout)
    except FileNotFoundError:
        return unknown(lock, "npm was not found; install Node.js")
    except subprocess.TimeoutExpired:
        return unknown(lock, f"the service did not answer within {_TIMEOUT_S} s")
    except json.JSONDecodeError:
        report = {}
    if "vulnerabilities" not in report:
        return unknown(lock, report.get("message") or done.stderr.strip() or "npm printed no error")
    if names := ", ".join(report["vulnerabilities"]):
        print(f"{lock.name}: known vulnerabilities in {names}; for details, run npm audit in {lock.parent}")
        return KNOWN
    print(f"{lock.name}: no known vulnerabilities in its {report['metadata']['dependencies']['total']} packages")
    return 0


def unknown(lock: Path, why: str) -> int:
    print(f"{lock.name}: NOT CHECKED. Cannot query the vulnerability service: {why}", file=sys.stderr)
    return UNKNOWN


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.release", description=__doc__)
    parser.add_argument("--pip-audit", type=Path, default=Path("pip-audit"), help="executable (default: %(default)s)")
    parser.add_argument("--sbom-only", action="store_true", help="skip the vulnerability check")
    options = parser.parse_args(argv)
    print(f"wrote {write(LOCKS[0], ROOT / 'dist').relative_to(ROOT)}")
    if options.sbom_only:
        return 0
    found = [audit(options.pip_audit, lock) for lock in LOCKS]
    found.append(audit_javascript(JAVASCRIPT_LOCK))
    return KNOWN if KNOWN in found else max(found)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
