"""Make the files of a substitute for the official Python image, because the tests reach no registry.

Debian has no package of our Python. So the Python that runs the tests goes into /usr/local, as in the original.
"""

import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Final

NAME: Final = "python:3.15-slim-bookworm"  # as in the Dockerfile
SUITE: Final = "bookworm"
# Modules of the standard library load these libraries, unless that Python brings its own.
PACKAGES: Final = "ca-certificates,libexpat1,libffi8,libsqlite3-0,libssl3"


def add_python(tree: Path) -> None:
    """Copy this interpreter, its standard library and its own shared libraries into a Debian tree."""
    name, local = f"python{sysconfig.get_python_version()}", tree / "usr/local"
    shutil.copy(Path(sys.executable).resolve(), local / "bin" / name)
    for alias in ("python", "python3"):
        (local / "bin" / alias).symlink_to(name)
    left_out = shutil.ignore_patterns("__pycache__", "site-packages", "test")
    shutil.copytree(sysconfig.get_path("stdlib"), local / "lib" / name, ignore=left_out)
    for library in Path(sys.base_prefix, "lib").glob("lib*.so.*"):
        shutil.copy(library, local / "lib", follow_symlinks=False)
    binaries = [local / "bin" / name, *(path for path in local.rglob("*.so*") if not path.is_symlink())]
    subprocess.run(["strip", *binaries], check=True)  # the original has no symbols either
    subprocess.run(["chmod", "-R", "go-w", local], check=True)
    subprocess.run(["ldconfig", "-r", tree], check=True)
