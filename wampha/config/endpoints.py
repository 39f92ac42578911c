"""Parse and validate Twisted endpoint strings and host:port addresses."""

from __future__ import annotations

import difflib
import ipaddress
import os
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from twisted.internet.endpoints import serverFromString
from twisted.python.failure import Failure
from zope.interface.exceptions import Invalid

from wampha.names.hosts import canonical_host
from wampha.system.supported import SOCKET_PATH_BYTES_MAX

MONITORING_ENDPOINT: Final = "tcp:9180:interface=127.0.0.1"  # the default
# The endpoint types that accept connections. Twisted has others, such as stdio.
_KINDS: Final = ("tcp", "tcp6", "unix", "ssl", "systemd")
_ADDRESS: Final = re.compile(
    r"(?:\[(?P<ipv6>[0-9A-Fa-f:.]+)\]|(?P<host>[A-Za-z0-9_]([A-Za-z0-9._-]*[A-Za-z0-9.])?)):(?P<port>[0-9]{1,5})"
)
# An IPv6 interface with unescaped colons, which an endpoint string treats as separators.
_BARE_IPV6: Final = re.compile(r"(?P<before>.*:interface=)\[?(?P<address>[0-9A-Fa-f:.]+)\]?(?P<behind>:\w+=.*)?")
PORT_MAX: Final = 65535
_IPV6_ONLY: Final = Path("/proc/sys/net/ipv6/bindv6only")  # with 0, the interface "::" includes IPv4


@dataclass(frozen=True, slots=True)
class BindAddress:
    """The address that an endpoint binds: a port and an interface ("" means all), or a Unix socket path."""

    port: int | None = None
    interface: str = ""
    path: str | None = None

    @property
    def is_local(self) -> bool:
        """True for a Unix socket or a loopback interface."""
        return self.path is not None or is_loopback(self.interface)

    def covers(self, other: BindAddress) -> bool:
        """Return True if this address has a wildcard interface that keeps `other` from binding the same port."""
        if self.port is None or self.port != other.port or sys.platform != "linux":  # BSD lets both bind
            return False
        if ":" in other.interface:
            return self.interface == "::"
        if self.interface == "::":
            return os.access(_IPV6_ONLY, os.R_OK) and _IPV6_ONLY.read_text().strip() == "0"
        return self.interface in ("", "0.0.0.0")


class _Recorder:
    """A fake reactor that records the address that an endpoint would bind."""

    bound: BindAddress | None = None
    tls: Any = None  # the `CertificateOptions` of an `ssl:` endpoint

    def listenTCP(  # noqa: N802 - Twisted's name
        self, port: int, factory: object, backlog: int = 50, interface: str = ""
    ) -> None:
        self.bound = BindAddress(port=port, interface=interface)

    def listenSSL(  # noqa: N802 - Twisted's name
        self,
        port: int,
        factory: object,
        contextFactory: Any,  # noqa: N803 - Twisted's name
        backlog: int = 50,
        interface: str = "",
    ) -> None:
        contextFactory.getContext()
        self.tls = contextFactory
        self.bound = BindAddress(port=port, interface=interface)

    def listenUNIX(self, address: str, factory: object, **_options: Any) -> None:  # noqa: N802 - Twisted's name
        self.bound = BindAddress(path=address)


def bind_address(endpoint: str) -> BindAddress | None:
    """Return the address that an endpoint string would bind, or None for `systemd:`, where it is unknown.

    Binds nothing, but reads the certificate files of an `ssl:` endpoint. Raises ValueError with a message that starts
    with a verb, to follow the setting's name.
    """
    kind = endpoint.partition(":")[0]
    if kind not in _KINDS:
        raise ValueError(_unknown_kind(endpoint, kind))
    if kind == "systemd":
        return None
    recorder = _Recorder()
    parse: Any = serverFromString
    failures: list[Failure] = []
    try:
        parse(recorder, str(endpoint)).listen(None).addErrback(failures.append)
    except (ValueError, TypeError, LookupError, OSError, Invalid) as error:
        raise ValueError(f"is not a valid endpoint: {_ipv6_advice(endpoint) or _parser_message(error)}") from None
    except Exception:  # OpenSSL and Twisted raise their own types for bad files
        if kind != "ssl":
            raise
        raise ValueError("is not a valid endpoint: its key and certificate cannot be read, or do not match") from None
    bound = recorder.bound
    if bound is None:
        reason = failures[0].getErrorMessage() if failures else "it binds nothing"
        raise ValueError(f"is not a valid endpoint: {reason}")
    if bound.port is not None and not 0 <= bound.port <= PORT_MAX:
        raise ValueError(f"has port {bound.port}; ports go from 0 to {PORT_MAX}")
    if bound.path == "":
        raise ValueError("should name the path of the socket, as in unix:/run/wampha.sock")
    if bound.path is not None and (size := len(os.fsencode(bound.path))) > SOCKET_PATH_BYTES_MAX:
        raise ValueError(f"has a path of {size} bytes; a socket path may have at most {SOCKET_PATH_BYTES_MAX}")
    return bound


