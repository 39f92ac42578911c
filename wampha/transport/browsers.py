"""Check which web pages may connect (RFC 6455, section 10.2), and issue cookies to browsers.

A browser lets any page open a WebSocket to any address, from the user's network and with the user's cookies and
certificates. It names the page in the `Origin` header. Other clients can omit or forge that header, so the check
protects browser users and authenticates no one.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol

from wampha.auth.steps import BrowserCookie
from wampha.transport.hosts import is_allowed

SAME_HOST: Final = "same-host"
NULL: Final = "null"  # origin of local files and sandboxed pages; any site can create such a page
ANY: Final = "*"

_HOST: Final = r"(\[[0-9a-f:.]+\]|[^\s/@?#:\[\]]+)"
# Some libraries send the whole URL that they connect to. Browsers never do.
_ORIGIN: Final = re.compile(rf"([a-z][a-z0-9+.-]*)://{_HOST}(?::([0-9]{{1,5}}))?(?:/\S*)?")
_HEADER_HOST: Final = re.compile(rf"{_HOST}(?::[0-9]*)?")
_PATTERN: Final = re.compile(r"[a-z*][a-z0-9+.*-]*://(\[[0-9a-f:.*]+\]|[^\s/@?#:\[\]]+)(?::(?:[0-9]{1,5}|\*))?")
_FILE: Final = "file://"  # Chrome's name for the null origin
_DEFAULT_PORTS: Final = {"http": "80", "https": "443", "ws": "80", "wss": "443"}
# Development servers use "localhost", while scripts connect to 127.0.0.1. A browser resolves all three to its own
# machine, whatever DNS says, so no remote page has such an origin.
_LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "[::1]")
# The pages of the browser's own machine. With DNS rebinding, `same-host` also admits a foreign page.
LOCAL_ORIGINS: Final = tuple(f"*://{host}:*" for host in (*_LOOPBACK_HOSTS, "*.localhost"))


class Origins:
    __slots__ = ("_any", "_loopback_port", "_null", "_patterns", "_same_host")

    def __init__(self, allowed: Iterable[str] = (SAME_HOST,), loopback_port: int | None = None) -> None:
        """Each entry of `allowed` is `same-host`, `null`, `*` for all, or an origin with `*` as a wildcard.

        `loopback_port` is the listener's port, if it listens only on loopback.
        """
        self._loopback_port: Final = loopback_port
        self.replace(allowed)

    def replace(self, allowed: Iterable[str]) -> None:
        given = {each.lower() for each in allowed}
        self._any = ANY in given
        self._same_host = SAME_HOST in given
        self._null = NULL in given
        patterns = sorted(given - {ANY, SAME_HOST, NULL})
        self._patterns = tuple(re.compile(re.escape(each).replace(r"\*", ".*")) for each in patterns)

    def allow(self, origin: str, host: str) -> bool:
        """Return True if a request with these `Origin` and `Host` headers may connect. One without `Origin` may.

        `same-host` ignores the port, because all ports of a host share cookies and certificates. Patterns compare the
        port too.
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
        if self._same_host and _same_host_name(named, _host_of(host)) and not self._is_rebinding(scheme, host):
            return True
        default = _DEFAULT_PORTS.get(scheme)
        spellings = {f"{scheme}://{named}:{port or default}"}
        if port in (None, default):
            spellings.add(f"{scheme}://{named}")
        return any(pattern.fullmatch(spelling) for pattern in self._patterns for spelling in spellings)

    def _is_rebinding(self, scheme: str, host: str) -> bool:
        """Return True if a page reaches the loopback port itself under a public name, as with DNS rebinding.

        A request through a reverse proxy names the proxy's port. A page with HTTPS needs a server with its certificate.
        """
        is_direct = self._loopback_port is not None and host.endswith(f":{self._loopback_port}")
        return is_direct and scheme == "http" and not is_allowed(host)


