"""Build the release files of the current commit into dist/release: `make release`.

The build uses an export of the commit, so untracked files never enter a release. Environment or make variables:

    RELEASE_TAG    a git tag such as v1.2.3, which must match the version and a section of CHANGELOG.md
    ENGINE         podman or docker; default: podman if it is installed
    IMAGE_OPTIONS  more options for the image build, such as --build-arg PYTHON=IMAGE
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Final

import helm_python
import yaml

from wampha import __version__

ROOT: Final = Path(__file__).parents[2]
IMAGE: Final = f"docker.io/library/wampha:{__version__}"  # Docker and podman both find it as wampha:VERSION


class ReleaseError(Exception):
    """The release cannot be built. The message says what to do."""


def run(*command: str | Path) -> str:
    """Run a command in the checkout and return its output. Raises ReleaseError."""
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=ROOT, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ReleaseError(f"{shlex.join(words)} failed:\n{done.stdout[-2000:]}{done.stderr[-4000:]}")
    return done.stdout.strip()


def check_versions(chart: str, version: str, tag: str | None) -> None:
    """Raise ReleaseError unless the text of Chart.yaml and the tag name this version."""
    about = yaml.safe_load(chart)
    for key in ("version", "appVersion"):
        if about[key] != version:
            raise ReleaseError(f"helm/wampha/Chart.yaml has {key} {about[key]}. Set it to the router's {version}.")
    if tag and tag != f"v{version}":
        raise ReleaseError(f"The tag is {tag!r}, but wampha/__init__.py has version {version}. Use the tag v{version}.")


def check_client_versions(clients: Path, version: str) -> None:
    """Raise ReleaseError unless both client packages in this directory have this version."""
    versions = {
        "js/package.json": json.loads((clients / "js/package.json").read_text())["version"],
        "python/pyproject.toml": tomllib.loads((clients / "python/pyproject.toml").read_text())["project"]["version"],
    }
    for file, found in versions.items():
        if found != version:
            raise ReleaseError(f"clients/{file} has version {found}. Set it to the router's {version}.")


def release_notes(changelog: str, version: str, tag: str | None) -> str:
    """Return the changelog's newest section. With a tag, its heading must start with the version."""
    newest = re.search(r"^## (.*)\n((?:(?!## ).*\n?)*)", changelog, re.MULTILINE)
    if newest is None or not newest[2].strip():
        raise ReleaseError(f"CHANGELOG.md lists no changes. Start it with a section '## {version}'.")
    heading, changes = newest.groups()
    if heading.split()[:1] != [version]:
        if tag:
            raise ReleaseError(f"The newest section of CHANGELOG.md is {heading!r}. Rename it to '{version}'.")
        heading = f"{version}: {heading}"
    return f"# Wampha {heading}\n\n{changes.strip()}\n"


def find_engine() -> str:
    """Return the container engine's command. Raises ReleaseError."""
    names = [os.environ["ENGINE"]] if os.environ.get("ENGINE") else ["podman", "docker"]
    for name in names:
        if shutil.which(name):
            return name
    raise ReleaseError(f"Cannot build the image: {' or '.join(names)} is not installed. Install it, or set ENGINE.")


def build_image(engine: str, source: Path, output: Path) -> None:
    """Build both images for this machine's architecture, and save each as an archive for `docker load`."""
    options = shlex.split(os.environ.get("IMAGE_OPTIONS", ""))
    if Path(engine).name == "podman":
        options += ["--format", "docker"]  # podman's default format has no health check
    labels = ("--build-arg", f"VERSION={__version__}", "--build-arg", f"REVISION={run('git', 'rev-parse', 'HEAD')}")
    for stage, tag, name in (("router", IMAGE, "image"), ("plugins", f"{IMAGE}-plugins", "plugins-image")):
        run(engine, "build", *labels, *options, "--target", stage, "--tag", tag, source)
        architecture = run(engine, "image", "inspect", "--format", "{{.Architecture}}", tag)
        # The archive stays uncompressed, because podman 4.3 (Debian 12) cannot load it after gzip.
        run(engine, "save", "--output", output / f"wampha-{name}-{__version__}-{architecture}.tar", tag)


def pack_clients(clients: Path, output: Path) -> None:
    """Write the files of both client packages. `clients` is a copy of that directory, with the JavaScript built."""
    # npm would warn every user about the build script.
    run("npm", "pkg", "delete", "scripts", "devDependencies", "overrides", "--prefix", clients / "js")
    run("npm", "pack", "--ignore-scripts", "--pack-destination", output, clients / "js")
    run(sys.executable, "-m", "build", "--no-isolation", "--wheel", "--outdir", output, clients / "python")


def write_checksums(output: Path) -> None:
    """Write SHA256SUMS in the format of `sha256sum --check`."""
    lines = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(output.iterdir())]
    (output / "SHA256SUMS").write_text("".join(lines))


def build(scratch: Path, tag: str | None) -> Path:
    """Build all files below `scratch`, and return their directory. Raises ReleaseError."""
    if run("git", "status", "--porcelain", "--untracked-files=no"):
        raise ReleaseError("The checkout has uncommitted changes, which the release would omit. Commit them first.")
    check_versions((ROOT / "helm/wampha/Chart.yaml").read_text(), __version__, tag)
    check_client_versions(ROOT / "clients", __version__)
    if not shutil.which("npm"):
        raise ReleaseError("Cannot build the JavaScript client: npm is not installed. Install Node.js 26 or later.")
    notes = release_notes((ROOT / "CHANGELOG.md").read_text(), __version__, tag)
    engine, source, output = find_engine(), scratch / "source", scratch / "release"
    run("git", "checkout-index", "--all", f"--prefix={source}/")
    output.mkdir()
    (output / f"wampha-notes-{__version__}.md").write_text(notes)
    chart = helm_python.package(source / "helm/wampha", destination=output)
    Path(chart).rename(output / f"wampha-chart-{__version__}.tgz")
    print(f"wampha: building the images with {engine} (a few minutes)", flush=True)
    build_image(engine, source, output)
    print("wampha: building the source archive, and the wheel from it", flush=True)
    run(sys.executable, "-m", "build", "--no-isolation", "--outdir", output, source)
    print("wampha: building the client packages", flush=True)
    run("npm", "ci", "--prefix", source / "clients/js", "--no-audit", "--no-fund", "--ignore-scripts")
    run("npm", "run", "--prefix", source / "clients/js", "prepare")
    pack_clients(source / "clients", output)
    write_checksums(output)
    return output


def main() -> int:
    target = ROOT / "dist" / "release"
    try:
        with tempfile.TemporaryDirectory() as scratch:
            output = build(Path(scratch), os.environ.get("RELEASE_TAG"))
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(output, target)
    except ReleaseError as error:
        print(f"wampha: {error}", file=sys.stderr)
        return 1
    for file in sorted(target.iterdir()):
        print(file.relative_to(ROOT))
    return 0


if __name__ == "__main__":
    sys.exit(main())
