"""What follows from the configuration alone: a JSON document, another address."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

import msgspec
from twisted.web.resource import Resource

from wampha.web.context import WebContext

CROSS_ORIGIN: Final = (b"Access-Control-Allow-Origin", b"*")  # without cookies: nobody sees more than everybody does


class Document(Resource):
    """One that is the same for everybody."""

    isLeaf = True  # noqa: N815 - Twisted's name
    needs_no_client_address = True

    def __init__(self, content: bytes, kind: str, *, cross_origin: bool) -> None:
        super().__init__()
        self._content: Final = content
        self._kind: Final = kind
        self._cross_origin: Final = cross_origin

    def render_GET(self, request: Any) -> bytes:  # noqa: N802 - Twisted's name
        """The document."""
        request.setHeader(b"Content-Type", self._kind)
        request.setHeader(b"Cache-Control", b"no-cache")
        if self._cross_origin:
            request.setHeader(*CROSS_ORIGIN)
        return self._content


def json_document(context: WebContext) -> Document:
    """For type `json`."""
    content = msgspec.json.encode(context.settings.value) + b"\n"
    return Document(content, "application/json", cross_origin=context.settings.cross_origin)


class Redirect(Resource):
    """Sends everybody to the same address."""

    isLeaf = True  # noqa: N815 - Twisted's name
    needs_no_client_address = True

    def __init__(self, url: str, status: HTTPStatus) -> None:
        super().__init__()
        self._url: Final = url.encode("ascii")
        self._status: Final = status

    def render(self, request: Any) -> object:
        """The same for all methods."""
        return request.redirect_to(self._status, self._url)


def redirect(context: WebContext) -> Redirect:
    """For type `redirect`."""
    return Redirect(context.settings.url, HTTPStatus(context.settings.status))
