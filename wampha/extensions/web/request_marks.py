"""Recognize a long-poll `receive` request that a browser has retried.

A browser silently retries a request whose connection closes without a response. The client library sends identical
requests, so the router makes the browser add a unique token, the *mark*, to each new request. A retry repeats the mark.

    POST <id>/receive                       ->  307 to ?mark=1, and a cookie with 2
    POST <id>/receive?mark=1                ->  200, and a cookie with 3
    POST <id>/receive           cookie: 3   ->  200, and a cookie with 4

A browser that rejects the cookie, as many do across sites, is redirected on every request.
"""

from __future__ import annotations

import secrets
from http import HTTPStatus
from typing import Any, Final

from wampha.extensions.web.cross_origin import header_of

_PARAMETER: Final = b"mark"
_COOKIE: Final = b"wampha-mark"
_RANDOM_BYTES: Final = 9
_LIFETIME_S: Final = 60  # of the cookie; after that, the next request is redirected again
_BROWSER_PREFIX: Final = "Mozilla/"  # of every browser's User-Agent; other clients see a failed request


def mark_of(request: Any) -> str | None:
    """Return the token by which a browser's retry of this request is recognized.

    Return None for a browser that has no token yet, and "" for a client that is not a browser.
    """
    if not header_of(request, "user-agent").startswith(_BROWSER_PREFIX):
        return ""
    mark = request.args.get(_PARAMETER, [None])[0] or request.getCookie(_COOKIE)
    return None if mark is None else mark.decode("latin-1")


def redirect_with_mark(request: Any) -> None:
    """Redirect the browser to the same path with a new token in the query, which a retry will repeat."""
    set_next_mark(request)
    request.redirect_to(HTTPStatus.TEMPORARY_REDIRECT, b"?" + _PARAMETER + b"=" + _new_mark())


def set_next_mark(request: Any) -> None:
    """Set a cookie with the next request's token. It has no Path, so browsers send it only to this session's URLs."""
    # Most browsers accept a cross-site cookie if it is partitioned by site.
    cross_site = b"; Secure; SameSite=None; Partitioned" if request.isSecure() else b""
    cookie = b"%s=%s; Max-Age=%d; HttpOnly%s" % (_COOKIE, _new_mark(), _LIFETIME_S, cross_site)
    request.responseHeaders.addRawHeader(b"Set-Cookie", cookie)


def _new_mark() -> bytes:
    return secrets.token_urlsafe(_RANDOM_BYTES).encode()
