"""Verify the https servers to which a node or component sends requests."""

from __future__ import annotations

from typing import Any

from twisted.web.client import BrowserLikePolicyForHTTPS, HostnameCachingHTTPSPolicy


def https_policy() -> Any:
    """Return a policy for Twisted's `Agent` that reads the system's CAs once for each host.

    The default policy reads them for each connection, which blocks the event loop for several milliseconds.
    """
    default: Any = BrowserLikePolicyForHTTPS
    return HostnameCachingHTTPSPolicy(default())
