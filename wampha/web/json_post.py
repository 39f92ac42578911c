"""POST of a JSON document: who may send one, and what the answer looks like, as the HTTP bridge of Crossbar.io has it.

Any web page can make its visitors' browsers send a form, or a body without a content type, to any address. So a browser
is heard only if it had to ask before (`Content-Type: application/json`) and the page's origin is accepted here.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from wampha.routing.ports import Clock
from wampha.transport.browsers import Origins
from wampha.web.cross_origin import admit_page, answer_question, header_of, page_of
from wampha.web.origin import origin_of
from wampha.web.refusal import Refused
from wampha.web.signature import Signatures

_JSON: Final = "application/json"
_METHODS: Final = (b"POST", b"PUT")
_ALLOWED: Final = "POST, PUT, OPTIONS"
_UTF_8: Final = ("utf-8", "utf8")
_OF_BROWSERS: Final = ("sec-fetch-site", "sec-fetch-mode")  # pages cannot leave them out, nor `Origin`
RETRY_S: Final = 1  # an election takes that long

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class JsonPost(Resource):
    """A path that takes JSON documents and answers by others."""

    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(
        self,
        *,
        origins: Origins,
        bytes_max: int,
        signatures: Signatures | None,
        networks: Sequence[Network],
        only_tls: bool,
        clock: Clock,
    ) -> None:
        """`origins`: the web pages that are heard; `networks`: the addresses that are, all if there are none.

        `bytes_max`: the longest body that is taken; `signatures`: None, if requests need not be signed.
        """
        super().__init__()
        self._origins: Final = origins
        self.body_bytes_max: Final = bytes_max  # `web.request` sees to it
        self._signatures: Final = signatures
        self._networks: Final = tuple(networks)
        self._only_tls: Final = only_tls
        self._clock: Final = clock

    def take(self, body: bytes, request: Any) -> None:
        """Begin to answer a request that is granted, by `answer` or `refuse`; may raise Refused."""
        raise NotImplementedError

    def check_content_type(self, request: Any) -> None:
        """Raise Refused for a body that is no JSON, or that a browser may send for any page."""
        _check_content_type(request)

    def render(self, request: Any) -> int:
        """Twisted has a whole request."""
        request.setHeader("Cache-Control", "no-store")
        try:
            admit_page(request, self._origins)
            if request.method == b"OPTIONS":
                answer_question(request, _ALLOWED)
            else:
                self.take(self._read(request), request)
        except Refused as refused:
            refuse(request, refused.status, str(refused))
        return NOT_DONE_YET

    def _read(self, request: Any) -> bytes:
        """The body, if the request is granted."""
        if request.method not in _METHODS:
            request.setHeader("Allow", _ALLOWED)
            raise Refused(HTTPStatus.METHOD_NOT_ALLOWED, "Send a JSON document by POST.")
        self.check_content_type(request)
        self._check_connection(request)
        body: bytes = request.content.read()
        if self._signatures is not None:
            self._signatures.check(request.args, body, self._clock.wall_ms() / 1000)
        return body

    def _check_connection(self, request: Any) -> None:
        origin = origin_of(request)
        if self._only_tls and not origin.encrypted:
            raise Refused(HTTPStatus.FORBIDDEN, "Only requests over TLS are accepted here.")
        if self._networks and not self._is_near(origin.address):
            raise Refused(HTTPStatus.FORBIDDEN, "Requests from your address are not accepted here.")

    def _is_near(self, address: str) -> bool:
        try:
            host = ipaddress.ip_address(address)
        except ValueError:  # a Unix socket
            return False
        if isinstance(host, ipaddress.IPv6Address) and host.ipv4_mapped is not None:
            host = host.ipv4_mapped
        return any(host in network for network in self._networks)


def answer(request: Any, body: bytes, status: HTTPStatus = HTTPStatus.OK) -> None:
    """Answer by a JSON document."""
    request.setResponseCode(int(status))
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        request.setHeader("Retry-After", str(RETRY_S))
    request.setHeader("Content-Type", f"{_JSON}; charset=UTF-8")
    request.setHeader("X-Content-Type-Options", "nosniff")
    request.setHeader("Content-Length", str(len(body)))
    request.write(body)
    request.finish()


def refuse(request: Any, status: HTTPStatus, error: str, args: Sequence[Any] = ()) -> None:
    """Answer by an error in the form that clients of the bridge read: a URI or a sentence, and more words."""
    answer(request, msgspec.json.encode({"error": error, "args": args, "kwargs": {}}), status)


def is_of_browser(request: Any) -> bool:
    """Whether a browser has sent it, perhaps for a web page of somebody else."""
    return bool(page_of(request)) or any(header_of(request, name) for name in _OF_BROWSERS)


def _check_content_type(request: Any) -> None:
    kind, *parameters = [part.strip().lower() for part in header_of(request, "content-type").split(";")]
    # PHP's Guzzle 5 says nothing of a text that it sends, and libraries of the bridge were built upon it.
    if not kind and not is_of_browser(request):
        return
    if kind != _JSON:
        raise Refused(HTTPStatus.BAD_REQUEST, f"The Content-Type must be {_JSON}" + (f", not {kind}." if kind else "."))
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name.strip() == "charset" and value.strip(' "') not in _UTF_8:
            raise Refused(HTTPStatus.BAD_REQUEST, "The charset must be UTF-8.")