def certified_hosts(endpoint: str) -> list[str]:
    """Return the host names and IP addresses in the certificate of a valid `ssl:` endpoint."""
    from cryptography.x509 import DNSName, IPAddress, SubjectAlternativeName  # noqa: PLC0415 - slow

    recorder: Any = _Recorder()
    serverFromString(recorder, str(endpoint)).listen(None)  # type: ignore[no-untyped-call]  # of Twisted
    extensions = [each.value for each in recorder.tls.certificate.to_cryptography().extensions]
    names = next((each for each in extensions if isinstance(each, SubjectAlternativeName)), ())
    return [str(name.value) for name in names if isinstance(name, DNSName | IPAddress)]


def _unknown_kind(endpoint: str, kind: str) -> str:
    if kind.lower() in _KINDS:
        return f'begins with "{kind}"; write it in lowercase: "{kind.lower()}"'
    if near := difflib.get_close_matches(kind, _KINDS, n=1):
        return f'begins with "{kind}", which is not an endpoint type. Did you mean "{near[0]}"?'
    if kind.isdigit() and kind == endpoint:
        return f'should be a Twisted endpoint string. Did you mean "tcp:{kind}"?'
    if found := _ADDRESS.fullmatch(endpoint):
        version, host = ("6", found["ipv6"].replace(":", "\\:")) if found["ipv6"] else ("", found["host"])
        return f'should be a Twisted endpoint string. Did you mean "tcp{version}:{found["port"]}:interface={host}"?'
    return f'begins with "{kind}", which is not an endpoint type ({", ".join(_KINDS)})'


def _ipv6_advice(endpoint: str) -> str | None:
    """Suggest the corrected endpoint if its IPv6 `interface` has unescaped colons. Otherwise return None."""
    found = _BARE_IPV6.fullmatch(endpoint)
    try:
        address = str(ipaddress.IPv6Address(found["address"])) if found else ""
    except ValueError:
        address = ""
    if not found or not address:
        return None
    written = found["before"] + address.replace(":", "\\:") + (found["behind"] or "")
    return f"each colon in an IPv6 address needs a backslash. Did you mean {written}, without quotes?"


def _parser_message(error: Exception) -> str:
    """Reword an exception from Twisted's endpoint parser for the user. A TypeError means a wrong parameter."""
    if isinstance(error, TypeError):
        if wrong := re.search(r"keyword argument '(\w+)'", str(error)):
            return f'it has no parameter "{wrong[1]}"'
        return "it lacks a parameter, or has too many; the form is tcp:PORT:interface=ADDRESS"
    if wrong := re.search(r"invalid literal for int\(\).*: (.*)", str(error)):
        return f"{wrong[1]} is not a port number"
    return str(error)


def check_endpoint(endpoint: str) -> str:
    """Return the endpoint string unchanged. Raise ValueError if it is invalid."""
    bind_address(endpoint)
    return endpoint


def host_of(address: str) -> str:
    """Return the host of a `host:port` address, without the brackets of IPv6; raises ValueError."""
    found = _ADDRESS.fullmatch(address)
    if found is None or not 0 < int(found["port"]) <= PORT_MAX:
        raise ValueError(f"should be host:port with a port from 1 to {PORT_MAX}, e.g. 127.0.0.1:8071 or [::1]:8071")
    return found["ipv6"] or found["host"]


def check_address(address: str) -> str:
    """Return a well-formed `host:port` unchanged; raises ValueError."""
    host_of(address)
    return address


def is_loopback(host: str) -> bool:
    """Return True for `localhost` and loopback addresses. Other host names are not resolved."""
    if canonical_host(host) == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
