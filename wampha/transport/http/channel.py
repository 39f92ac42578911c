"""The base of both HTTP servers: the monitoring port, and the web server of a listener.

It makes twisted.web reject ambiguous requests, keep bodies in memory, and refuse a request before its body arrives.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from io import BytesIO
from typing import Any, ClassVar, Final

from twisted.web import http

from wampha.transport.http.flow import PacedChannel
from wampha.transport.http.responses import answer
from wampha.transport.proxies.forwarded_client import HOST

# A request line with an absolute URL. It cannot match a header, because header names contain no spaces.
_ABSOLUTE: Final = re.compile(rb"([A-Za-z]+ )https?://([^/? ]*)/?", re.IGNORECASE)


def origin_form(line: bytes) -> bytes:
    """Reduce an absolute URL in a request line to its path (RFC 9112, section 3.2.2). Leave other lines unchanged."""
    return _ABSOLUTE.sub(rb"\1/", line, count=1) if _ABSOLUTE.match(line) else line


class HttpChannel(PacedChannel):
    """A server-side HTTP connection that refuses requests of ambiguous length. Its factory must have `counters`."""

    requestFactory: Any  # noqa: N815 - Twisted's name
    request_line: Sequence[bytes] = ()  # method, target and version of the current request
    target_host: bytes | None = None  # the host in the request line, if that has an absolute URL
    _version: bytes
    _ignores_input = False

    def ignore_input(self) -> None:
        """Drop all further input, and close the connection after the current response."""
        self._ignores_input = True
        self.persistent = False

    def force_close(self) -> None:
        self.transport.abortConnection()

    def lineReceived(self, line: bytes) -> None:  # noqa: N802 - Twisted's name
        if self._ignores_input:
            return
        if self.requests:  # the request line has passed
            super().lineReceived(line)
            return
        reduced = origin_form(line)
        super().lineReceived(reduced)
        if self.requests:
            self.request_line = reduced.split(b" ")
            self.target_host = absolute[2] if (absolute := _ABSOLUTE.match(line)) else None

    def rawDataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if not self._ignores_input:
            super().rawDataReceived(data)

    def headerReceived(self, line: bytes) -> bool:  # noqa: N802 - Twisted's name
        """Refuse a header that leaves the length of the body in doubt (RFC 9112, sections 6.1 and 6.3).

        Twisted refuses two lengths and unknown codings, but it ignores `identity` and accepts chunks in HTTP/1.0.
        """
        name, _, value = line.lower().partition(b":")
        if name != b"transfer-encoding" or (value.strip(b" \t"), self._version) == (b"chunked", b"HTTP/1.1"):
            try:
                return bool(super().headerReceived(line))
            except ValueError:  # a Content-Length of thousands of digits; `suppress` would cost as much as the header
                pass
        self._respondToBadRequestAndDisconnect()
        return False

    def _respondToBadRequestAndDisconnect(self) -> None:  # noqa: N802 - Twisted's name
        """Refuse the request and drop further input. Twisted would keep parsing the data that TLS still delivers."""
        if self._receivedHeaderSize > self.totalHeadersSize or self._receivedHeaderCount > self.maxHeaders:
            self._refuse_long_head()
        else:
            self._ignores_input = True
            super()._respondToBadRequestAndDisconnect()

    def lineLengthExceeded(self, line: bytes) -> None:  # noqa: N802 - Twisted's name
        self._refuse_long_head()

    def _refuse_long_head(self) -> None:
        """Answer 414 to an oversized request line, or 431 to oversized headers (RFC 6585, section 5), and close."""
        if self._ignores_input:
            return
        size = self.totalHeadersSize
        if self.requests:
            status = HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
            message = f"The request must not have more than {self.maxHeaders} headers, or {size} bytes of headers."
        else:
            status = HTTPStatus.REQUEST_URI_TOO_LONG
            message = f"The request line must not exceed {size} bytes."
        self.factory.counters.add(self.requestFactory.REFUSED_COUNTER)
        self.transport.write(answer(status, message))
        self.ignore_input()
        self.loseConnection()


class BaseRequest(http.Request):
    """An HTTP request that keeps its body in memory. Subclasses limit the size of the body."""

    REFUSED_COUNTER: ClassVar[str]
    channel: Any
    content: Any
    refused = False
    _body_bytes = 0  # received so far

    def gotLength(self, length: int | None) -> None:  # noqa: N802 - Twisted's name
        """Check the Host header, and buffer the coming body in memory. Twisted would write a large body to a file."""
        self.content = BytesIO()
        self._check_host()

    def _check_host(self) -> None:
        """Refuse a repeated Host header. Allow a missing one, also in HTTP/1.1, because some health checks omit it.

        A host in the request line replaces the header (RFC 9112, section 3.2).
        """
        channel = self.channel
        if len(self.requestHeaders.getRawHeaders(b"Host", [])) > 1:
            self.refuse(HTTPStatus.BAD_REQUEST, "The request must have exactly one Host header.")
        elif channel.target_host is not None:
            if HOST.fullmatch(channel.target_host.decode("latin-1")):
                self.requestHeaders.setRawHeaders(b"Host", [channel.target_host])
            else:
                self.refuse(HTTPStatus.BAD_REQUEST, "The URL in the request line has an invalid host.")

    def requestReceived(self, command: bytes, path: bytes, version: bytes) -> None:  # noqa: N802 - Twisted's name
        if not self.refused:
            super().requestReceived(command, path, version)

    def connectionLost(self, reason: Any) -> None:  # noqa: N802 - Twisted's name
        super().connectionLost(reason)
        self.producer = None  # it refers to this request, and that cycle would keep the write buffer

    def refuse(self, status: HTTPStatus, message: str) -> None:
        """Send an error response without waiting for the body, count the refusal, and close the connection."""
        if not self.refused:
            self.refused, self.code = True, int(status)
            channel = self.channel
            channel.factory.counters.add(self.REFUSED_COUNTER)
            channel.transport.write(answer(status, message, self.default_headers()))
            channel.factory.log(self)
            channel.ignore_input()
            channel.loseConnection()

    def default_headers(self) -> Iterable[tuple[str, str]]:
        """Return the headers that every response gets, unless it has its own value for them."""
        return ()

    def write(self, data: bytes) -> None:
        if not self.startedWriting and self.channel is not None:
            for name, value in self.default_headers():
                if not self.responseHeaders.hasHeader(name):
                    self.setHeader(name, value)
        super().write(data)

    def send(self, body: bytes, content_type: str | bytes | None = None) -> None:
        """Send the whole body, and finish the response."""
        if content_type is not None:
            self.setHeader(b"Content-Type", content_type)
        self.setHeader(b"Content-Length", b"%d" % len(body))
        self.write(body)
        self.finish()
