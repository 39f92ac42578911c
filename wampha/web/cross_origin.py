"""Requests that scripts of web pages send: whose pages may, and what their browsers are told of it (CORS)."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from wampha.transport.browsers import Origins, may_name_page
from wampha.web.refusal import Refused

# A day: a browser asks again then, and some do so after two hours in any case.
_ASKED_S: Final = 86400


def admit_page(request: Any, origins: Origins) -> None:
    """Let the page that has sent it read the answer; raises Refused for a page that is not accepted here."""
    origin = page_of(request)
    if not origin:
        return
    request.setHeader("Vary", "Origin")
    told = request.forwarded_client
    if not origins.allow(origin, (told and told.host) or header_of(request, "host")):
        raise Refused(HTTPStatus.FORBIDDEN, f"Web pages of {origin} are not accepted here (`origins`).")
    request.setHeader("Access-Control-Allow-Origin", origin)
    request.setHeader("Access-Control-Allow-Credentials", "true")


def answer_question(request: Any, allowed: str) -> None:
    """A browser asks whether its page may send what it wants to send; `allowed`: the methods."""
    request.setHeader("Allow", allowed)
    if page_of(request):
        request.setHeader("Access-Control-Allow-Methods", allowed)
        request.setHeader("Access-Control-Max-Age", str(_ASKED_S))
        asked = header_of(request, "access-control-request-headers")
        if asked:
            request.setHeader("Access-Control-Allow-Headers", asked)
    request.setHeader("Content-Length", "0")
    request.finish()


def page_of(request: Any) -> str:
    """The origin of the web page that has sent it; empty if none has."""
    lines = [line.decode("latin-1") for line in request.requestHeaders.getRawHeaders(b"origin", ())]
    return next(filter(may_name_page, reversed(lines)), "")


def header_of(request: Any, name: str) -> str:
    """One header; empty if there is none."""
    value: str | None = request.getHeader(name)
    return value or ""
