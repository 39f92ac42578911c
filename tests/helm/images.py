"""Build images without a registry. The base image is made from Debian packages and this Python.

    python -m tests.helm.images [--revision HEAD~1]

An image's tag is a hash of all files that the Dockerfile copies, so the same content is built only once. All files get
the same timestamp, so that podman reuses the layers of earlier builds.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.helm import python_image
from tests.helm.containers import alone, podman, why_impossible

ROOT: Final = Path(__file__).parents[2]
PYTHON: Final = f"localhost/{python_image.NAME}"  # stands in for the official image that the Dockerfile names
IMAGE: Final = "localhost/wampha-test"
CONTEXT: Final = (
    ".dockerignore",
    "Dockerfile",
    "LICENSE",
    "README.md",
    "clients/python/src",
    "crossbar.py",
    "packaging/image",
    "packaging/requirements/requirements-dev.lock",
    "packaging/requirements/requirements.lock",
    "pyproject.toml",
    "setup.cfg",
    "tools/bundle_library.py",
    "twisted",
    "wampha",
)
_EPOCH: Final = 1_700_000_000  # modification time of all files in a build
_CERTIFICATES: Final = Path("/etc/ssl/certs/ca-certificates.crt")  # the host's CA certificates, for pip
_KEPT: Final = 12  # number of earlier images to keep


def base() -> str:
    """Return the substitute for the official Python image. Building it the first time takes half a minute."""
    recipe = hashlib.sha256(Path(python_image.__file__).read_bytes() + sys.version.encode()).hexdigest()[:12]
    tag = f"localhost/wampha-test-python:{recipe}"
    if not exists(tag):
        with tempfile.TemporaryDirectory() as folder:
            tree, archive = Path(folder, "tree"), Path(folder, "base.tar")
            bootstrap = ["mmdebstrap", "--quiet", "--variant=minbase", f"--include={python_image.PACKAGES}"]
            subprocess.run([*bootstrap, python_image.SUITE, tree], check=True, stdin=subprocess.DEVNULL)
            python_image.add_python(tree)
            subprocess.run(["tar", "-C", tree, "-cf", archive, "."], check=True)
            podman("import", archive, tag)
    podman("tag", tag, PYTHON)
    return tag


def build(*, revision: str | None = None, version: str | None = None, target: str | None = None) -> str:
    """Build an image of the working tree or of a commit, and return its tag.

    `version` overrides the image's version. `target` selects a Dockerfile stage other than the last.
    """
    with _context(revision, version) as folder:
        tag = f"{IMAGE}:{_digest(folder, base())}" + (f"-{target}" if target else "")
        if not exists(tag):
            _build(folder, tag, target)
            _forget_old()
    return tag


def prebuild() -> None:
    """Build the images that `make test-all` needs, if containers can run here."""
    if why_impossible() is None:
        with alone():
            for target in (None, "plugins", "crossbar"):
                build(target=target)


def exists(tag: str) -> bool:
    return bool(podman("images", "--quiet", tag))


def compressed_bytes(tag: str) -> int:
    """Return the image's download size: all layers, compressed with gzip -6."""
    with tempfile.TemporaryDirectory() as folder:
        archive = Path(folder) / "image.tar"
        podman("save", "--quiet", "--output", archive, tag)
        packed = Path(folder) / "image.tar.gz"
        with archive.open("rb") as plain, gzip.open(packed, "wb", compresslevel=6) as target:
            shutil.copyfileobj(plain, target, 1 << 20)
        return packed.stat().st_size


def unpacked_bytes(tag: str) -> int:
    """Return the size of the image's layers on disk."""
    return int(podman("image", "inspect", "--format", "{{.Size}}", tag))


@contextmanager
def _context(revision: str | None, version: str | None) -> Iterator[Path]:
    """Yield a directory with the files that the Dockerfile may copy."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        if revision is None:
            _copy(folder)
        else:
            # The whole commit, because its files may have had other places. Its .dockerignore selects them.
            archive = subprocess.run(["git", "-C", str(ROOT), "archive", revision], check=True, capture_output=True)
            subprocess.run(["tar", "-x", "-C", name], input=archive.stdout, check=True)
        if version is not None:
            module = folder / "wampha" / "__init__.py"
            module.write_text(re.sub(r'__version__ = ".*"', f'__version__ = "{version}"', module.read_text()))
        for path in folder.rglob("*"):
            path.chmod(0o755 if path.is_dir() else 0o644)
            os.utime(path, (_EPOCH, _EPOCH))
        yield folder


def _copy(folder: Path) -> None:
    for name in CONTEXT:
        source, target = ROOT / name, folder / name
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            shutil.copytree(source, target, ignore=shutil.ignore_patterns("__pycache__", "dropin.cache"))
        else:
            shutil.copy(source, target)


def _digest(folder: Path, base_tag: str) -> str:
    digest = hashlib.sha256(base_tag.encode())
    for path in sorted(path for path in folder.rglob("*") if path.is_file()):
        content = path.read_bytes()
        digest.update(f"\0{path.relative_to(folder)}\0{len(content)}\0".encode())
        digest.update(content)
    return digest.hexdigest()[:16]


def build_options(folder: Path) -> list[str]:
    """Return the options of `podman build` for the substitute base. They refer to a file that this writes to `folder`.

    pip needs the host's network and CA certificates. These are mounted beside the base's own, which the image copies.
    """
    settings = folder / "pip.conf"
    settings.write_text("[global]\ncert = /etc/pip.crt\ndisable-pip-version-check = true\n")
    return [
        *("--pull=never", "--layers", "--network", "host", "--build-arg", f"PYTHON={PYTHON}"),
        *("--ulimit", "nofile=20000:20000", "--ulimit", "nproc=20000:20000"),
        *("--volume", f"{_CERTIFICATES}:/etc/pip.crt:ro", "--volume", f"{settings}:/etc/pip.conf:ro"),
    ]


def _build(folder: Path, tag: str, target: str | None) -> None:
    version = re.findall(r'__version__ = "(.*)"', (folder / "wampha" / "__init__.py").read_text())[0]
    podman(
        *("build", "--quiet", "--format", "docker", *build_options(folder)),
        *("--build-arg", f"VERSION={version}", "--build-arg", "REVISION=test"),
        *(("--target", target) if target else ()),
        *("--tag", tag, folder),
    )


def _forget_old() -> None:
    """Remove the oldest images of earlier builds, so that they do not fill the disk."""
    tags = podman("images", "--sort", "created", "--format", "{{.Repository}}:{{.Tag}}", IMAGE).split()
    for tag in tags[_KEPT:]:
        podman("rmi", tag, check=False)


def main() -> None:
    """Build the image and print its size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--revision", help="a commit; default: the working tree")
    parser.add_argument("--target", help="a stage of the Dockerfile, such as plugins")
    with alone():
        tag = build(**vars(parser.parse_args()))
        print(f"{tag}: {unpacked_bytes(tag) / 1e6:.1f} MB unpacked, {compressed_bytes(tag) / 1e6:.1f} MB compressed")


if __name__ == "__main__":
    main()
