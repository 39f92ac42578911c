"""The access log: one line for each answered HTTP request."""

from __future__ import annotations

from typing import Any, Final

from wampha.observe.logs.logs import SHOWN_MAX
from wampha.system.logger import Logger

_log: Final = Logger(namespace="wampha.web")


def log_request(request: Any, now: float) -> None:
    """Log a request and its status. Omit the query and long-poll session ids, because they can contain secrets."""
    command, uri, _ = request.channel.request_line
    path = uri.partition(b"?")[0]
    if hasattr(getattr(request.route, "resource", None), "has_session"):
        path = b"/".join((b"", *request.route.segments, b"..."))
    agent = request.getHeader(b"user-agent") or b""
    _log.info(
        "{peer} {method} {path} {status} {size} bytes in {seconds} s {agent}",
        peer=getattr(request.getClientAddress(), "host", "unix"),
        method=_printable(command),
        path=_printable(path),
        status=request.code,
        size=request.sentLength,
        seconds=round(now - request.started_at, 3),
        agent=repr(_printable(agent)),
    )


def _printable(text: bytes) -> str:
    """Escape and shorten a client's text, so that it fits on one log line."""
    decoded = text.decode("latin-1")
    return (decoded if decoded.isprintable() else repr(decoded)[1:-1])[:SHOWN_MAX]
