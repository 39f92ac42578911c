"""The headers by which HTTP proxies tell of their client: `X-Forwarded-For` and its like, and `Forwarded` (RFC 7239).

Each proxy adds the address that it sees at the end. So they are read from the right, past those that are trusted, to
the first that is not: that is the client, and what it has written itself stands to the left of it. If all are trusted,
it is the first. nginx (`real_ip_recursive`) and Envoy (`xff_trusted_cidrs`) do the same.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from wampha.transport.forwarded_client import HOST, ForwardedClient, ForwardingError, Peer, peer_of, shown

X_FORWARDED_FOR: Final = "x-forwarded-for"
_PROTO: Final = "x-forwarded-proto"
_HOST_NAMED: Final = "x-forwarded-host"
_PORT: Final = "x-forwarded-port"
FORWARDED: Final = "forwarded"

HEADERS: Final = frozenset((X_FORWARDED_FOR, FORWARDED))  # that may name the client
OF_PROXIES: Final = HEADERS | {_PROTO, _HOST_NAMED, _PORT, "x-real-ip"}

_HOPS_MAX: Final = 20  # proxies in a row: nobody has so many, and each costs time
_ENCRYPTED: Final = {"https": True, "wss": True, "http": False, "ws": False}
# One pair of `Forwarded` and what ends it. Addresses with a colon belong in quotes, which not all proxies know.
_PAIR: Final = re.compile(
    r"""[ \t]*(?:([!#$%&'*+.^_`|~0-9A-Za-z-]+)=("(?:[^"\\]|\\.)*"|[^",;\s]+))?[ \t]*([;,]|$)""", re.ASCII
)
_DIGITS: Final = re.compile("[0-9]{1,5}")
_ESCAPED: Final = re.compile(r"\\(.)")

Trusts = Callable[[Peer], bool]


def client_in(header: str, headers: Mapping[str, str], trusts: Trusts) -> ForwardedClient:
    """The client of a request whose proxy sends `header`, one of `HEADERS`; raises ForwardingError.

    `headers`: with names in lower case, and several lines of a name joined by commas.
    """
    if not headers.get(header, "").strip(" \t,"):
        raise ForwardingError(f"there is no {header.title()} header")
    return (_by_x_forwarded if header == X_FORWARDED_FOR else _by_forwarded)(headers, trusts)


def _by_x_forwarded(headers: Mapping[str, str], trusts: Trusts) -> ForwardedClient:
    """The other headers may have an entry for each proxy, or only one."""
    hops, peer = _client(_entries(headers[X_FORWARDED_FOR]), trusts)
    schemes, hosts, ports = (_entries(headers.get(name, "")) for name in (_PROTO, _HOST_NAMED, _PORT))
    port = ports[-min(hops, len(ports))] if ports else ""
    return ForwardedClient(
        peer,
        _is_encrypted(schemes[-min(hops, len(schemes))]) if schemes else None,
        _checked_host(hosts[-min(hops, len(hosts))]) if hosts else "",
        port if _DIGITS.fullmatch(port) else "",
    )


def _by_forwarded(headers: Mapping[str, str], trusts: Trusts) -> ForwardedClient:
    elements = _elements(headers[FORWARDED])
    hops, peer = _client([element.get("for", "") for element in elements], trusts)
    told = elements[-hops]
    return ForwardedClient(
        peer,
        _is_encrypted(told["proto"]) if "proto" in told else None,
        _checked_host(told["host"]) if "host" in told else "",
    )


def _client(addresses: Sequence[str], trusts: Trusts) -> tuple[int, Peer]:
    """How many proxies have added an address up to the client's, and that one."""
    for hops, text in enumerate(reversed(addresses), start=1):
        if not text:
            break
        peer = peer_of(text)
        if hops == len(addresses) or not trusts(peer):
            return hops, peer
        if hops == _HOPS_MAX:
            raise ForwardingError(f"more than {_HOPS_MAX} trusted proxies in a row")
    raise ForwardingError("it names no client")


def _entries(value: str) -> list[str]:
    return [entry for each in value.split(",") if (entry := each.strip())]


def _elements(value: str) -> list[dict[str, str]]:
    """One for each proxy; those without any pair do not count."""
    elements: list[dict[str, str]] = [{}]
    at = 0
    while at < len(value):
        found = _PAIR.match(value, at)
        if found is None:
            raise ForwardingError(f"{shown(value[at:])} is no part of a Forwarded header")
        name, given, end = found.groups()
        if name is not None:
            if name.lower() in elements[-1]:
                raise ForwardingError(f"{shown(name)} is given twice for one proxy")
            elements[-1][name.lower()] = _ESCAPED.sub(r"\1", given[1:-1]) if given[0] == '"' else given
        if end == ",":
            elements.append({})
        at = found.end()
    return [element for element in elements if element]


def _is_encrypted(scheme: str) -> bool:
    try:
        return _ENCRYPTED[scheme.lower()]
    except KeyError:
        raise ForwardingError(f"{shown(scheme)} is no scheme of a web address") from None


def _checked_host(text: str) -> str:
    if HOST.fullmatch(text) is None:
        raise ForwardingError(f"{shown(text)} is no host")
    return text
