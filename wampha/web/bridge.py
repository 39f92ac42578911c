"""What the paths of the types `publisher` and `caller` have in common: from a JSON document to a message and back."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any, ClassVar, Final

import msgspec
from msgspec import Raw

from wampha.errors import ProtocolViolation
from wampha.messages.model import Call, Error, Publish, Uncarried
from wampha.messages.payload import Family, Payload, Transcoder, Untranscodable
from wampha.messages.serializers import JsonSerializer
from wampha.messages.writing import JsonWriter
from wampha.web.bridge_session import BridgeSession, Reply, Unanswered
from wampha.web.context import WebContext
from wampha.web.exchange import Exchange
from wampha.web.json_post import JsonPost, answer, refuse
from wampha.web.refusal import Refused
from wampha.web.signature import Signatures

# What PHP makes of an empty map is an empty list, and what says nothing in Python says nothing here.
_NOTHING: Final = (b"", b"null", b"[]", b"{}", b'""', b"false", b"0")


class _Document(msgspec.Struct):
    """A request to publish or to call."""

    topic: str | None = None
    procedure: str | None = None
    args: Raw = Raw()
    kwargs: Raw = Raw()
    options: Raw = Raw()


_read: Final = msgspec.json.Decoder(_Document).decode


class Bridge(JsonPost):
    """Sends one message for each request, by the session that the path has at this node."""

    CODE: ClassVar[int]  # of the message
    SUBJECT: ClassVar[str]  # the key of its URI
    OPTIONS: ClassVar[frozenset[str]]  # what a document may ask for; all else is ignored, as by Crossbar
    LISTS: ClassVar[frozenset[str]] = frozenset()  # those that are lists, and may be given as their only entry

    def __init__(self, context: WebContext) -> None:
        """The settings are a `config.paths.BridgePath`."""
        settings, service = context.settings, context.service
        super().__init__(
            origins=service.origins,
            bytes_max=min(settings.body_bytes_max, service.limits.message_bytes_max),
            signatures=_signatures(settings),
            networks=[ipaddress.ip_network(network) for network in settings.networks],
            only_tls=settings.only_tls,
            clock=service.clock,
        )
        self._timeout_s: Final[float] = self.timeout_s(settings)
        self._service: Final = service
        self._serializer: Final = JsonSerializer(
            limits=service.limits, counters=service.counters, writer=JsonWriter(Transcoder())
        )
        self._session: Final = BridgeSession(
            router=service.router,
            realm=settings.realm,
            role=settings.role,
            place=f"{settings.path} http json",
            clock=self._clock,
        )
        self._session.ended = self._try_again
        self._exchanges: Final[dict[Exchange, None]] = {}  # that have no answer yet

    @staticmethod
    def timeout_s(settings: Any) -> float:
        """Seconds for an answer to come."""
        raise NotImplementedError

    def reply(self, request: Any, reply: Reply) -> None:
        """Answer the HTTP request by what the router has said."""
        raise NotImplementedError

    def take(self, body: bytes, request: Any) -> None:
        """Send the message; raises Refused for a document that is none."""
        number = self._session.request()
        exchange = Exchange(
            message=self.message(number, body, request),
            request=number,
            told=lambda exchange, reply: self._told(exchange, request, reply),
            timeout_s=self._timeout_s,
            session=self._session,
            lease_gate=self._service.lease_gate,
            backpressure=self._service.backpressure,
            write_batcher=self._service.write_batcher,
            clock=self._clock,
        )
        self._exchanges[exchange] = None
        request.notifyFinish().addErrback(lambda _: self._abandoned(exchange))
        exchange.go()

    def _told(self, exchange: Exchange, request: Any, reply: Reply) -> None:
        if exchange not in self._exchanges:
            return  # the HTTP client has gone in this turn
        del self._exchanges[exchange]
        if isinstance(reply, Unanswered):
            refuse(request, reply.status, reply.sentence)
        else:
            self.reply(request, reply)

    def _abandoned(self, exchange: Exchange) -> None:
        self._exchanges.pop(exchange, None)
        exchange.abandon()

    def _try_again(self) -> None:
        """The session has ended, and with it what some of its messages waited for."""
        for exchange in self._exchanges:
            self._clock.call_later(0, exchange.go)

    def message(self, number: int, body: bytes, request: Any) -> Publish | Call | Uncarried:
        """What a request asks for, with this id; raises Refused."""
        try:
            document = _read(body)
            options = msgspec.json.decode(_part("options", document.options, b"{", "a map") or b"{}")
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused(HTTPStatus.BAD_REQUEST, f"The body is no JSON document of the right form: {error}.") from None
        subject = getattr(document, self.SUBJECT)
        if subject is None:
            raise Refused(HTTPStatus.BAD_REQUEST, f"The document has no `{self.SUBJECT}`.")
        args = _part("args", document.args, b"[", "a list")
        kwargs = _part("kwargs", document.kwargs, b"{", "a map")
        return self.compose(number, subject, self._options(options), args, kwargs)

    def compose(
        self, number: int, subject: str, options: Mapping[str, Any], args: bytes, kwargs: bytes = b""
    ) -> Publish | Call | Uncarried:
        """The message as if a client had sent it over WebSocket: so the same bounds and rules hold."""
        header = msgspec.json.encode([self.CODE, number, options, subject])[:-1]
        payload = [args or b"[]", kwargs] if kwargs else [args] if args else []
        try:
            message: Publish | Call | Uncarried = self._serializer.parse(b",".join([header, *payload]) + b"]")
        except ProtocolViolation as violation:
            raise Refused(HTTPStatus.BAD_REQUEST, f"{violation}.") from None
        return message

    def _options(self, given: Mapping[str, Any]) -> dict[str, Any]:
        options = {name: value for name, value in given.items() if name in self.OPTIONS and value is not None}
        return {
            name: [value] if name in self.LISTS and not isinstance(value, list) else value
            for name, value in options.items()
        }


def _part(name: str, raw: Raw, begins: bytes, kind: str) -> bytes:
    """Arguments as they stand in the document; empty if there are none."""
    data = bytes(raw).strip()
    if data in _NOTHING:
        return b""
    if not data.startswith(begins):
        raise Refused(HTTPStatus.BAD_REQUEST, f"`{name}` must be {kind}.")
    return data


def parts_of(payload: Payload) -> Iterable[tuple[str, Raw]]:
    """`args` and `kwargs` of an answer, as far as it has some; raises Untranscodable."""
    if payload.count:
        parts = msgspec.json.decode(b"[%b]" % payload.data_in(Family.JSON), type=list[Raw])
        for name, part, nothing in zip(("args", "kwargs"), parts, (b"[]", b"{}"), strict=False):
            if bytes(part) != nothing:
                yield name, part


def error_of(error: Error) -> bytes:
    """The document that tells of an ERROR."""
    try:
        parts = dict(parts_of(error.payload))
    except Untranscodable as problem:
        parts = {"args": Raw(msgspec.json.encode([str(problem)]))}
    return msgspec.json.encode({"error": error.error, "args": [], "kwargs": {}, **parts})


def respond(request: Any, document: Mapping[str, Any], status: HTTPStatus = HTTPStatus.OK) -> None:
    """Answer by a document; its values may be `Raw`."""
    answer(request, msgspec.json.encode(document), status)


def _signatures(settings: Any) -> Signatures | None:
    if settings.key is None:
        return None
    return Signatures(key=settings.key, secret=settings.secret, tolerance_s=settings.timestamp_tolerance_s)
