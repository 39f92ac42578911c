"""Path types with a fixed response: `json` and `redirect`."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

import msgspec
from twisted.web.resource import Resource

from wampha.config.paths import JsonPath, RedirectPath
from wampha.extensions.web.context import WebContext
from wampha.extensions.web.cross_origin import ReadOnlyResource


class JsonDocument(ReadOnlyResource):
    """Path type `json`: serves a value from the configuration."""

    def __init__(self, context: WebContext[JsonPath]) -> None:
        super().__init__(context.settings)
        self._body: Final = msgspec.json.encode(context.settings.value) + b"\n"

    def render_GET(self, request: Any) -> bytes:  # noqa: N802 - Twisted's name
        request.setHeader(b"Content-Type", b"application/json")
        request.setHeader(b"Cache-Control", b"no-cache")
        return self._body


class Redirect(Resource):
    """Path type `redirect`: redirects every request to one URL, whatever its method."""

    isLeaf = True  # noqa: N815 - Twisted's name
    needs_no_client_address = True

    def __init__(self, context: WebContext[RedirectPath]) -> None:
        super().__init__()
        self._url: Final = context.settings.url.encode("ascii")
        self._status: Final = HTTPStatus(context.settings.status)

    def render(self, request: Any) -> object:
        return request.redirect_to(self._status, self._url)
