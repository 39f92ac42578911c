"""Build a CycloneDX 1.6 bill of materials from a lock file and from the libraries in Wampha's own files.

`cyclonedx-py` cannot replace this: from a lock file, it lists no licenses, dependencies or bundled libraries.
"""

from __future__ import annotations

import json
import re
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from wampha import __version__

ROOT: Final = Path(__file__).resolve().parents[2]
_ENTRY: Final = re.compile(
    r"^([a-z0-9._-]+)==(\S+)((?: ;[^\\\n]*)?) \\\n((?:    --hash=sha256:[0-9a-f]{64}(?: \\)?\n)+)", re.M
)
_HASH: Final = re.compile(r"--hash=sha256:([0-9a-f]{64})")
_MARK: Final = re.compile(r"^[a-z0-9]", re.M)

# file -> the libraries that it contains, each as package URL and license
BUNDLED: Final = {
    "wampha/admin/page/uPlot.iife.min.js": {"pkg:npm/uplot@1.6.32": "MIT"},
    "wampha/extensions/plugins/json-schema.wasm": {
        "pkg:deb/debian/libvalijson-dev@1.0%2Brepack-2": "BSD-2-Clause",
        "pkg:deb/debian/rapidjson-dev@1.1.0%2Bdfsg2-7.1": "MIT",
        "pkg:deb/debian/wasi-libc@0.0~git20220510.9886d3d-2": "MIT AND BSD-2-Clause",
        "pkg:deb/debian/libc%2B%2B-14-dev-wasm32@1:14.0.6-12": "Apache-2.0 WITH LLVM-exception",
        "pkg:deb/debian/libc%2B%2Babi-14-dev-wasm32@1:14.0.6-12": "Apache-2.0 WITH LLVM-exception",
        "pkg:deb/debian/libclang-rt-14-dev-wasm32@1:14.0.6-12": "Apache-2.0 WITH LLVM-exception",
    },
}


@dataclass(frozen=True)
class Locked:
    """A package in a lock file, with the SHA-256 of each allowed distribution file."""

    name: str
    version: str
    hashes: tuple[str, ...]

    @property
    def purl(self) -> str:
        """The standard package URL."""
        return f"pkg:pypi/{self.name}@{self.version}"


def locked(lock: Path) -> list[Locked]:
    """Return the packages of a lock file. Raises ValueError if an entry cannot be parsed."""
    text = lock.read_text()
    found = [Locked(name, version, tuple(_HASH.findall(hashes))) for name, version, _, hashes in _ENTRY.findall(text)]
    if len(found) != len(_MARK.findall(text)):
        raise ValueError(f"{lock}: found a package without an exact version and hashes; run make lock")
    return found


def document(lock: Path) -> dict[str, Any]:
    """Return the bill of materials. The same lock file always gives the same document."""
    packages = locked(lock)
    own = f"pkg:pypi/wampha@{__version__}"
    bundled = [_bundled(file, *library) for file, libraries in BUNDLED.items() for library in libraries.items()]
    needs = {
        ref: {package.purl for needed in _required(name) for package in packages if package.name == needed}
        for ref, name in ((own, "wampha"), *((package.purl, package.name) for package in packages))
    }
    for each in bundled:
        needs[own].add(each["purl"])
        needs[each["purl"]] = set()
    made = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "component": {
                "type": "application",
                "bom-ref": own,
                "name": "wampha",
                "version": __version__,
                "purl": own,
                "licenses": [{"license": {"id": "MIT"}}],
            },
            "properties": [{"name": "wampha:lock", "value": lock.name}],
        },
        "components": [*map(_component, packages), *bundled],
        "dependencies": [{"ref": ref, "dependsOn": sorted(needed)} for ref, needed in needs.items()],
    }
    serial = uuid.uuid5(uuid.NAMESPACE_URL, json.dumps(made, sort_keys=True))
    return {**made, "serialNumber": f"urn:uuid:{serial}"}


def _bundled(file: str, purl: str, license_of: str) -> dict[str, Any]:
    name, _, version = unquote(purl.rpartition("/")[2]).partition("@")
    return {
        "type": "library",
        "bom-ref": purl,
        "name": name,
        "version": version,
        "purl": purl,
        "licenses": [{"expression": license_of}],
        "evidence": {"occurrences": [{"location": file}]},
    }


def _component(package: Locked) -> dict[str, Any]:
    component: dict[str, Any] = {
        "type": "library",
        "bom-ref": package.purl,
        "name": package.name,
        "version": package.version,
        "purl": package.purl,
        "hashes": [{"alg": "SHA-256", "content": content} for content in package.hashes],
    }
    license_of = _license(package)
    if license_of:
        component["licenses"] = [license_of]
    return component


def _license(package: Locked) -> dict[str, Any] | None:
    """Return the license from the installed package, or None if the locked version is not installed."""
    try:
        about = metadata.metadata(package.name)
    except metadata.PackageNotFoundError:
        return None
    if about["Version"] != package.version:
        return None
    expression = about.get("License-Expression")
    if expression:
        return {"expression": expression}
    name = (about.get("License") or "").partition("\n")[0][:100]
    return {"license": {"name": name}} if name else None


def _required(name: str) -> Iterator[str]:
    """Yield an installed package's requirements, including optional ones. Yield nothing if it is not installed."""
    try:
        requirements = metadata.requires(name) or ()
    except metadata.PackageNotFoundError:
        return
    for requirement in requirements:
        found = re.match(r"[A-Za-z0-9._-]+", requirement)
        if found:
            yield re.sub(r"[-_.]+", "-", found.group()).lower()


def write(lock: Path, folder: Path) -> Path:
    """Write the document to a directory and return its path."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"wampha-{__version__}.cdx.json"
    path.write_text(json.dumps(document(lock), indent=1) + "\n")
    return path
