"""Check the `Host` of requests to the monitoring port and to listeners on loopback, against DNS rebinding.

A web page can point its own domain at the node and then read the port's answers. Its requests still name that domain.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final

ANY_HOST: Final = ("*",)
PROGRAM_HEADER: Final = "Sec-Wampha-Client"  # browsers let no script set a header that starts with Sec-
# These names are not in public DNS.
_PRIVATE: Final = ("localhost", "*.localhost", "*.local", "*.internal", "*.home.arpa", "*.test", "*.svc")
_PORT: Final = re.compile(r":\d*\Z")


def is_allowed(host: str, patterns: Iterable[str] = ()) -> bool:
    """Return True if a request's `Host` header is safe from DNS rebinding.

    It is safe if it is an IP address, has no dot, is in a domain outside public DNS such as `.local`, or matches one of
    `patterns`.
    """
    name = _PORT.sub("", host).lower()
    if "." not in name:  # Compose, or a search domain
        return True
    try:
        ipaddress.ip_address(name.strip("[]"))
    except ValueError:
        return any(fnmatchcase(name.rstrip("."), each.lower().rstrip(".")) for each in (*_PRIVATE, *patterns))
    return True
