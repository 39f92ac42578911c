"""Serve files over HTTP (RFC 9110), with conditional requests, ranges and directory listings."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from email.utils import formatdate
from html import escape
from http import HTTPStatus
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import attrs
from twisted.internet.interfaces import IPushProducer
from twisted.web import http
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET
from zope.interface import implementer

from wampha.logger import Logger
from wampha.transport.connection_limits import DescriptorReserve
from wampha.web.context import WebContext
from wampha.web.documents import CROSS_ORIGIN
from wampha.web.files import GZIP_SUFFIXES, INDEX, Entry, FileSource, OpenFile, PublicFiles, content_type

_CHUNK_BYTES: Final = 64 * 1024  # per write; the size of Twisted's write buffer
_RANGE: Final = re.compile(rb"bytes=[ \t]*([0-9]{0,18})-([0-9]{0,18})[ \t]*")
# Matches `gzip` in Accept-Encoding, unless it has q=0.
_GZIP: Final = re.compile(rb"(?:^|,)[ \t]*gzip[ \t]*(?!;[ \t]*q=0(?:\.0*)?[ \t]*(?:,|$))(?:[;,]|$)", re.IGNORECASE)
_LISTING_PAGE: Final = """\
<!DOCTYPE html>
<html lang="en">
<head><meta charset="utf-8"><title>{title}</title></head>
<body><h1>{title}</h1><ul>
{entries}
</ul></body>
</html>
"""


class ByteRange(NamedTuple):
    start: int
    length: int


def parse_range(header: bytes | None, size: int) -> ByteRange | None:
    """Parse a Range header. Return None to send the whole file, or a length of 0 if the range is unsatisfiable.

    A request for several ranges gets the whole file, since a client could ask for thousands (RFC 9110, section 14.2).
    """
    match = _RANGE.fullmatch(header or b"")
    if match is None or match.groups() == (b"", b""):
        return None
    first, last = match.groups()
    if not first:
        length = min(int(last), size)
        return ByteRange(size - length, length)
    start, end = int(first), min(int(last) if last else size - 1, size - 1)
    if last and int(last) < start:
        return None
    return ByteRange(start, max(0, end - start + 1))


@implementer(IPushProducer)
@attrs.define(eq=False, repr=False)
class FileSender:
    """Sends a byte range of a file, as fast as the client reads it."""

    _log = Logger(namespace="wampha.web")

    _request: Any
    _opened: OpenFile
    _start: int
    _remaining: int  # bytes
    _descriptors: DescriptorReserve
    _paused: bool = False

    def start(self) -> None:
        self._request.registerProducer(self, True)
        self.resumeProducing()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = True

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = False
        while not self._paused and not self._opened.file.closed:
            data = self._read()
            self._remaining -= len(data)
            if data:
                self._request.write(data)
            if not data or not self._remaining:
                self._end()

    def _read(self) -> bytes:
        """Return the next chunk, or b"" at the end of the file or after a read error."""
        try:
            if self._start:
                self._opened.file.seek(self._start)
                self._start = 0
            return self._opened.file.read(min(_CHUNK_BYTES, self._remaining)) or b""
        except OSError as error:  # for example from a failing disk or a network file system
            self._log.warn("cannot read {file}: {why}", file=self._opened.name, why=error.strerror)
            return b""

    def _end(self) -> None:
        self.stopProducing()
        self._request.unregisterProducer()
        if self._remaining:  # the file shrank or failed, so the response is shorter than its Content-Length
            self._request.channel.force_close()
        else:
            self._request.finish()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Close the file and release its descriptor."""
        if not self._opened.file.closed:
            self._opened.file.close()
            self._descriptors.give_back()


