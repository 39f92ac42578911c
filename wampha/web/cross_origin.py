"""Check the origin of requests from web pages, and set the CORS headers."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from wampha.transport.browsers import Origins, may_name_page
from wampha.web.refusal import Refused

# How long a browser may cache a preflight response. Some browsers cap this at two hours.
_PREFLIGHT_CACHE_S: Final = 86400


def check_origin(request: Any, origins: Origins) -> None:
    """Raise Refused if a web page with a disallowed origin sent the request. Set CORS headers for an allowed one."""
    origin = page_origin(request)
    if not origin:
        return
    request.setHeader("Vary", "Origin")
    forwarded = request.forwarded_client
    if not origins.allow(origin, (forwarded and forwarded.host) or header_of(request, "host")):
        raise Refused(HTTPStatus.FORBIDDEN, f"The origin {origin} is not allowed. Add it to the `origins` setting.")
    request.setHeader("Access-Control-Allow-Origin", origin)
    request.setHeader("Access-Control-Allow-Credentials", "true")


def answer_preflight(request: Any, allowed: str) -> None:
    """Answer an OPTIONS request, such as a CORS preflight. `allowed` lists the methods."""
    request.setHeader("Allow", allowed)
    if page_origin(request):
        request.setHeader("Access-Control-Allow-Methods", allowed)
        request.setHeader("Access-Control-Max-Age", str(_PREFLIGHT_CACHE_S))
        requested = header_of(request, "access-control-request-headers")
        if requested:
            request.setHeader("Access-Control-Allow-Headers", requested)
    request.send(b"")


def page_origin(request: Any) -> str:
    """Return the origin of the web page that sent the request, or "" if it did not come from a page."""
    lines = [line.decode("latin-1") for line in request.requestHeaders.getRawHeaders(b"origin", ())]
    return next(filter(may_name_page, reversed(lines)), "")


def header_of(request: Any, name: str) -> str:
    """Return a header's value, or "" if it is missing."""
    value: str | None = request.getHeader(name)
    return value or ""
