"""Serve files over HTTP (RFC 9110), with conditional requests, ranges and directory listings."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from email.utils import formatdate
from functools import lru_cache, partial
from html import escape
from http import HTTPStatus
from io import BufferedReader, BytesIO
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import attrs
from twisted.internet.interfaces import IPushProducer
from twisted.web import http
from twisted.web.server import NOT_DONE_YET
from zope.interface import implementer

from wampha.config.paths import FilesPath, StaticPath
from wampha.config.private_files import PrivateFiles
from wampha.extensions.web.context import WebContext
from wampha.extensions.web.cross_origin import ReadOnlyResource
from wampha.extensions.web.files.disk_queue import DiskQueue
from wampha.extensions.web.files.node_data import is_stored_data
from wampha.extensions.web.files.public import (
    GZIP_SUFFIXES,
    GZIPPED_ASSETS,
    INDEX,
    UNKNOWN_TYPE,
    Entry,
    FileReplaced,
    FileSource,
    OpenFile,
    PublicFiles,
    Verdicts,
    content_type,
    is_html,
    read_head,
)
from wampha.system.logger import Logger

_OPEN_ATTEMPTS: Final = 5  # for a file that is replaced between its check and its opening
_CHUNK_BYTES: Final = 64 * 1024  # per write; the size of Twisted's write buffer
_NO_WAIT: Final = getattr(os, "RWF_NOWAIT", None)  # on Linux, reads only data that is in memory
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
        return ByteRange(size - length, length) if size or not int(last) else None  # 206 cannot be empty
    start = int(first)
    end = min(int(last) if last else size - 1, size - 1)
    if last and int(last) < start:
        return None
    return ByteRange(start, max(0, end - start + 1))


class Found(NamedTuple):
    """The result of looking up a request's path. All fields are empty if the file is missing."""

    opened: OpenFile | None = None
    is_html: bool = False  # the file has no extension, and contains a page
    lacks_slash: bool = False  # the path is a directory, and does not end with a slash
    listing: Sequence[str] | None = None
    is_fallback: bool = False  # the file stands in for a missing one


class Chosen(NamedTuple):
    """The file that answers a request, before it is opened."""

    entry: Entry
    is_fallback: bool


