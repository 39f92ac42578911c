"""Files of a folder over HTTP (RFC 9110): conditions, ranges, lists of names."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from email.utils import formatdate
from html import escape
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import quote

from twisted.internet.interfaces import IPushProducer
from twisted.web import http
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET
from zope.interface import implementer

from wampha.logger import Logger
from wampha.web.context import Descriptors, WebContext
from wampha.web.documents import CROSS_ORIGIN
from wampha.web.files import GZIPPED, INDEX, Files, Found, Opened, PublicFiles, content_type

_CHUNK_BYTES: Final = 64 * 1024  # of a file in one write: as much as Twisted takes before it says that it is enough
_RANGE: Final = re.compile(rb"bytes=[ \t]*([0-9]{0,18})-([0-9]{0,18})[ \t]*")
# `gzip` in Accept-Encoding, unless it has a weight of 0.
_GZIP: Final = re.compile(rb"(?:^|,)[ \t]*gzip[ \t]*(?!;[ \t]*q=0(?:\.0*)?[ \t]*(?:,|$))(?:[;,]|$)", re.IGNORECASE)
_LIST: Final = """\
<!DOCTYPE html>
<html lang="en">
<head><meta charset="utf-8"><title>{title}</title></head>
<body><h1>{title}</h1><ul>
{entries}
</ul></body>
</html>
"""


class Extent(NamedTuple):
    """A part of a file, in bytes."""

    start: int
    length: int


def extent_of(header: bytes | None, size: int) -> Extent | None:
    """The one range that a request asks for; None if the whole file is to be sent. A length of 0: it has no such part.

    Several ranges are answered by the whole file, as section 14.2 allows: some ask for thousands.
    """
    asked = _RANGE.fullmatch(header or b"")
    if asked is None or asked.groups() == (b"", b""):
        return None
    first, last = asked.groups()
    if not first:
        length = min(int(last), size)
        return Extent(size - length, length)
    start, end = int(first), min(int(last) if last else size - 1, size - 1)
    if last and int(last) < start:
        return None
    return Extent(start, max(0, end - start + 1))


@implementer(IPushProducer)
class FileSender:
    """Sends a part of a file as fast as the client reads it."""

    _log = Logger(namespace="wampha.web")

    def __init__(self, request: Any, opened: Opened, extent: Extent, descriptors: Descriptors) -> None:
        self._request: Final = request
        self._file: Final = opened.file
        self._name: Final = opened.name
        self._descriptors: Final = descriptors
        self._start = extent.start
        self._left = extent.length
        self._paused = False

    def start(self) -> None:
        """Begin."""
        self._request.registerProducer(self, True)
        self.resumeProducing()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        """The client has enough to read."""
        self._paused = True

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Go on until it has."""
        self._paused = False
        while not self._paused and not self._file.closed:
            data = self._read()
            self._left -= len(data)
            if data:
                self._request.write(data)
            if not data or not self._left:
                self._end()

    def _read(self) -> bytes:
        """The next part; nothing if there is none, or none that can be read."""
        try:
            if self._start:
                self._file.seek(self._start)
                self._start = 0
            return self._file.read(min(_CHUNK_BYTES, self._left))
        except OSError as error:  # of a disk that fails, or a server whose folder it is
            self._log.warn("{file} cannot be read: {why}", file=self._name, why=error.strerror)
            return b""

    def _end(self) -> None:
        self.stopProducing()
        self._request.unregisterProducer()
        if self._left:  # the file has become shorter, say: what was announced cannot be kept
            self._request.channel.cut()
        else:
            self._request.finish()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Nobody reads any more."""
        if not self._file.closed:
            self._file.close()
            self._descriptors.give_back()


class Pages(Resource):
    """All below one path, wherever its files are."""

    isLeaf = True  # noqa: N815 - Twisted's name
    needs_no_client_address = True

    def __init__(self, context: WebContext, index: str = INDEX) -> None:
        """`index` is what a folder is answered by."""
        super().__init__()
        settings = context.settings
        self._descriptors: Final = context.descriptors
        self._counters: Final = context.counters
        self._index: Final = index.strip("/").split("/")
        self._listing: Final[bool] = settings.listing
        self._fallback: Final = settings.fallback.strip("/").split("/") if settings.fallback else None
        self._types: Final = {ending.lower(): kind for ending, kind in settings.content_types.items()}
        self._caching: Final = b"public, max-age=%d" % settings.cache_s if settings.cache_s else b"no-cache"
        self._cross_origin: Final[bool] = settings.cross_origin

    def answer(self, request: Any, files: Files) -> object:
        """Send the file that the path names, or of a folder its index."""
        names = _names(request.postpath)
        found = files.find(names)
        if found is not None and found.is_folder:
            if request.path[-1:] != b"/":
                # Relative: a proxy in between may show the folder at another path.
                return request.redirect_to(HTTPStatus.MOVED_PERMANENTLY, b"./%b/" % request.path.rpartition(b"/")[2])
            found = files.find((*names, *self._index))
            if found is None and self._listing:
                return self._list(request, files, names)
        elif request.postpath[-1:] == [b""]:  # a file has nothing below
            found = None
        if found is None and self._fallback:
            found = files.find(self._fallback)
        if found is None or found.is_folder:
            return request.send_text(HTTPStatus.NOT_FOUND, "There is no such file.")
        return self._open(request, files, found)

    def _list(self, request: Any, files: Files, names: Sequence[str]) -> object:
        title = escape("/".join(("", *names, "")))
        entries = "\n".join(
            f'<li><a href="./{escape(quote(os.fsencode(name)))}">{escape(name)}</a></li>' for name in files.names(names)
        )
        request.setHeader(b"Content-Type", b"text/html; charset=utf-8")
        request.setHeader(b"Content-Security-Policy", b"default-src 'none'")
        request.send(_LIST.format(title=title, entries=entries).encode("utf-8", "replace"))
        return NOT_DONE_YET

    def _open(self, request: Any, files: Files, found: Found) -> object:
        if not self._descriptors.take():
            self._counters.add("web_requests_refused")
            return request.send_text(HTTPStatus.SERVICE_UNAVAILABLE, "Too many files are open at the moment; try again.")
        try:
            opened = files.open(found, gzip=_takes_gzip(request))
        except OSError:
            self._descriptors.give_back()
            return request.send_text(HTTPStatus.NOT_FOUND, "There is no such file.")
        extent = self._announce(request, opened)
        if extent is None or not extent.length or request.method == b"HEAD":
            opened.file.close()
            self._descriptors.give_back()
            request.write(b"")
            request.finish()
        else:
            FileSender(request, opened, extent, self._descriptors).start()
        return NOT_DONE_YET

    def _announce(self, request: Any, opened: Opened) -> Extent | None:
        """Write the head of the answer; returns what of the file follows, None if the client has it already."""
        tag = b'"%b"' % opened.tag.encode()
        changed = formatdate(opened.changed, usegmt=True).encode()
        request.setHeader(b"Cache-Control", self._caching)
        request.setHeader(b"ETag", tag)
        request.setHeader(b"Last-Modified", changed)
        if opened.is_gzipped is not None:
            request.setHeader(b"Vary", b"Accept-Encoding")
        if self._cross_origin:
            request.setHeader(*CROSS_ORIGIN)
        if _is_known(request, tag, opened.changed):
            request.setResponseCode(http.NOT_MODIFIED)
            return None
        request.setHeader(b"Accept-Ranges", b"bytes")
        request.setHeader(b"Content-Type", self._type_of(os.path.basename(opened.name).lower()))
        if opened.is_gzipped or opened.name.lower().endswith(GZIPPED):
            request.setHeader(b"Content-Encoding", b"gzip")
        extent = extent_of(request.getHeader(b"range"), opened.size) if opened.has_parts else None
        if extent is None or request.getHeader(b"if-range") not in (None, tag, changed):
            extent = Extent(0, opened.size)
        elif extent.length:
            request.setResponseCode(http.PARTIAL_CONTENT)
            last = extent.start + extent.length - 1
            request.setHeader(b"Content-Range", b"bytes %d-%d/%d" % (extent.start, last, opened.size))
        else:
            request.setResponseCode(http.REQUESTED_RANGE_NOT_SATISFIABLE)
            request.setHeader(b"Content-Range", b"bytes */%d" % opened.size)
        request.setHeader(b"Content-Length", b"%d" % extent.length)
        return extent

    def _type_of(self, name: str) -> str:
        """By the longest ending that the configuration has, as `.min.js`; else by what is known."""
        endings = (name[at:] for at, character in enumerate(name) if character == ".") if self._types else ()
        return next((self._types[ending] for ending in endings if ending in self._types), None) or content_type(name)


class Folder(Pages):
    """A folder of this machine."""

    def __init__(self, context: WebContext) -> None:
        super().__init__(context)
        self._directory: Final[str] = context.settings.directory
        self._shared: Final = context.shared

    def render_GET(self, request: Any) -> object:  # noqa: N802 - Twisted's name
        """A file of it."""
        return self.answer(request, PublicFiles(self._directory, self._shared.private_files()))

    render_HEAD = render_GET  # noqa: N815 - Twisted's name


def _takes_gzip(request: Any) -> bool:
    """Whether the client unpacks a file; who asks for a part of it means the file itself."""
    return request.getHeader(b"range") is None and bool(_GZIP.search(request.getHeader(b"accept-encoding") or b""))


def _names(steps: Sequence[bytes]) -> tuple[str, ...]:
    """The steps of a path as names of files, in any encoding, without the empty one behind a slash at the end."""
    names = tuple(map(os.fsdecode, steps))
    return names[:-1] if names and not names[-1] else names


def _is_known(request: Any, tag: bytes, changed: int) -> bool:
    """Whether the client has the file as it is (sections 13.1.2 and 13.1.3)."""
    tags = request.getHeader(b"if-none-match")
    if tags is not None:
        return tags.strip() == b"*" or tag in (each.strip().removeprefix(b"W/") for each in tags.split(b","))
    since = request.getHeader(b"if-modified-since")
    try:
        return since is not None and http.stringToDatetime(since) >= changed
    except (ValueError, IndexError):  # the latter for an empty one
        return False


def folder(context: WebContext) -> Folder:
    """For type `static`."""
    return Folder(context)
