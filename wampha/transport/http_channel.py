"""Twisted's HTTP connection, without a fault that a request can bring about."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any, Final

from twisted.web import http

# A request line that names the server, too; no header has a blank in its name.
_ABSOLUTE: Final = re.compile(rb"([A-Za-z]+ )https?://[^/? ]*/?", re.IGNORECASE)


def origin_form(line: bytes) -> bytes:
    """A line of a head, with the path alone where the client has written a whole address (RFC 9112, section 3.2.2)."""
    return _ABSOLUTE.sub(rb"\1/", line, count=1) if _ABSOLUTE.match(line) else line


class HttpChannel(http.HTTPChannel):
    """What both the monitoring port and the paths of a listener build upon."""

    transport: Any
    _version: bytes
    _deaf = False  # True once further input is dropped

    def lineReceived(self, line: bytes) -> None:  # noqa: N802 - Twisted's name
        """A line of a head has come."""
        if not self._deaf:
            super().lineReceived(origin_form(line))  # type: ignore[no-untyped-call]  # of Twisted

    def rawDataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Read a part of a body, or the input that follows a request."""
        if not self._deaf:
            super().rawDataReceived(data)

    def headerReceived(self, line: bytes) -> bool:  # noqa: N802 - Twisted's name
        """Refuse a header that leaves the length of the body in doubt (RFC 9112, sections 6.1 and 6.3).

        Twisted refuses two lengths and unknown codings, but it ignores `identity` and accepts chunks in HTTP/1.0.
        """
        name, _, value = line.lower().partition(b":")
        if name != b"transfer-encoding" or (value.strip(b" \t"), self._version) == (b"chunked", b"HTTP/1.1"):
            with suppress(ValueError):  # a Content-Length of thousands of digits
                return bool(super().headerReceived(line))  # type: ignore[no-untyped-call]  # of Twisted
        self._respondToBadRequestAndDisconnect()
        return False

    def _respondToBadRequestAndDisconnect(self) -> None:  # noqa: N802 - Twisted's name
        """Answer 400 and drop further input. Twisted would go on with the request while TLS still delivers it."""
        self._deaf = True
        super()._respondToBadRequestAndDisconnect()  # type: ignore[no-untyped-call]  # of Twisted