def may_name_page(origin: str) -> bool:
    """Return True if a browser could have sent this `Origin`: `scheme://host` or `null` (RFC 6454, section 6.2).

    Some libraries send a bare host, `*` or an empty value. Such a value needs no check, since they could omit the
    header.
    """
    return "://" in origin or origin.strip().lower() == NULL


def _host_of(header: str) -> str | None:
    parts = _HEADER_HOST.fullmatch(header.strip().lower())
    return parts[1] if parts else None


def _same_host_name(page: str, router: str | None) -> bool:
    return page == router or (page in _LOOPBACK_HOSTS and router in _LOOPBACK_HOSTS)


def check_pattern(text: str) -> str:
    """Return `text` if it is a valid entry for the setting `origins`. Otherwise, raise ValueError."""
    if text not in (SAME_HOST, NULL, ANY) and _PATTERN.fullmatch(text.lower()) is None:
        raise ValueError(
            "should be same-host, null, * or an origin such as https://*.example.com, without a path; "
            "* matches any characters"
        )
    return text


# ---- cookies

_VALUE: Final = re.compile(r"[A-Za-z0-9_-]{22,64}")


class CookieSettings(Protocol):
    @property
    def login(self) -> bool: ...
    @property
    def name(self) -> str: ...
    @property
    def length(self) -> int: ...
    @property
    def max_age(self) -> int: ...
    @property
    def same_site(self) -> str: ...
    @property
    def secure(self) -> bool: ...


class BrowserCookies:
    """A listener's cookie policy: it finds the cookie in a request, or issues a new one."""

    def __init__(
        self, settings: CookieSettings, *, encrypted: bool, knows: Callable[[str], bool], draw: Callable[[int], bytes]
    ) -> None:
        """`encrypted` is True if the listener uses TLS.

        `knows` returns True if a login is stored for a cookie value. `draw(n)` returns n random bytes for a new cookie.
        """
        self.allows_login: Final = settings.login
        self._name: Final = settings.name
        self._length: Final = settings.length
        self._lifetime_s: Final = float(settings.max_age)
        self._knows: Final = knows
        self._draw: Final = draw
        attributes = ["Path=/", f"Max-Age={settings.max_age}", "HttpOnly", f"SameSite={settings.same_site.title()}"]
        self._attributes: Final = "; ".join(attributes)
        self._secure: Final = settings.secure
        self._encrypted: Final = encrypted

    def of(self, headers: Mapping[str, str], encrypted: bool | None = None) -> tuple[BrowserCookie, dict[str, str]]:
        """Return the request's cookie and no headers, or else a new cookie and the response headers that set it.

        If cookies allow logins, a cookie without a stored login is replaced by a new one. Names in `headers` are in
        lower case. `encrypted` is a proxy's report that the browser uses TLS, or None. A new cookie is `Secure` with
        TLS, and for a page with HTTPS, whose proxy may report nothing.
        """
        # Clients that follow Crossbar's example send the `Set-Cookie` header back unchanged.
        value = self._find(headers.get("cookie", "")) or self._find(headers.get("set-cookie", ""))
        if value is not None and (not self.allows_login or self._knows(value)):
            return BrowserCookie(value, self._lifetime_s), {}
        fresh = base64.urlsafe_b64encode(self._draw(self._length)).decode()[: self._length]
        has_tls = self._encrypted if encrypted is None else encrypted
        secure = self._secure or has_tls or headers.get("origin", "").startswith("https://")
        attributes = f"{self._attributes}; Secure" if secure else self._attributes
        cookie = BrowserCookie(fresh, self._lifetime_s, is_new=True)
        return cookie, {"Set-Cookie": f"{self._name}={fresh}; {attributes}"}

    def _find(self, header: str) -> str | None:
        for pair in header.split(";"):
            name, _, value = pair.strip().partition("=")
            if name == self._name:
                return value if _VALUE.fullmatch(value) else None
        return None
