"""Fetch an issuer's keys over HTTP. This blocks, so a node runs it in a thread.

URLs come from the configuration, the discovery document or a redirect, and never from a token.
"""

from __future__ import annotations

import json
import re
import ssl
import time
import urllib.request
from http import HTTPStatus
from http.client import HTTPException
from typing import Any, Final, NamedTuple
from urllib.parse import urljoin, urlsplit

from wampha import __version__
from wampha.config.endpoints import is_loopback
from wampha.config.tokens import TokenIssuer, listed, url_problem
from wampha.extensions.tokens.keys import Jwk, KeysUnusable, public_jwks
from wampha.extensions.tokens.token import shown
from wampha.system.client_context import client_context

FETCH_S: Final = 5.0  # for discovery and keys together; a login has 10 s by default
DOCUMENT_BYTES_MAX: Final = 1 << 20  # per document
KEY_REDIRECTS_MAX: Final = 3
_REDIRECTS: Final = (301, 302, 303, 307, 308)
_REFRESH_S: Final = (300, 3600)  # the least and the most that `Cache-Control` can ask for
_MAX_AGE: Final = re.compile(r"(?<![\w-])max-age=(\d{1,9})")
_HEADERS: Final = {"Accept": "application/json, application/jwk-set+json", "User-Agent": f"wampha/{__version__}"}


class Source(NamedTuple):
    """The settings that say where keys are fetched, and how."""

    issuer: str
    jwks_url: str | None  # None: use discovery
    allow_http: bool
    ca: str | None
    proxy: str | None

    @classmethod
    def of(cls, section: TokenIssuer) -> Source:
        return cls(listed(section.issuer)[0], section.jwks_url, section.allow_http, section.ca, section.proxy)

    def __repr__(self) -> str:
        return f"<Source {self.issuer}>"  # the proxy may have a password


class Fetched(NamedTuple):
    jwks: list[Jwk]
    refresh_s: float


def fetch(source: Source) -> Fetched:
    """Return the issuer's current keys. Raises KeysUnusable."""
    deadline = time.monotonic() + FETCH_S
    url = source.jwks_url
    if url is None:
        url = _discover(source, deadline)
    document, cache_control = _get(source, url, deadline)
    try:
        jwks = public_jwks(document)
    except KeysUnusable as error:
        raise KeysUnusable(f"{_plain(url)} {error}") from None
    max_age = _MAX_AGE.search(cache_control)
    return Fetched(jwks, min(max(int(max_age[1]) if max_age else 0, _REFRESH_S[0]), _REFRESH_S[1]))


def _discover(source: Source, deadline: float) -> str:
    """Return the URL of the keys (OpenID Connect Discovery 1.0, section 4)."""
    url = source.issuer.removesuffix("/") + "/.well-known/openid-configuration"
    document, _ = _get(source, url, deadline)
    if not isinstance(document, dict) or not isinstance(document.get("jwks_uri"), str):
        raise KeysUnusable(f"{_plain(url)} has no jwks_uri")
    if document.get("issuer") != source.issuer:
        raise KeysUnusable(f"{_plain(url)} is for issuer {shown(document.get('issuer'))}; `issuer` must match exactly")
    return str(document["jwks_uri"])


def _get(source: Source, url: str, deadline: float) -> tuple[Any, str]:
    """Return the JSON document at the URL, and its `Cache-Control` header."""
    is_local = (source.jwks_url or source.issuer).lower().startswith("http:")
    for _ in range(KEY_REDIRECTS_MAX + 1):
        if problem := url_problem(url, allow_http=source.allow_http, allow_loopback=is_local):
            raise KeysUnusable(f"the provider named a URL that {problem}")
        try:
            request = urllib.request.Request(url, headers=_HEADERS)
            with _opener(source, url).open(request, timeout=_left_s(deadline)) as response:
                if response.status in _REDIRECTS and response.headers["Location"]:
                    url = urljoin(url, response.headers["Location"])
                    continue
                if response.status != HTTPStatus.OK:
                    raise KeysUnusable(f"{_plain(url)} answered with HTTP status {response.status}")
                return _json(url, response, deadline), response.headers.get("Cache-Control", "")
        except OSError as error:
            raise KeysUnusable(f"cannot get {_plain(url)}: {getattr(error, 'reason', error)}") from None
        except (HTTPException, ValueError) as error:  # its text may quote the proxy's password
            raise KeysUnusable(f"cannot get {_plain(url)}: {type(error).__name__}") from None
    raise KeysUnusable(f"the provider redirected more than {KEY_REDIRECTS_MAX} times")


def _opener(source: Source, url: str) -> urllib.request.OpenerDirector:
    """Build an HTTP client that follows no redirect, and knows no other scheme such as `file:`."""
    parts = urlsplit(url)
    opener = urllib.request.OpenerDirector()
    if source.proxy is not None:
        opener.add_handler(urllib.request.ProxyHandler({parts.scheme: source.proxy}))
    elif not is_loopback(parts.hostname or ""):
        opener.add_handler(urllib.request.ProxyHandler())
    opener.add_handler(urllib.request.HTTPHandler())
    if parts.scheme == "https":
        opener.add_handler(urllib.request.HTTPSHandler(context=tls_context(source.ca)))
    opener.add_handler(urllib.request.UnknownHandler())
    return opener


def tls_context(ca: str | None) -> ssl.SSLContext:
    """Return a context that trusts only the PEM certificates in `ca`, or else the system's. Raises ssl.SSLError."""
    return client_context(cadata=None if ca is None else ca.encode("ascii", "ignore").decode() or " ")


def _json(url: str, response: Any, deadline: float) -> Any:
    body = bytearray()
    while part := response.read1(DOCUMENT_BYTES_MAX):
        body += part
        _left_s(deadline)
        if len(body) > DOCUMENT_BYTES_MAX:
            raise KeysUnusable(f"{_plain(url)} is larger than {DOCUMENT_BYTES_MAX} bytes")
    try:
        return json.loads(body)
    except (ValueError, RecursionError):
        raise KeysUnusable(f"{_plain(url)} is not JSON") from None


def _left_s(deadline: float) -> float:
    left_s = deadline - time.monotonic()
    if left_s <= 0:
        raise TimeoutError("timed out")
    return left_s


def _plain(url: str) -> str:
    """Return a URL for a message, without its query, which may hold an API key."""
    return shown(url.partition("?")[0]).strip("'")