@implementer(IPushProducer)
@attrs.define(eq=False, repr=False)
class FileSender:
    """Sends a byte range of a file, as fast as the client reads it. A thread reads data that is not in memory."""

    _log = Logger(namespace="wampha.web")

    _request: Any
    _opened: OpenFile
    _position: int
    _remaining: int  # bytes
    _disk: DiskQueue
    _paused: bool = False
    _reading: bool = False  # a thread uses the file, so it must stay open
    _stopped: bool = False

    def start(self) -> None:
        self._request.notifyFinish().addErrback(lambda _: self.stopProducing())
        self._request.registerProducer(self, True)
        if not self._paused:
            self.resumeProducing()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = True

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = False
        while not (self._paused or self._reading or self._stopped):
            if data := self._read_memory():
                self._send(data)
            else:
                self._reading = True
                self._disk.run(self._request, self._read_disk, self._on_read)

    def _read_memory(self) -> bytes:
        """Return the next chunk if the operating system has cached it, or else b""."""
        if _NO_WAIT is None or not isinstance(self._opened.file, BufferedReader):
            return b""
        buffer = bytearray(min(_CHUNK_BYTES, self._remaining))
        try:
            size = os.preadv(self._opened.file.fileno(), [buffer], self._position, _NO_WAIT)
        except OSError:
            return b""
        return bytes(memoryview(buffer)[:size])

    def _read_disk(self) -> bytes | OSError:
        """Return the next chunk, or b"" at the end of the file. Runs in a worker thread."""
        try:
            if self._position and not self._opened.is_gzipped:
                self._opened.file.seek(self._position)
            return self._opened.file.read(min(_CHUNK_BYTES, self._remaining)) or b""
        except OSError as error:  # for example from a failing disk or a network file system
            return error

    def _on_read(self, result: bytes | OSError | None) -> None:
        self._reading = False
        if isinstance(result, OSError):
            self._log.warn("cannot read {file}: {why}", file=self._opened.name, why=result.strerror)
        if self._stopped or self._request.channel is None:
            self.stopProducing()
            return
        self._send(result if isinstance(result, bytes) else b"")
        if not self._paused:
            self.resumeProducing()

    def _send(self, data: bytes) -> None:
        self._position += len(data)
        self._remaining -= len(data)
        if data:
            self._request.write(data)
        if not data or not self._remaining:
            self._end()

    def _end(self) -> None:
        self.stopProducing()
        self._request.unregisterProducer()
        if self._remaining:  # the file shrank or failed, so the response is shorter than its Content-Length
            self._request.channel.force_close()
        else:
            self._request.finish()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Close the file, now or after the current read."""
        self._stopped = True
        if not self._reading:
            self._opened.file.close()


class FileResource(ReadOnlyResource):
    """The base class of the path types `static` and `archive`."""

    def __init__(self, context: WebContext[FilesPath], index: str = INDEX) -> None:
        """`index` is the file that is served for a directory."""
        settings = context.settings
        super().__init__(settings)
        self._disk: Final = DiskQueue(context)
        self._descriptors: Final = context.shared.descriptors
        self._counters: Final = context.service.counters
        self._index: Final = index.strip("/").split("/")
        self._listing: Final = settings.listing
        self._guess_types: Final = settings.guess_types
        self._gzip_encoding: Final = settings.gzip_encoding
        self._fallback: Final = settings.fallback.strip("/").split("/") if settings.fallback else None
        self._types: Final = {suffix.lower(): media_type for suffix, media_type in settings.content_types.items()}
        self._cache_control: Final = b"public, max-age=%d" % settings.cache_s if settings.cache_s else b"no-cache"

    def render_GET(self, request: Any) -> object:  # noqa: N802 - Twisted's name
        if self._disk.is_hanging:
            self._refuse(request, "The disk for this path does not respond.")
        elif self._descriptors.take():
            request.notifyFinish().addBoth(self._release, request)
            self._start(request)
        else:
            self._refuse(request, "The server has too many open files.")
        return NOT_DONE_YET

    render_HEAD = render_GET  # noqa: N815 - Twisted's name

    def _start(self, request: Any) -> None:
        """Start to answer an admitted request, usually with `_serve`. This must not access the disk."""
        raise NotImplementedError

    def _release(self, _: object, request: Any) -> None:
        self._descriptors.give_back()
        self._disk.cancel(request)

    def _refuse(self, request: Any, reason: str = "The server cannot read files.") -> None:
        self._counters.add("web_requests_refused")
        request.send_text(HTTPStatus.SERVICE_UNAVAILABLE, f"{reason} Try again later.")

    def _serve(self, request: Any, get_files: Callable[[], FileSource]) -> None:
        """Respond with the requested file, a directory's index or listing, the fallback file, or 404."""
        if request.channel is not None:
            gzip = _accepts_gzip(request)
            self._disk.run(request, lambda: self._open(request, get_files(), gzip), partial(self._respond, request))

    def _find(self, request: Any, files: FileSource) -> Chosen | Found:
        """Return the file to send, or a `Found` for a directory listing, a redirect or a missing file."""
        names = _file_names(request.postpath)
        entry = files.find(names)
        if entry is not None and entry.is_directory:
            if request.path[-1:] != b"/":
                return Found(lacks_slash=True)
            entry = files.find((*names, *self._index))
            if entry is None and self._listing:
                return Found(listing=tuple(files.list_directory(names)))
        elif request.postpath[-1:] == [b""]:  # a file name with a trailing slash
            entry = None
        is_missing = entry is None
        if is_missing and self._fallback:
            entry = files.find(self._fallback)
        return Found() if entry is None or entry.is_directory else Chosen(entry, is_fallback=is_missing)

    def _open(self, request: Any, files: FileSource, gzip: bool) -> Found:
        """Find and open the requested file. Runs in a worker thread."""
        for _ in range(_OPEN_ATTEMPTS):
            try:
                chosen = self._find(request, files)
                return chosen if isinstance(chosen, Found) else self._open_chosen(chosen, files, gzip)
            except FileReplaced:
                continue  # its successor needs its own check
            except OSError:
                break
        return Found()

    def _open_chosen(self, chosen: Chosen, files: FileSource, gzip: bool) -> Found:
        """Open a file, unless it has a node's stored data. Raises OSError."""
        entry = chosen.entry
        opened = files.open(entry, gzip=gzip)
        try:
            head = read_head(files, entry, opened)
        except OSError:
            opened.file.close()
            raise
        if is_stored_data(head):
            opened.file.close()
            return Found()
        is_page = self._guess_types and "." not in os.path.basename(entry.path) and is_html(head)
        return Found(opened, is_html=is_page, is_fallback=chosen.is_fallback)

    def _respond(self, request: Any, found: Found | None) -> None:
        if request.channel is None:  # the client has disconnected
            if found is not None and found.opened is not None:
                found.opened.file.close()
        elif found is None:
            self._refuse(request)
        elif found.opened is not None:
            self._send_file(request, found.opened, found)
        elif found.lacks_slash:
            # The redirect is relative, because a proxy may expose the directory under another path.
            name = request.path.rpartition(b"/")[2]
            query = b"".join(request.uri.partition(b"?")[1:])
            request.redirect_to(HTTPStatus.MOVED_PERMANENTLY, b"./%b/%b" % (name, query))
        elif found.listing is not None:
            _send_listing(request, found.listing)
        else:
            request.send_text(HTTPStatus.NOT_FOUND, "File not found.")

    def _send_file(self, request: Any, opened: OpenFile, found: Found) -> None:
        if _has_changed(request, opened):
            opened.file.close()
            request.send_text(HTTPStatus.PRECONDITION_FAILED, "The file has changed. Request it again from the start.")
            return
        request.setHeader(b"Cache-Control", self._cache_control)
        byte_range = self._set_headers(request, opened, found.is_html)
        if found.is_fallback:
            # The missing file may appear at any time, so caches must ask again. They must use the ETag for that,
            # because the file may be older than its substitute.
            request.setHeader(b"Cache-Control", b"no-cache")
            request.responseHeaders.removeHeader(b"Last-Modified")
        if byte_range is None or not byte_range.length or request.method == b"HEAD":
            opened.file.close()
            request.write(b"")
            request.finish()
        elif isinstance(opened.file, BytesIO):
            opened.file.seek(byte_range.start)
            request.write(opened.file.read(byte_range.length))
            request.finish()
        else:
            FileSender(request, opened, byte_range.start, byte_range.length, self._disk).start()

    def _set_headers(self, request: Any, opened: OpenFile, is_page: bool) -> ByteRange | None:
        """Set the status and headers. Return the range to send, or None if the client's cached copy is current."""
        etag = b'"%b"' % opened.etag.encode()
        modified = _http_date(opened.modified_at)
        request.setHeader(b"ETag", etag)
        request.setHeader(b"Last-Modified", modified)
        if opened.is_gzipped is not None:
            vary = request.responseHeaders.getRawHeaders(b"Vary", [])
            request.setHeader(b"Vary", b", ".join([*vary, b"Accept-Encoding"]))
        if _is_cached(request, etag, opened.modified_at):
            request.setResponseCode(http.NOT_MODIFIED)
            return None
        request.setHeader(b"Accept-Ranges", b"bytes")
        self._set_type(request, opened, is_page)
        byte_range = parse_range(range_header(request), opened.size) if opened.supports_ranges else None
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

    def _set_type(self, request: Any, opened: OpenFile, is_page: bool) -> None:
        name = os.path.basename(opened.name).lower()
        is_gzipped = opened.is_gzipped or name.endswith(GZIP_SUFFIXES)
        if self._gzip_encoding and name.endswith(GZIPPED_ASSETS) and not _configured_type(name, self._types):
            name = name.removesuffix(".gz")
            is_gzipped = True
        media_type = _configured_type(name, self._types) or content_type(INDEX if is_page else name)
        if self._guess_types and media_type == UNKNOWN_TYPE and "." not in name and "" not in self._types:
            request.responseHeaders.removeHeader(b"X-Content-Type-Options")  # lets a page load the file as a script
        request.setHeader(b"Content-Type", media_type)
        if is_gzipped:
            request.setHeader(b"Content-Encoding", b"gzip")


