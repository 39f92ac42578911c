"""Connect through the HTTP proxy that variables such as HTTPS_PROXY name, following curl's rules."""

from __future__ import annotations

import base64
import contextlib
import ipaddress
import os
import re
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

# URL scheme -> prefixes of the *_PROXY variables that apply. The first variable that is set wins.
_VARIABLES: Final = {
    "ws": ("ws", "http", "all"),
    "wss": ("wss", "https", "all"),
    "http": ("http", "all"),
    "rs": ("all",),
    "rss": ("all",),
}
_LOOPBACK: Final = ("localhost", "127.0.0.0/8", "::1", "::ffff:127.0.0.0/104")
_PORTS: Final = {"http": 80, "https": 443}
_BASIC: Final = re.compile(r"(^|,)\s*basic\b", re.IGNORECASE)
_LOGIN_REQUIRED: Final = 407
_FORBIDDEN: Final = (403, 405)


class ProxyFailed(Exception):
    """The proxy is misconfigured or did not open the connection. The message says why."""


class ForwardProxy(NamedTuple):
    variable: str
    encrypted: bool
    host: str
    port: int
    login: str  # USER:PASSWORD, or empty

    def __str__(self) -> str:
        return f"the proxy {host_and_port(self.host, self.port)} ({self.variable})"

    @property
    def headers(self) -> dict[str, str]:
        """Return a Basic Proxy-Authorization header if the proxy's URL has a user, or else no headers."""
        if not self.login:
            return {}
        return {"Proxy-Authorization": f"Basic {base64.b64encode(self.login.encode()).decode()}"}

    def problem(self, status: int, target: str, challenge: str = "", location: str = "") -> str:
        """Explain the proxy's error response to a request for `target`. `challenge` is its Proxy-Authenticate."""
        if status == _LOGIN_REQUIRED and challenge and not _BASIC.search(challenge):
            scheme = challenge.split(maxsplit=1)[0].rstrip(",")
            return f"{self} requires {scheme} authentication, which is not supported; {_ADVICE}"
        if status == _LOGIN_REQUIRED and self.login:
            return f"{self} rejected the user or password; encode characters such as @ and : as %40 and %3A"
        if status == _LOGIN_REQUIRED:
            return f"{self} requires a user and password: http://USER:PASSWORD@{self.host}:{self.port}"
        if status in _FORBIDDEN:
            return f"{self} refuses connections to {target} ({status}), as many allow only port 443; {_ADVICE}"
        if location:
            return f"{self} redirects to {location}; open that page in a browser first"
        return f"{self} cannot connect to {target} (HTTP {status}); {_ADVICE}"


_ADVICE: Final = "ask the proxy's administrator, or add the host to NO_PROXY if it is reachable directly"


def host_and_port(host: str, port: int) -> str:
    """Format an address as HOST:PORT, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def proxy_for(scheme: str, host: str, port: int) -> ForwardProxy | None:
    """Return the proxy that the environment sets for this server, or None. Raises ProxyFailed if it is unusable.

    Loopback hosts and the hosts in NO_PROXY get no proxy.
    """
    if not any(name.lower().endswith("_proxy") for name in os.environ):
        return None
    from urllib.request import getproxies_environment  # noqa: PLC0415 - takes 30 ms, and is rarely needed

    known = getproxies_environment()
    kind = next((kind for kind in _VARIABLES[scheme] if known.get(kind)), None)
    if kind is None or _is_direct(host, port, known.get("no", "")):
        return None
    return _parse(known[kind], f"{kind}_proxy" if f"{kind}_proxy" in os.environ else f"{kind}_proxy".upper())


def _is_direct(host: str, port: int, exceptions: str) -> bool:
    """Return True if the host is a loopback host or matches `exceptions`, the value of NO_PROXY."""
    host = host.lower().rstrip(".")
    entries = [*_LOOPBACK, *exceptions.lower().replace(",", " ").split()]
    return any(_matches(entry, host) or _matches(entry.removesuffix(f":{port}"), host) for entry in entries)


def _matches(entry: str, host: str) -> bool:
    """Return True if the NO_PROXY entry is the host, its domain, its network, or `*`."""
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    name = entry.removeprefix("*").strip(".")
    return not name or f".{host}".endswith(f".{name}".removesuffix(":"))


def _parse(text: str, variable: str) -> ForwardProxy:
    url = text if "://" in text else f"http://{text}"
    try:
        parts = urlsplit(url)
        host = parts.hostname
        port = parts.port
    except ValueError:
        host = None
        port = None
        parts = urlsplit(url.partition("://")[0] + "://")
    if parts.scheme.startswith("socks"):
        raise ProxyFailed(f"{variable} names a SOCKS proxy, which is not supported; {_ADVICE}")
    if parts.scheme not in _PORTS or not host:  # don't print the value: it may contain a password
        raise ProxyFailed(f"{variable} should be http://HOST:PORT, or http://USER:PASSWORD@HOST:PORT")
    login = "" if parts.username is None else f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    return ForwardProxy(variable, parts.scheme == "https", host, port or _PORTS[parts.scheme], login)
