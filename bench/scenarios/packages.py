"""Measure the disk size of a program's packages, excluding Python, the C library and bytecode."""

from __future__ import annotations

import io
import json
import re
import subprocess
import sys
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from bench.rig.brokers import program
from bench.rig.routers import REPOSITORY, Crossbar, output

# This script runs in the packages' interpreter. It lists the files of a package and its dependencies.
_CLOSURE: Final = """
import importlib.metadata as metadata, json, re, sys
from pip._vendor.packaging.requirements import Requirement
found, todo = {}, [(sys.argv[1], "")]
done = set()
while todo:
    name, extra = todo.pop()
    name = re.sub("[-_.]+", "-", name).lower()
    if (name, extra) in done:
        continue
    done.add((name, extra))
    try:
        package = metadata.distribution(name)
    except metadata.PackageNotFoundError:
        continue
    found[name] = [str(package.locate_file(file)) for file in package.files or ()]
    for line in package.requires or ():
        needed = Requirement(line)
        if needed.marker is None or needed.marker.evaluate({"extra": extra}):
            todo += [(needed.name, each) for each in ("", *needed.extras)]
print(json.dumps(found))
"""
_SYSTEM: Final = re.compile(r"/(libc|libm|libpthread|libdl|librt|libgcc_s|libstdc\+\+|ld-linux[\w-]*)\.so")

Files = Mapping[str, Sequence[Path]]  # package -> its files


def of_python(python: Path, name: str) -> Files:
    """Return the files of a package and its dependencies. wampha's own files come from the working tree."""
    listed = json.loads(output(python, "-Pc", _CLOSURE, name))
    found = {each: [Path(file) for file in files] for each, files in listed.items()}
    if name == "wampha":
        found[name] = [*(REPOSITORY / "wampha").rglob("*"), *(REPOSITORY / "twisted").rglob("*.py")]
    return {each: [file for file in files if _counts(file)] for each, files in found.items()}


def _counts(file: Path) -> bool:
    return "__pycache__" not in file.parts and file.is_file()


def of_program(name: str) -> Files:
    """Return the files of a program and its shared libraries."""
    path = program(name)
    assert path, name
    linked = subprocess.run(["ldd", path], capture_output=True, text=True, check=False).stdout
    libraries = [Path(each) for each in re.findall(r"=> (/\S+)", linked) if not _SYSTEM.search(each)]
    return {name: [Path(path)], "libraries": libraries}


def unpacked_mb(files: Files) -> float:
    """Return the total size of the files in MB."""
    return sum(file.stat().st_size for each in files.values() for file in each) / 1e6


def compressed_mb(files: Files) -> float:
    """Return the size in MB as an image layer: tar, gzip -6."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=6) as archive:
        for each in files.values():
            for file in each:
                archive.add(file.resolve(), arcname=str(file))
    return packed.tell() / 1e6


def largest(files: Files, count: int = 8) -> dict[str, float]:
    """Return the largest packages with their size in MB, and the total of the others."""
    sizes = sorted(((unpacked_mb({name: each}), name) for name, each in files.items()), reverse=True)
    found = {name: round(size, 1) for size, name in sizes[:count]}
    found["others"] = round(sum(size for size, _ in sizes[count:]), 1)
    return found


def of_router(name: str) -> Files:
    """Return the files of the named router."""
    python = {"wampha": Path(sys.executable), "crossbar": Crossbar.python}.get(name)
    return of_python(python, name) if python else of_program(name)
