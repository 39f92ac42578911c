"""Check the origin of requests from web pages, and set the CORS headers."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from wampha.config.paths import FilesPath, JsonPath
from wampha.extensions.web.refusal import Refused
from wampha.transport.browsers import Origins, may_name_page

# How long a browser may cache a preflight response. Some browsers cap this at two hours.
_PREFLIGHT_CACHE_S: Final = 86400
_EXPOSED: Final = b"Accept-Ranges, Content-Encoding, Content-Range, ETag"  # browsers hide these from scripts by default


class ReadOnlyResource(Resource):
    """The base class of read-only paths. With `cross_origin` set, all responses get CORS headers, even errors."""

    isLeaf = True  # noqa: N815 - Twisted's name
    needs_no_client_address = True

    def __init__(self, settings: FilesPath | JsonPath) -> None:
        super().__init__()
        self._cross_origin: Final = settings.cross_origin
        self._credentials: Final = settings.cross_origin_credentials

    def render(self, request: Any) -> Any:
        if self._cross_origin:
            self._allow_origin(request)
            if request.method == b"OPTIONS":
                answer_preflight(request, "GET, HEAD, OPTIONS")
                return NOT_DONE_YET
        return super().render(request)

    def _allow_origin(self, request: Any) -> None:
        request.setHeader(b"Access-Control-Allow-Origin", b"*")  # excludes cookies, so it exposes only public data
        request.setHeader(b"Access-Control-Expose-Headers", _EXPOSED)
        if self._credentials:
            request.setHeader(b"Vary", b"Origin")
            origin = request.getHeader(b"origin")
            if origin and origin != b"null":
                request.setHeader(b"Access-Control-Allow-Origin", origin)
                request.setHeader(b"Access-Control-Allow-Credentials", b"true")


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
