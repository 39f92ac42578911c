"""Path type `webhook`: publishes the headers and text body of each POST to the path's topic."""

from __future__ import annotations

import hashlib
import hmac
from http import HTTPStatus
from typing import Any, Final

import msgspec

from wampha.config.paths import WebhookPath
from wampha.extensions.web.bridge.json_post import is_from_browser
from wampha.extensions.web.bridge.publisher import Publisher
from wampha.extensions.web.refusal import Refused
from wampha.messages.model import Call, InvalidPayload, Publish, Published
from wampha.transport.http.local_client import Reply

_SIGNATURE_HEADERS: Final = (("x-hub-signature-256", "sha256"), ("x-hub-signature", "sha1"))  # strongest first


class Webhook(Publisher):
    """Publishes an event with one argument, as Crossbar does: an object with `headers`, and `body` as a string."""

    settings: WebhookPath

    def check_content_type(self, request: Any) -> None:
        """Require JSON from browsers, since any page can make one post a form. Accept any type from other clients."""
        if is_from_browser(request):
            super().check_content_type(request)

    def build_message(self, request_id: int, body: bytes, request: Any) -> Publish | Call | InvalidPayload:
        """Check the GitHub signature, if configured, and build the PUBLISH. The body cannot set topic or options."""
        if self.settings.github_secret is not None:
            _check_github(request, self.settings.github_secret.encode(), body)
        headers = {
            name.decode("latin-1"): [value.decode("latin-1") for value in values]
            for name, values in request.requestHeaders.getAllRawHeaders()
            if name.lower() != b"cookie"  # a browser adds its login cookie, with which a subscriber could log in
        }
        try:
            args = msgspec.json.encode([{"headers": headers, "body": body.decode()}])
        except UnicodeDecodeError:
            raise Refused(HTTPStatus.BAD_REQUEST, "The body is not valid UTF-8.") from None
        options = self.with_context({"acknowledge": True}, request, len(args))
        return self.compose(request_id, self.settings.topic, options, args)

    def send_reply(self, request: Any, reply: Reply) -> None:
        """Respond with 202 and `success_response` if the event was published, or else with 500 and `error_response`."""
        settings = self.settings
        published = isinstance(reply, Published)
        body = (settings.success_response if published else settings.error_response).encode()
        request.setResponseCode(int(HTTPStatus.ACCEPTED if published else HTTPStatus.INTERNAL_SERVER_ERROR))
        request.send(body, "text/plain; charset=utf-8")


def _check_github(request: Any, secret: bytes, body: bytes) -> None:
    for name, algorithm in _SIGNATURE_HEADERS:
        given = request.getHeader(name)
        if given is not None:
            expected = f"{algorithm}={hmac.new(secret, body, getattr(hashlib, algorithm)).hexdigest()}"
            if hmac.compare_digest(expected.encode(), given.lower().encode()):
                return
            break
    raise Refused(HTTPStatus.UNAUTHORIZED, "The GitHub signature is missing or does not match `github_secret`.")
