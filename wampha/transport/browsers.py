"""Browsers: which web pages may connect (RFC 6455, section 10.2), and the cookies of one listener.

A browser lets any page open a WebSocket to any address, from inside the network of whoever looks at the page and with
their cookies and certificates, and says which page it was. Other clients say nothing of the kind, or what they like: so
this protects who browses, and nobody is authenticated by it.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from wampha.auth.steps import BrowserCookie

SAME_HOST: Final = "same-host"
NULL: Final = "null"  # of pages from files or in sandboxes; anybody can make such a page
ANY: Final = "*"

_HOST: Final = r"(\[[0-9a-f:.]+\]|[^\s/@?#:\[\]]+)"
# Some libraries, but no browser, send the whole URL to which they connect.
_ORIGIN: Final = re.compile(rf"([a-z][a-z0-9+.-]*)://{_HOST}(?::([0-9]{{1,5}}))?(?:/\S*)?")
_HEADER_HOST: Final = re.compile(rf"{_HOST}(?::[0-9]*)?")
_PATTERN: Final = re.compile(r"[a-z*][a-z0-9+.*-]*://(\[[0-9a-f:.*]+\]|[^\s/@?#:\[\]]+)(?::(?:[0-9]{1,5}|\*))?")
_FILE: Final = "file://"  # how Chrome calls what others call null
_DEFAULT_PORTS: Final = {"http": "80", "https": "443", "ws": "80", "wss": "443"}
# Development servers say "localhost", and programs connect to 127.0.0.1. To a browser all are its own machine, whatever
# name services say: no page from elsewhere has such an origin.
_OWN_MACHINE: Final = ("localhost", "127.0.0.1", "[::1]")


class Origins:
    """The origins that one listener accepts."""

    __slots__ = ("_any", "_null", "_patterns", "_same_host")

    def __init__(self, allowed: Iterable[str] = (SAME_HOST,)) -> None:
        """`allowed`: `same-host`, `null`, `*` for all, or origins in which stars stand for any characters."""
        self.replace(allowed)

    def replace(self, allowed: Iterable[str]) -> None:
        """Accept these from now on."""
        given = {each.lower() for each in allowed}
        self._any = ANY in given
        self._same_host = SAME_HOST in given
        self._null = NULL in given
        patterns = sorted(given - {ANY, SAME_HOST, NULL})
        self._patterns = tuple(re.compile(re.escape(each).replace(r"\*", ".*")) for each in patterns)

    def allow(self, origin: str, host: str) -> bool:
        """Whether a client may connect whose request has these headers `Origin` (empty: none) and `Host`.

        The port counts in patterns only: cookies and certificates are the same for all ports of a host.
        """
        if not origin or self._any:
            return True
        origin = origin.lower()
        if origin == NULL or origin.startswith(_FILE):
            return self._null
        parts = _ORIGIN.fullmatch(origin)
        if parts is None:
            return False
        scheme, named, port = parts.groups()
        if self._same_host and _are_same(named, _host_of(host)):
            return True
        default = _DEFAULT_PORTS.get(scheme)
        spellings = {f"{scheme}://{named}:{port or default}"}
        if port in (None, default):
            spellings.add(f"{scheme}://{named}")
        return any(pattern.fullmatch(spelling) for pattern in self._patterns for spelling in spellings)


def may_name_page(origin: str) -> bool:
    """Whether a browser may have written this header `Origin`: `scheme://host` or `null` (RFC 6454, section 6.2).

    Some libraries write a host, `*` or nothing. Only a program does so, which may as well send no such header.
    """
    return "://" in origin or origin.strip().lower() == NULL


def _host_of(header: str) -> str | None:
    parts = _HEADER_HOST.fullmatch(header.strip().lower())
    return parts[1] if parts else None


def _are_same(page: str, router: str | None) -> bool:
    return page == router or (page in _OWN_MACHINE and router in _OWN_MACHINE)


def check_pattern(text: str) -> str:
    """Return what a configuration may list; ValueError with a sentence for anything else."""
    if text not in (SAME_HOST, NULL, ANY) and _PATTERN.fullmatch(text.lower()) is None:
        raise ValueError(
            "should be same-host, null, * or an origin such as https://*.example.com, without a path; "
            "stars stand for any characters"
        )
    return text


# ---- cookies

_VALUE: Final = re.compile(r"[A-Za-z0-9_-]{22,64}")


class BrowserCookies:
    """Draws cookies, and finds them again in requests."""

    def __init__(
        self, settings: Any, *, encrypted: bool, knows: Callable[[str], bool], draw: Callable[[int], bytes]
    ) -> None:
        """`settings`: a `config.authentication.CookieAuth`. `encrypted`: the listener speaks TLS.

        `knows`: whether somebody has proved something with a cookie; `draw` gives random bytes.
        """
        self.let_in: Final[bool] = settings.login
        self._name: Final[str] = settings.name
        self._length: Final[int] = settings.length
        self._lifetime_s: Final = float(settings.max_age)
        self._knows: Final = knows
        self._draw: Final = draw
        attributes = ["Path=/", f"Max-Age={settings.max_age}", "HttpOnly", f"SameSite={settings.same_site.title()}"]
        self._attributes: Final = "; ".join(attributes)
        self._secure: Final[bool] = settings.secure
        self._encrypted: Final = encrypted

    def of(self, headers: Mapping[str, str], encrypted: bool | None = None) -> tuple[BrowserCookie, dict[str, str]]:
        """The cookie of a request, and the headers that give it to the browser, if it is a new one.

        `headers`: those of the request, with names in lower case. `encrypted`: whether the browser speaks TLS, if a
        proxy has told.
        """
        # Programs after Crossbar's own example send the header back as they were given it.
        value = self._brought(headers.get("cookie", "")) or self._brought(headers.get("set-cookie", ""))
        if value is not None and (not self.let_in or self._knows(value)):
            return BrowserCookie(value, self._lifetime_s), {}
        fresh = base64.urlsafe_b64encode(self._draw(self._length)).decode()[: self._length]
        secure = self._secure or (self._encrypted if encrypted is None else encrypted)
        attributes = f"{self._attributes}; Secure" if secure else self._attributes
        return BrowserCookie(fresh, self._lifetime_s), {"Set-Cookie": f"{self._name}={fresh}; {attributes}"}

    def _brought(self, header: str) -> str | None:
        for pair in header.split(";"):
            name, _, value = pair.strip().partition("=")
            if name == self._name:
                return value if _VALUE.fullmatch(value) else None
        return None