class FileResource(Resource):
    """The base class of the path types `static` and `archive`."""

    isLeaf = True  # noqa: N815 - Twisted's name
    needs_no_client_address = True

    def __init__(self, context: WebContext, index: str = INDEX) -> None:
        """`index` is the file that is served for a directory."""
        super().__init__()
        settings = context.settings
        self._descriptors: Final = context.descriptors
        self._counters: Final = context.counters
        self._index: Final = index.strip("/").split("/")
        self._listing: Final[bool] = settings.listing
        self._fallback: Final = settings.fallback.strip("/").split("/") if settings.fallback else None
        self._types: Final = {suffix.lower(): media_type for suffix, media_type in settings.content_types.items()}
        self._cache_control: Final = b"public, max-age=%d" % settings.cache_s if settings.cache_s else b"no-cache"
        self._cross_origin: Final[bool] = settings.cross_origin

    def serve(self, request: Any, files: FileSource) -> object:
        """Respond with the requested file, a directory's index or listing, the fallback file, or 404."""
        names = _file_names(request.postpath)
        entry = files.find(names)
        if entry is not None and entry.is_directory:
            if request.path[-1:] != b"/":
                # The redirect is relative, because a proxy may expose the directory under another path.
                return request.redirect_to(HTTPStatus.MOVED_PERMANENTLY, b"./%b/" % request.path.rpartition(b"/")[2])
            entry = files.find((*names, *self._index))
            if entry is None and self._listing:
                return self._send_listing(request, files, names)
        elif request.postpath[-1:] == [b""]:  # a file name with a trailing slash
            entry = None
        if entry is None and self._fallback:
            entry = files.find(self._fallback)
        if entry is None or entry.is_directory:
            return request.send_text(HTTPStatus.NOT_FOUND, "File not found.")
        return self.send_file(request, files, entry)

    def _send_listing(self, request: Any, files: FileSource, names: Sequence[str]) -> object:
        title = escape("/".join(("", *names, "")))
        entries = "\n".join(
            f'<li><a href="./{escape(quote(os.fsencode(name)))}">{escape(name)}</a></li>'
            for name in files.list_directory(names)
        )
        request.setHeader(b"Content-Type", b"text/html; charset=utf-8")
        request.setHeader(b"Content-Security-Policy", b"default-src 'none'")
        request.send(_LISTING_PAGE.format(title=title, entries=entries).encode("utf-8", "replace"))
        return NOT_DONE_YET

    def send_file(self, request: Any, files: FileSource, entry: Entry) -> object:
        if not self._descriptors.take():
            self._counters.add("web_requests_refused")
            return request.send_text(
                HTTPStatus.SERVICE_UNAVAILABLE, "The server has too many open files. Try again later."
            )
        try:
            opened = files.open(entry, gzip=_accepts_gzip(request))
        except OSError:
            self._descriptors.give_back()
            return request.send_text(HTTPStatus.NOT_FOUND, "File not found.")
        byte_range = self._set_headers(request, opened)
        if byte_range is None or not byte_range.length or request.method == b"HEAD":
            opened.file.close()
            self._descriptors.give_back()
            request.write(b"")
            request.finish()
        else:
            FileSender(request, opened, byte_range.start, byte_range.length, self._descriptors).start()
        return NOT_DONE_YET

    def _set_headers(self, request: Any, opened: OpenFile) -> ByteRange | None:
        """Set the status and headers. Return the range to send, or None if the client's cached copy is current."""
        etag = b'"%b"' % opened.etag.encode()
        modified = formatdate(opened.modified_at, usegmt=True).encode()
        request.setHeader(b"Cache-Control", self._cache_control)
        request.setHeader(b"ETag", etag)
        request.setHeader(b"Last-Modified", modified)
        if opened.is_gzipped is not None:
            request.setHeader(b"Vary", b"Accept-Encoding")
        if self._cross_origin:
            request.setHeader(*CROSS_ORIGIN)
        if _is_cached(request, etag, opened.modified_at):
            request.setResponseCode(http.NOT_MODIFIED)
            return None
        request.setHeader(b"Accept-Ranges", b"bytes")
        request.setHeader(b"Content-Type", self._content_type(os.path.basename(opened.name).lower()))
        if opened.is_gzipped or opened.name.lower().endswith(GZIP_SUFFIXES):
            request.setHeader(b"Content-Encoding", b"gzip")
        byte_range = parse_range(request.getHeader(b"range"), opened.size) if opened.supports_ranges else None
        if byte_range is None or request.getHeader(b"if-range") not in (None, etag, modified):
            byte_range = ByteRange(0, opened.size)
        elif byte_range.length:
            request.setResponseCode(http.PARTIAL_CONTENT)
            last = byte_range.start + byte_range.length - 1
            request.setHeader(b"Content-Range", b"bytes %d-%d/%d" % (byte_range.start, last, opened.size))
        else:
            request.setResponseCode(http.REQUESTED_RANGE_NOT_SATISFIABLE)
            request.setHeader(b"Content-Range", b"bytes */%d" % opened.size)
        request.setHeader(b"Content-Length", b"%d" % byte_range.length)
        return byte_range

    def _content_type(self, name: str) -> str:
        """Return the type configured for the longest matching suffix, such as `.min.js`, or else the default type."""
        suffixes = (name[at:] for at, character in enumerate(name) if character == ".") if self._types else ()
        return next((self._types[suffix] for suffix in suffixes if suffix in self._types), None) or content_type(name)


class Directory(FileResource):
    """Path type `static`: serves a local directory."""

    def __init__(self, context: WebContext) -> None:
        super().__init__(context)
        self._directory: Final[str] = context.settings.directory
        self._shared: Final = context.shared

    def render_GET(self, request: Any) -> object:  # noqa: N802 - Twisted's name
        return self.serve(request, PublicFiles(self._directory, self._shared.private_files()))

    render_HEAD = render_GET  # noqa: N815 - Twisted's name


def _accepts_gzip(request: Any) -> bool:
    """Return True if the client accepts gzip and asks for no range. Ranges refer to the uncompressed file."""
    return request.getHeader(b"range") is None and bool(_GZIP.search(request.getHeader(b"accept-encoding") or b""))


def _file_names(segments: Sequence[bytes]) -> tuple[str, ...]:
    """Decode path segments as file names. Drop the empty segment after a trailing slash."""
    names = tuple(map(os.fsdecode, segments))
    return names[:-1] if names and not names[-1] else names


def _is_cached(request: Any, etag: bytes, modified: int) -> bool:
    """Return True if the client's cached copy is current (RFC 9110, sections 13.1.2 and 13.1.3)."""
    etags = request.getHeader(b"if-none-match")
    if etags is not None:
        return etags.strip() == b"*" or etag in (each.strip().removeprefix(b"W/") for each in etags.split(b","))
    since = request.getHeader(b"if-modified-since")
    try:
        return since is not None and http.stringToDatetime(since) >= modified
    except (ValueError, IndexError):  # an empty header raises IndexError
        return False