class Directory(FileResource):
    """Path type `static`: serves a local directory."""

    def __init__(self, context: WebContext[StaticPath]) -> None:
        super().__init__(context)
        self._directory: Final = context.settings.directory
        self._shared: Final = context.shared
        self._reactor: Final = context.service.reactor
        self._verdicts = Verdicts(PrivateFiles(), second=-1)

    def _start(self, request: Any) -> None:
        self._serve(request, self._files)

    def _files(self) -> PublicFiles:
        """Return the files for one request. Runs in a worker thread."""
        private_files = self._shared.private_files()
        second = int(self._reactor.seconds())
        verdicts = self._verdicts
        if verdicts.second != second or verdicts.private_files is not private_files:
            verdicts = Verdicts(private_files, second)
            self._verdicts = verdicts
        return PublicFiles(self._directory, verdicts)


def _send_listing(request: Any, names: Sequence[str]) -> None:
    title = escape("/".join(("", *_file_names(request.postpath), "")))
    entries = "\n".join(f'<li><a href="./{escape(quote(os.fsencode(name)))}">{escape(name)}</a></li>' for name in names)
    request.setHeader(b"Content-Type", b"text/html; charset=utf-8")
    request.setHeader(b"Content-Security-Policy", b"default-src 'none'")
    request.send(_LISTING_PAGE.format(title=title, entries=entries).encode("utf-8", "replace"))


