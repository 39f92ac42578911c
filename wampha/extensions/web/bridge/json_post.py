"""Check and answer POST requests with a JSON body, compatible with Crossbar.io's HTTP bridge.

Any web page can make a browser send a form, or a body without a content type, to any URL. So a browser's request needs
an allowed origin and `Content-Type: application/json`, which forces a CORS preflight.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from email.message import Message
from http import HTTPStatus
from typing import Any, Final

import msgspec
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from wampha.base.disruptions import Reason, User
from wampha.config.paths import BridgePath
from wampha.extensions.web.bridge.signature import SignatureVerifier
from wampha.extensions.web.context import WebContext
from wampha.extensions.web.cross_origin import answer_preflight, check_origin, header_of, page_origin
from wampha.extensions.web.origin import origin_of
from wampha.extensions.web.refusal import Refused

_JSON: Final = "application/json"
_METHODS: Final = (b"POST", b"PUT")
_ALLOWED: Final = "POST, PUT, OPTIONS"
_UTF_8: Final = ("utf-8", "utf8")
_BROWSER_HEADERS: Final = ("sec-fetch-site", "sec-fetch-mode")  # a page cannot suppress these or `Origin`
RETRY_S: Final = 1  # for Retry-After; about the duration of an election
_REFUSED: Final = Reason(
    "bridge_requests_failed",
    "the HTTP bridge refused requests, or got no reply to them in time",
    "read the error in the response's body, and correct the request or the path's settings",
)


class JsonPost(Resource):
    """The base class of paths that accept a JSON document and respond with one."""

    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(self, context: WebContext[BridgePath]) -> None:
        super().__init__()
        settings = context.settings
        service = context.service
        self.service: Final = service
        self.body_bytes_max: Final[int] = min(settings.body_bytes_max, service.limits.message_bytes_max)
        self.user: Final = User(settings.realm, f"HTTP bridge as {settings.role}")  # its path may be a secret
        self._origins: Final = service.origins
        self._networks: Final = [ipaddress.ip_network(network) for network in settings.networks]  # empty allows all
        self._only_tls: Final = settings.only_tls
        self._verifier: SignatureVerifier | None = None
        if settings.key is not None:
            assert settings.secret is not None, "the schema requires both"
            self._verifier = SignatureVerifier(
                key=settings.key, secret=settings.secret, tolerance_s=settings.timestamp_tolerance_s
            )

    def handle(self, body: bytes, request: Any) -> None:
        """Start handling a request that passed all checks. Respond now or later, or raise Refused."""
        raise NotImplementedError

    def check_content_type(self, request: Any) -> None:
        """Raise Refused unless the content type is JSON in UTF-8. Clients other than browsers may omit the header."""
        header = header_of(request, "content-type")
        # PHP's Guzzle 5 sends no content type for a string body, and some bridge libraries use it.
        if not header and not is_from_browser(request):
            return
        message = Message()
        message["Content-Type"] = header
        if message.get_content_type() != _JSON:
            found = f", not {header}" if header else ""
            raise Refused(HTTPStatus.BAD_REQUEST, f"The Content-Type must be {_JSON}{found}.")
        if str(message.get_param("charset", "utf-8")).lower() not in _UTF_8:
            raise Refused(HTTPStatus.BAD_REQUEST, "The charset must be UTF-8.")

    def render(self, request: Any) -> int:
        request.setHeader("Cache-Control", "no-store")
        try:
            check_origin(request, self._origins)
            if request.method == b"OPTIONS":
                answer_preflight(request, _ALLOWED)
            else:
                self.handle(self._checked_body(request), request)
        except Refused as refused:
            self.refuse(request, refused.status, str(refused))
        return NOT_DONE_YET

    def refuse(self, request: Any, status: HTTPStatus, error: str, uri: str = "") -> None:
        """Respond with an error message, in the JSON format that Crossbar's bridge clients expect."""
        if request.method in _METHODS:  # crawlers and health checks send the others
            self._count_refusal(status, error, uri)
        send_json(request, {"error": error, "args": [], "kwargs": {}}, status)

    def on_oversized(self, _request: Any) -> None:
        cause = f"The body has more than {self.body_bytes_max} bytes; see the path's `body_bytes_max`."
        self._count_refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, cause)

    def _count_refusal(self, status: HTTPStatus, error: str, uri: str = "") -> None:
        self.service.counters.problems.count(_REFUSED, self.user, uri, f"HTTP {status.value}: {error}")

    def _checked_body(self, request: Any) -> bytes:
        """Return the body. Raise Refused for a wrong method, content type, network or signature, or missing TLS."""
        if request.method not in _METHODS:
            request.setHeader("Allow", _ALLOWED)
            raise Refused(HTTPStatus.METHOD_NOT_ALLOWED, "Send a JSON document with POST.")
        self.check_content_type(request)
        self._check_connection(request)
        body: bytes = request.content.read()
        if self._verifier is not None:
            self._verifier.check(request.args, body, self.service.clock.wall_ms() / 1000)
        return body

    def _check_connection(self, request: Any) -> None:
        origin = origin_of(request)
        if self._only_tls and not origin.encrypted:
            raise Refused(HTTPStatus.FORBIDDEN, "This path requires TLS. Use https.")
        if self._networks and not self._is_allowed(origin.address):
            raise Refused(HTTPStatus.FORBIDDEN, "Your IP address is not in this path's `networks` setting.")

    def _is_allowed(self, address: str) -> bool:
        try:
            host = ipaddress.ip_address(address)
        except ValueError:  # a Unix socket
            return False
        if isinstance(host, ipaddress.IPv6Address) and host.ipv4_mapped is not None:
            host = host.ipv4_mapped
        return any(host in network for network in self._networks)


def send_json(request: Any, document: Mapping[str, Any], status: HTTPStatus = HTTPStatus.OK) -> None:
    """Respond with a JSON object, whose values may be `msgspec.Raw`."""
    request.setResponseCode(int(status))
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        request.setHeader("Retry-After", str(RETRY_S))
    request.send(msgspec.json.encode(document), f"{_JSON}; charset=UTF-8")


def is_from_browser(request: Any) -> bool:
    """Return True if a browser sent the request, possibly on behalf of another site's page."""
    return bool(page_origin(request)) or any(header_of(request, name) for name in _BROWSER_HEADERS)
