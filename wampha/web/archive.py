"""Files of a ZIP archive over HTTP, and a new archive in the place of an old one."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final, NamedTuple

from twisted.web.server import NOT_DONE_YET

from wampha.config.paths import ArchivePath
from wampha.filewatch import marks_of
from wampha.limits import MIB
from wampha.logger import Logger
from wampha.names.urls import shown_url
from wampha.routing.ports import Workers
from wampha.web.context import WebContext
from wampha.web.files import GZIPPED, PRIVATE_KEYS, Found, Opened, is_public, listed
from wampha.web.static import Pages
from wampha.zip_archive import ArchiveError, Unpacked, ZipArchive

# To find a part of a compressed file, all before it is inflated: some 10 ms here, for which other clients wait.
_SKIPPED_MAX: Final = 2 * MIB
# Of larger ones those are unpacked of which players want parts: so much of an archive, since others need the disk, too.
_UNPACKED_MAX: Final = 1024 * MIB
_AGAIN_S: Final = 60.0  # after which an archive that could not be read or fetched is tried again, though none has come

_Mark = tuple[int, ...] | None  # what changes with a file; None if there is none


class ArchivedFiles:
    """What may be seen of an archive: what might be if it was unpacked."""

    def __init__(self, archive: ZipArchive, changed: int) -> None:
        """`changed`: when it came, in seconds since 1970."""
        self.archive: Final = archive
        self._changed: Final = changed
        self._unpacked: Final[dict[str, Unpacked | None]] = {}  # path -> on disk; None: it cannot be there, or not yet
        self._unpacked_bytes = 0
        self._waiting: Final[dict[str, list[Callable[[], None]]]] = {}  # path -> who wants a part, while it is unpacked

    def find(self, names: Sequence[str]) -> Found | None:
        """The file or folder; None if there is none for clients."""
        path = "/".join(names)
        if not all(map(is_public, names)) or path.lower().endswith(PRIVATE_KEYS):
            return None
        if path in self.archive.files:
            return Found(path, is_folder=False)
        return Found(path, is_folder=True) if path in self.archive.folders else None

    def names(self, names: Sequence[str]) -> Iterator[str]:
        """What may be seen in a folder."""
        return listed(self, names, self.archive.folders["/".join(names)])

    def open(self, found: Found, *, gzip: bool) -> Opened:
        """A file that was found; raises OSError. What is compressed in the archive stays so for clients that take it.

        Its tag follows from its content: the same on all nodes, and behind a new archive where the file is the same.
        """
        path = found.place
        member = self.archive.files[path]
        can_be_gzipped = member.is_deflated and not path.lower().endswith(GZIPPED)
        is_gzipped = gzip and can_be_gzipped
        unpacked = None if is_gzipped else self._unpacked.get(path)
        file, size = self.archive.open(path, gzip=is_gzipped) if unpacked is None else unpacked.open()
        return Opened(
            name=path,
            file=file,
            size=size,
            tag=f"{member.checksum:x}-{member.bytes:x}{'-gzip' if is_gzipped else ''}",
            changed=self._changed,
            has_parts=not member.is_deflated or member.bytes <= _SKIPPED_MAX or unpacked is not None,
            is_gzipped=is_gzipped if can_be_gzipped else None,
        )

    def prepare_parts(self, found: Found, workers: Workers, then: Callable[[], None]) -> None:
        """Call `then`, now or later, when parts of this file are at hand, or cannot be."""
        path, member = found.place, self.archive.files[found.place]
        if path in self._waiting:
            self._waiting[path].append(then)
            return
        fits = self._unpacked_bytes + member.bytes <= _UNPACKED_MAX
        if not member.is_deflated or member.bytes <= _SKIPPED_MAX or path in self._unpacked or not fits:
            then()
            return

        def take(unpacked: Unpacked | None) -> None:
            self._unpacked[path] = unpacked
            if unpacked is None:
                self._unpacked_bytes -= member.bytes
            for each in self._waiting.pop(path):
                each()

        self._waiting[path] = [then]
        self._unpacked_bytes += member.bytes
        if not workers.run(partial(_unpack, self.archive, path), take):
            take(None)
            del self._unpacked[path]  # another time


def _unpack(archive: ZipArchive, path: str) -> Unpacked | None:
    """In another thread."""
    try:
        return Unpacked(archive, path)
    except OSError:  # no room, or nowhere to write: it is sent whole
        return None


class _Read(NamedTuple):
    """What a look at the archive has found."""

    mark: _Mark
    files: ArchivedFiles | None
    failure: str = ""  # a sentence that begins with the archive's name


class PresentArchive:
    """The archive as it is now: fetched if it is missing, read in another thread, and again when it has changed."""

    _log = Logger(namespace="wampha.web")

    def __init__(self, context: WebContext) -> None:
        self._settings: Final[ArchivePath] = context.settings
        self._place: Final = Path(context.settings.archive)
        self.workers: Final = context.shared.new_thread_pool()
        self._reactor: Final = context.reactor
        self._known = _Read(None, None)
        self._again_at = 0.0  # when it is read again although nothing has changed, if there are no files
        self._waiting: list[Callable[[ArchivedFiles | None], None]] | None = None  # while it is being read
        self._reactor.callLater(0, self._read)

    def ask(self, then: Callable[[ArchivedFiles | None], None]) -> None:
        """Call `then` with its files, now or when they have been read; with None if it cannot be."""
        if self._waiting is None and self._is_outdated():
            self._read()
        if self._waiting is None:
            then(self._known.files)
        else:
            self._waiting.append(then)

    def _is_outdated(self) -> bool:
        files = self._known.files
        if self._reactor.seconds() >= self._again_at if files is None else files.archive.is_overwritten:
            return True
        return marks_of((self._place,))[self._place] != self._known.mark

    def _read(self) -> None:
        if self._waiting is None:
            self._waiting = []
            origin = self._settings.origin
            if origin is not None and not os.path.exists(self._place):
                self._log.info(
                    "{file} is not there, and is fetched from {url}", file=str(self._place), url=shown_url(origin)
                )
            if not self.workers.run(partial(_read, self._settings, self._place), self._take):
                self._take(self._known)

    def _take(self, read: _Read) -> None:
        """Go on with what is there now."""
        before, self._known = self._known, read
        if read.failure and read.failure != before.failure:
            self._log.warn("{failure}; until that is mended, requests are answered by 503", failure=read.failure)
        elif read.files is not None and before.files is not read.files:
            self._log.info("{file} is served at {path}", file=str(self._place), path=self._settings.path)
        self._again_at = self._reactor.seconds() + _AGAIN_S
        waiting, self._waiting = self._waiting or [], None
        for then in waiting:
            self._reactor.callLater(0, lambda then=then: then(self._known.files))


def _read(settings: ArchivePath, place: Path) -> _Read:
    """In another thread: fetch the archive if it is missing, and read its list."""
    mark = marks_of((place,))[place]
    try:
        if mark is None and settings.origin is not None:
            from wampha.web.download import fetch  # noqa: PLC0415 - few archives are fetched, and once

            fetch(settings.origin, place, settings.sha256)
            mark = marks_of((place,))[place]
        archive = ZipArchive(str(place), settings.folder, settings.sha256)
    except ArchiveError as error:
        return _Read(mark, None, f"{place} {error}")
    return _Read(mark, ArchivedFiles(archive, mark[2] // 10**9 if mark else 0))


class Archive(Pages):
    """All below one path."""

    def __init__(self, context: WebContext) -> None:
        super().__init__(context, context.settings.index)
        self._present: Final = PresentArchive(context)

    def render_GET(self, request: Any) -> object:  # noqa: N802 - Twisted's name
        """A file of the archive."""
        self._present.ask(partial(self._answer, request))
        return NOT_DONE_YET

    render_HEAD = render_GET  # noqa: N815 - Twisted's name

    def _answer(self, request: Any, files: ArchivedFiles | None) -> None:
        if request.channel is None:  # the client has gone meanwhile
            return
        if files is None:
            request.send_text(HTTPStatus.SERVICE_UNAVAILABLE, "The files of this path cannot be read at the moment.")
        else:
            self.answer(request, files)

    def _open(self, request: Any, files: Any, found: Found) -> object:
        def go_on() -> None:
            if request.channel is not None:
                Pages._open(self, request, files, found)

        if request.getHeader(b"range") is None:
            go_on()
        else:
            files.prepare_parts(found, self._present.workers, go_on)
        return NOT_DONE_YET
