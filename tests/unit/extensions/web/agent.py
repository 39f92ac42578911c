"""A fake of the HTTP client that proxy paths use."""

from __future__ import annotations

from typing import Any

from twisted.internet import defer
from twisted.web.http_headers import Headers


class Agent:
    """A fake of Twisted's Agent that records requests."""

    def __init__(self, *_: Any, **__: Any) -> None:
        self.asked: list[tuple[bytes, bytes, Headers, Any]] = []
        self.answers: list[defer.Deferred[Any]] = []

    def request(self, *asked: Any) -> defer.Deferred[Any]:
        self.asked.append(asked)
        self.answers.append(defer.Deferred())
        return self.answers[-1]
