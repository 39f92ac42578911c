"""Which file of a folder a request may see, and what is in it."""

from __future__ import annotations

import mimetypes
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple, Protocol

from wampha.config.private_files import PrivateFiles, PrivateFilter
from wampha.zip_archive import Readable

INDEX: Final = "index.html"
WELL_KNOWN: Final = ".well-known"  # RFC 8615
PRIVATE_KEYS: Final = (".key", ".pem", ".priv", ".p12", ".pfx")
_LISTED_MAX: Final = 1000  # names of a list; to look at more would hold up clients
_TEXTS: Final = ("application/javascript", "application/json", "application/xml", "image/svg+xml")
# The same on each machine: what its own tables say differs.
_KNOWN: Final = mimetypes.MimeTypes()
_MORE: Final = {
    ".jgz": "text/javascript",
    ".js": "text/javascript",
    ".map": "application/json",
    ".md": "text/markdown",
    ".mjs": "text/javascript",
    ".otf": "font/otf",
    ".ttf": "font/ttf",
    ".wasm": "application/wasm",
    ".webmanifest": "application/manifest+json",
    ".webp": "image/webp",
    ".woff": "font/woff",
    ".woff2": "font/woff2",
}


GZIPPED: Final = (".jgz", ".svgz")  # what browsers are told to unpack: scripts and images that are stored compressed


def content_type(name: str) -> str:
    """What a file of this name has in it."""
    _, ending = os.path.splitext(name.lower())
    kind = _MORE.get(ending) or _KNOWN.guess_type(f"file{ending}")[0]
    if kind is None:
        return "application/octet-stream"
    return f"{kind}; charset=utf-8" if kind.startswith("text/") or kind in _TEXTS else kind


class Found(NamedTuple):
    """What a path leads to."""

    place: str  # behind all links
    is_folder: bool


class Opened(NamedTuple):
    """A file that is to be sent."""

    name: str  # with all that is before it
    file: Readable
    size: int
    tag: str  # another one whenever its content is another one
    changed: int  # seconds since 1970
    has_parts: bool = True  # whether a part in its middle is quickly found
    is_gzipped: bool | None = None  # whether it is packed for the way; None if it is never


class Files(Protocol):
    """What may be seen below a path."""

    def find(self, names: Sequence[str]) -> Found | None:
        """The file or folder; None if there is none for clients."""

    def names(self, names: Sequence[str]) -> Iterator[str]:
        """What may be seen in a folder, folders with a slash behind them; not more than fits a page."""

    def open(self, found: Found, *, gzip: bool) -> Opened:
        """A file that was found, compressed if the client takes that; raises OSError."""


class PublicFiles:
    """The public files of a directory, for one request.

    A name is followed through all links. Its target must be a regular file or a directory below this directory. It must
    not be hidden, a private key, or one of the node's own files.
    """

    def __init__(self, directory: str, private_files: PrivateFiles) -> None:
        self._root: Final = os.path.realpath(directory)
        self._private: Final = PrivateFilter(private_files, self._root)

    def find(self, names: Sequence[str]) -> Found | None:
        """The file or folder; None if there is none for clients."""
        if not all(map(is_public, names)):
            return None
        root = self._root
        named = os.path.join(root, *names)
        try:
            os.stat(named)  # one question, where the next line has one for each step
            place = os.path.realpath(named)
            status = os.stat(place)
        except OSError:
            return None
        is_folder = stat.S_ISDIR(status.st_mode)
        is_plain = stat.S_ISREG(status.st_mode) and not place.lower().endswith(PRIVATE_KEYS)
        if os.path.commonpath((root, place)) != root or not (is_folder or is_plain):
            return None
        below = () if place == root else os.path.relpath(place, root).split(os.sep)
        return None if any(map(is_hidden, below)) or self._private.hides(place, status) else Found(place, is_folder)

    def names(self, names: Sequence[str]) -> Iterator[str]:
        """What may be seen in a folder, folders with a slash behind them; not more than fits a page."""
        folder = self.find(names)
        if folder is None:
            return
        with os.scandir(folder.place) as entries:
            yield from listed(self, names, (entry.name for entry in entries))

    def open(self, found: Found, *, gzip: bool) -> Opened:
        """A file that was found, as it is; raises OSError."""
        file = open(found.place, "rb")  # noqa: SIM115 - it is closed when it was sent
        status = os.fstat(file.fileno())
        tag = f"{status.st_mtime_ns:x}-{status.st_size:x}"
        return Opened(found.place, file, status.st_size, tag, int(status.st_mtime))


def listed(files: Files, folder: Sequence[str], there: Iterable[str]) -> Iterator[str]:
    """Those names of a folder that may be seen."""
    for name in sorted(islice(there, _LISTED_MAX)):
        found = files.find((*folder, name))
        if found is not None:
            yield f"{name}/" if found.is_folder else name


def is_public(name: str) -> bool:
    """Whether a step of a path may lead to something."""
    return not (is_hidden(name) or name in ("", "..") or "/" in name or "\0" in name)


def is_hidden(name: str) -> bool:
    """Whether a name stands for what is not meant to be shown."""
    return name.startswith(".") and name != WELL_KNOWN
