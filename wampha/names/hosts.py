"""Host names, compared as DNS compares them."""

from __future__ import annotations


def canonical_host(name: str) -> str:
    """Return a host name in lower case and without a final dot. Two names mean the same host if these are equal."""
    return name.lower().removesuffix(".")
