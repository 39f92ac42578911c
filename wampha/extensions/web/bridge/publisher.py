"""Path type `publisher`: publishes an event for each POST of `{"topic": ..., "args": [...], "kwargs": {...}}`."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final

from wampha.errors import AuthorizationFailed, NotAuthorized, PayloadSizeExceeded, Unavailable
from wampha.extensions.web.bridge.bridge import Bridge, error_document, members_of
from wampha.extensions.web.bridge.json_post import send_json
from wampha.extensions.web.refusal import Refused
from wampha.messages.model import Call, Error, InvalidPayload, Publish, Published
from wampha.messages.options import LIKE_RECEIVER_LIST, RECEIVER_LISTS
from wampha.routing.replies import PUBLISH
from wampha.routing.storage.event_keys import KEY_BYTES_MAX
from wampha.transport.http.local_client import Reply

# Crossbar answers 200 to a refused event, and its clients then fail on the missing id. These statuses show them that
# the request has failed.
_STATUS: Final[Mapping[str, HTTPStatus]] = {
    NotAuthorized.uri: HTTPStatus.FORBIDDEN,
    AuthorizationFailed.uri: HTTPStatus.SERVICE_UNAVAILABLE,
    PayloadSizeExceeded.uri: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    Unavailable.uri: HTTPStatus.SERVICE_UNAVAILABLE,
}
# How long an event may wait: for an authorizer, the session's rate limit, a slow node, or being stored.
PUBLISH_S: Final = 30.0
_KEYS: Final = ("topic", "args", "kwargs", "options")


class Publisher(Bridge):
    """Publishes an event per HTTP request. Responds with its publication id, or with an error status if refused.

    Success means that the event is on its way to all nodes that have subscribers, not that they have received it.
    """

    CODE = PUBLISH
    URI_KEY = "topic"
    OPTIONS = frozenset(("retain", "disclose_me"))  # besides the receiver lists

    def build_message(self, request_id: int, body: bytes, request: Any) -> Publish | Call | InvalidPayload:
        message = super().build_message(request_id, body, request)
        for key, value in members_of(body).items():
            if key not in _KEYS:
                _refuse_receiver_lists(key, bytes(value))
        return message

    def _options(self, requested: Mapping[str, Any]) -> dict[str, Any]:
        options = {**super()._options(requested), "acknowledge": True}
        for name in filter(LIKE_RECEIVER_LIST.match, requested):  # the parser refuses a misspelt or null one
            entries = requested[name]
            options[name] = entries if isinstance(entries, list | None) else [entries]
        key = requested.get("key")
        if type(key) is str and 0 < len(key.encode()) <= KEY_BYTES_MAX:
            options["_key"] = key
        elif key is not None:
            raise Refused(HTTPStatus.BAD_REQUEST, f"`options.key` must be a string of 1 to {KEY_BYTES_MAX} bytes.")
        return options

    @property
    def timeout_s(self) -> float:
        return PUBLISH_S

    def send_reply(self, request: Any, reply: Reply) -> None:
        if isinstance(reply, Published):
            send_json(request, {"id": reply.publication})
        elif isinstance(reply, Error):
            send_json(request, error_document(reply), _STATUS.get(reply.error, HTTPStatus.BAD_REQUEST))


def _refuse_receiver_lists(key: str, value: bytes) -> None:
    """Raise Refused if a body's unknown key is or contains a receiver list.

    Every subscriber would get the event. Other unknown keys are ignored, as in Crossbar.io.
    """
    if LIKE_RECEIVER_LIST.match(key):
        raise Refused(HTTPStatus.BAD_REQUEST, f"`{key:.80}` has no effect there. Move it into `options`.")
    for name in members_of(value):
        if name in RECEIVER_LISTS:
            raise Refused(HTTPStatus.BAD_REQUEST, f"`{name}` has no effect in `{key:.80}`. Move it into `options`.")
