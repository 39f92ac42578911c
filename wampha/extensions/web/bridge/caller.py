"""Path type `caller`: calls a procedure for each POST of `{"procedure": ..., "args": [...], "kwargs": {...}}`."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from msgspec import Raw

from wampha.config.paths import CallerPath
from wampha.extensions.web.bridge.bridge import Bridge, error_document, payload_fields
from wampha.extensions.web.bridge.json_post import send_json
from wampha.messages.model import Error, Result
from wampha.messages.payload import Untranscodable
from wampha.routing.replies import CALL
from wampha.transport.http.local_client import Reply


class Caller(Bridge):
    """Responds with the call's result or error. A WAMP ERROR also gets status 200, as Crossbar's clients expect."""

    settings: CallerPath
    CODE = CALL
    URI_KEY = "procedure"
    OPTIONS = frozenset(("disclose_me",))

    @property
    def timeout_s(self) -> float:
        return self.settings.timeout_s

    def send_reply(self, request: Any, reply: Reply) -> None:
        if isinstance(reply, Error):
            send_json(request, error_document(reply))
        elif isinstance(reply, Result):
            try:
                parts = dict(payload_fields(reply.payload))
            except Untranscodable as problem:
                self.refuse(request, HTTPStatus.BAD_GATEWAY, f"The result cannot be converted to JSON: {problem}.")
            else:
                send_json(request, parts or {"args": Raw(b"[null]")})
