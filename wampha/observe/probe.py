"""A liveness probe for container images without a shell: `python -m wampha.observe.probe [URL]`.

It exits with 0 if the response has status 200. Otherwise it prints the problem and exits with 1.
It runs every few seconds, so it imports as little as possible.
"""

from __future__ import annotations

import socket
import sys
from typing import Final

from wampha.names.urls import shown_url

LIVEZ: Final = "http://127.0.0.1:9180/livez"
TIMEOUT_S: Final = 4.0  # for each socket operation; shorter than the timeout of the image's health check
_HEAD_BYTES_MAX: Final = 4096


def ask(url: str) -> str | None:
    """Request `url` (http://host:port/path). Return None for status 200, or else a one-line error message."""
    address, slash, path = url.removeprefix("http://").partition("/")
    host, colon, port = address.rpartition(":")
    if not (url.startswith("http://") and host and colon and port.isdecimal()):
        return f"{shown_url(url)} must have the form http://host:port/path"
    request = f"GET {slash}{path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    try:
        with socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_S) as connection:
            connection.sendall(request.encode())
            line = connection.makefile("rb").readline(_HEAD_BYTES_MAX).decode("latin-1").rstrip()
    except OSError as error:
        return f"{shown_url(url)} does not respond: {error}"
    status = line.split(" ")[1:2]
    return None if status == ["200"] else f"{shown_url(url)} responded with {line!r}"


def main() -> None:
    problem = ask(sys.argv[1] if len(sys.argv) > 1 else LIVEZ)
    if problem:
        sys.exit(problem)


if __name__ == "__main__":
    main()
