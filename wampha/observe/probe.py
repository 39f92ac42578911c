"""A liveness probe for container images without a shell: `python -m wampha.observe.probe [URL]`.

It exits with 0 if the response has status 200. Otherwise it prints the problem and exits with 1.
It runs every few seconds, so it imports little beyond the standard library.
"""

from __future__ import annotations

import sys
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, InvalidURL
from typing import Final
from urllib.parse import urlsplit, urlunsplit

from wampha.names.urls import shown_url

LIVEZ: Final = "http://127.0.0.1:9180/livez"
TIMEOUT_S: Final = 4.0  # for each socket operation; shorter than the timeout of the image's health check


def ask(url: str) -> str | None:
    """Request `url` (http://host:port/path). Return None for status 200, or else a one-line error message."""
    try:
        parts = urlsplit(url)
        if parts.scheme != "http" or not parts.hostname or not parts.port:
            raise ValueError(url)
        with closing(HTTPConnection(parts.hostname, parts.port, TIMEOUT_S)) as connection:
            connection.request("GET", urlunsplit(("", "", parts.path, parts.query, "")))
            response = connection.getresponse()
    except (ValueError, InvalidURL):
        return f"{shown_url(url)} must have the form http://host:port/path"
    except HTTPException as error:
        return f"{shown_url(url)} responded with no valid HTTP: {type(error).__name__}"
    except OSError as error:
        return f"{shown_url(url)} does not respond: {error}"
    return None if response.status == HTTPStatus.OK else f"{shown_url(url)} responded with status {response.status}"


def main() -> None:
    problem = ask(sys.argv[1] if len(sys.argv) > 1 else LIVEZ)
    if problem:
        sys.exit(problem)


if __name__ == "__main__":
    main()
