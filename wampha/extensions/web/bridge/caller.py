"""Path type `caller`: calls a procedure for each POST of `{"procedure": ..., "args": [...], "kwargs": {...}}`."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from msgspec import Raw

from wampha.config.paths import CallerPath
from wampha.extensions.web.bridge.bridge import Bridge, error_document, members_of, payload_fields
from wampha.extensions.web.bridge.json_post import send_json
from wampha.extensions.web.refusal import Refused
from wampha.messages.model import Call, Error, InvalidPayload, Publish, Result
from wampha.messages.payload import Untranscodable
from wampha.names.uri import is_reserved
from wampha.routing.replies import CALL
from wampha.transport.http.local_client import Reply

_KEYS: Final = ("procedure", "args", "kwargs", "options")


class Caller(Bridge):
    """Responds with the call's result or error. A WAMP ERROR also gets status 200, as Crossbar's clients expect."""

    settings: CallerPath
    CODE = CALL
    URI_KEY = "procedure"
    OPTIONS = frozenset(("disclose_me",))

    @property
    def timeout_s(self) -> float:
        return self.settings.timeout_s

    def build_message(self, request_id: int, body: bytes, request: Any) -> Publish | Call | InvalidPayload:
        message = super().build_message(request_id, body, request)
        if isinstance(message, Call) and is_reserved(message.procedure):
            self._refuse_unknown_names(body)
        return message

    def _refuse_unknown_names(self, body: bytes) -> None:
        """Raise Refused for a key or option that the bridge would ignore. It may be meant to limit a kill."""
        document = members_of(body)
        options = members_of(bytes(document.get("options", b"")))
        unknown = [name for name in document if name not in _KEYS]
        unknown += [name for name in options if name not in self.OPTIONS]
        if unknown:
            raise Refused(
                HTTPStatus.BAD_REQUEST,
                f"{unknown[0]!r:.80} is unknown. The keys are {', '.join(_KEYS)}, and the only option is disclose_me. "
                "Put the procedure's own options into `args` or `kwargs`.",
            )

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
