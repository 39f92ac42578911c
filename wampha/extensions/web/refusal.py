"""The exception that refuses an HTTP request."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from wampha.errors import WamphaError


class Refused(WamphaError):
    """The request is refused. The client gets this status and message."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status: Final = status