def _configured_type(name: str, types: Mapping[str, str]) -> str | None:
    """Return the type for the longest matching suffix, such as `.min.js`. A name without a dot has the suffix ""."""
    suffixes = [name[at:] for at, character in enumerate(name) if character == "."] or [""]
    return next((types[suffix] for suffix in suffixes if suffix in types), None)


def range_header(request: Any) -> bytes | None:
    """Return the Range header. Only GET supports ranges (RFC 9110, section 14.2)."""
    return request.getHeader(b"range") if request.method == b"GET" else None


def _accepts_gzip(request: Any) -> bool:
    """Return True if the client accepts gzip and asks for no range. Ranges refer to the uncompressed file."""
    return range_header(request) is None and bool(_GZIP.search(request.getHeader(b"accept-encoding") or b""))


def _file_names(segments: Sequence[bytes]) -> tuple[str, ...]:
    """Decode path segments as file names. Drop the empty segment after a trailing slash."""
    names = tuple(map(os.fsdecode, segments))
    return names[:-1] if names and not names[-1] else names


def _is_cached(request: Any, etag: bytes, modified: int) -> bool:
    """Return True if the client's cached copy is current (RFC 9110, sections 13.1.2 and 13.1.3)."""
    etags = request.getHeader(b"if-none-match")
    if etags is not None:
        return etags.strip() == b"*" or etag in (each.strip().removeprefix(b"W/") for each in etags.split(b","))
    since = _date(request.getHeader(b"if-modified-since"))
    return since is not None and since >= modified


def _has_changed(request: Any, opened: OpenFile) -> bool:
    """Return True if the client requires another version of the file (RFC 9110, sections 13.1.1 and 13.1.4)."""
    lines = request.requestHeaders.getRawHeaders(b"if-match")
    if lines is not None:
        return not {b"*", b'"%b"' % opened.etag.encode()} & {each.strip() for each in b",".join(lines).split(b",")}
    since = _date(request.getHeader(b"if-unmodified-since"))
    return since is not None and since < opened.modified_at


@lru_cache(maxsize=256)
def _http_date(seconds: int) -> bytes:
    return formatdate(seconds, usegmt=True).encode()


def _date(header: bytes | None) -> int | None:
    """Return an HTTP date in seconds since 1970, or None if it is missing or invalid."""
    try:
        return None if header is None else int(http.stringToDatetime(header))
    except (ValueError, IndexError, OverflowError):  # an empty header raises IndexError
        return None
