"""Set the version in all files: `python -m tools.release.version 1.2.3`.

The changelog and the upgrade page get an empty section for that version, unless they have one.
"""

from __future__ import annotations

import argparse
import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
CHANGELOG: Final = "CHANGELOG.md"
UPGRADING: Final = "docs/operate/upgrading.md"
_NUMBER: Final = r"\d+\.\d+\.\d+"
_NPM_PACKAGE: Final = r'"name": "@wampha/client",\s+"version": "'
# File -> a pattern for the text before each copy of the version.
PLACES: Final = {
    "wampha/__init__.py": '__version__ = "',
    "Dockerfile": "ARG VERSION=",
    "docker-compose.yml": "WAMPHA_VERSION:-",
    "helm/wampha/Chart.yaml": '^version: |^appVersion: "',
    "helm/wampha/README.md": "wampha:",
    "docs/operate/kubernetes.md": "wampha:|tag: ",
    "clients/python/pyproject.toml": '^version = "',
    "clients/python/README.md": "wampha_client-",
    "clients/js/package.json": _NPM_PACKAGE,
    "clients/js/package-lock.json": _NPM_PACKAGE,
    "clients/js/README.md": "wampha-client-",
    "examples/chat/www/wampha-client.js": "@wampha/client ",
    "examples/inbox/package-lock.json": _NPM_PACKAGE,
    "examples/observer/sidecar.yaml": "wampha:",
}


def versions_in(root: Path, file: str) -> set[str]:
    """Return the versions that a file of `PLACES` names in the checkout `root`."""
    return {version for _, version in _pattern(file).findall((root / file).read_text("utf-8"))}


def set_version(root: Path, version: str) -> None:
    (previous,) = versions_in(root, "wampha/__init__.py")
    for file in PLACES:
        text = (root / file).read_text("utf-8")
        (root / file).write_text(_pattern(file).sub(rf"\g<1>{version}", text), "utf-8")
    if version != previous:
        _add_section(root / CHANGELOG, f"## {version}", before="## ")
        _add_section(root / UPGRADING, f"## From {previous} to {version}", before="## From ")


def _pattern(file: str) -> re.Pattern[str]:
    return re.compile(f"({PLACES[file]})({_NUMBER})", re.MULTILINE)


def _add_section(page: Path, heading: str, *, before: str) -> None:
    """Insert a missing heading above the first line that starts with `before`."""
    text = page.read_text("utf-8")
    if heading not in text.splitlines():
        page.write_text(text.replace(f"\n{before}", f"\n{heading}\n\n{before}", 1), "utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.release.version", description=__doc__)
    parser.add_argument("version")
    version = parser.parse_args().version
    if not re.fullmatch(_NUMBER, version, re.ASCII):
        parser.error(f"{version!r} is not a version; give three numbers, such as 1.2.3")
    set_version(ROOT, version)
    print(f"The version is now {version}. Review and commit the changed files.")


if __name__ == "__main__":
    main()
