"""Settings for the proxies that a listener trusts to report client addresses."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from typing import Annotated, Final, Literal

from pydantic import AfterValidator, Field

from wampha.base.key_marks import Live, PerNode
from wampha.config.section import Section

UNIX: Final = "unix"
PROXY_PROTOCOL: Final = "proxy-protocol"


def _check_proxy(text: str) -> str:
    if text == UNIX:
        return text
    try:
        return str(ipaddress.ip_network(text))
    except ValueError as problem:
        if "host bits" in str(problem):
            network = ipaddress.ip_network(text, strict=False)
            raise ValueError(f"is an address within a network; the network is {network}") from None
        raise ValueError(
            "should be an address, a network such as 10.1.0.0/16, or unix for all connections to a Unix socket"
        ) from None


def covers_all_addresses(addresses: Iterable[str]) -> bool:
    """Return True if the networks together cover all of IPv4 or all of IPv6."""
    try:
        networks = [ipaddress.ip_network(each) for each in addresses if each != UNIX]
    except ValueError:  # the schema reports the invalid address
        return False
    for version in (4, 6):
        of_version: list[ipaddress.IPv4Network] = [each for each in networks if each.version == version]  # type: ignore[misc]
        if any(each.prefixlen == 0 for each in ipaddress.collapse_addresses(of_version)):
            return True
    return False


class TrustedProxies(Section):
    """Load balancers and reverse proxies that may report the client's address. Reports from other peers are not
    trusted.
    """

    addresses: Live[PerNode[tuple[Annotated[str, AfterValidator(_check_proxy)], ...]]] = Field(
        min_length=1,
        max_length=100,
        description="addresses and networks of the proxies, such as 10.1.0.0/16; unix: every process that can "
        "connect to the listener's Unix socket",
    )
    header: Literal["x-forwarded-for", "forwarded", "proxy-protocol"] = Field(
        description="source of the client's address; the proxies must send it, and other sources are ignored. "
        "x-forwarded-for: that header, with X-Forwarded-Proto and X-Forwarded-Host; forwarded: the RFC 7239 header; "
        "proxy-protocol: HAProxy's PROXY protocol, version 1 or 2, sent before TLS and all other data"
    )
