"""Lets operators watch events, publish and call, with the permissions of their WAMP role.

POST /watch?realm=R&topic=T[&match=M][&stored=1]   subscribes, and returns the number of the watch
GET  /events?watch=N                               returns the events since the last request, or a sample of them
POST /unwatch?watch=N
POST /publish?realm=R&topic=T[&retain=1]           the body is [args] or [args, kwargs]
POST /call?realm=R&procedure=P                     the same body

Responses carry `args` and `kwargs` as strings of JSON, so that no client's payload can make a response unreadable.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Final

import msgspec

from wampha.admin.http.actions import Action
from wampha.admin.http.payloads import PAYLOAD_SHOWN_MAX, payload_json
from wampha.admin.http.server import HttpRequest, HttpResponse, Respond, Routes, json, text
from wampha.errors import NotAuthorized, ProtocolViolation, Unavailable
from wampha.extensions.dashboard.operator_session import OperatorSession
from wampha.extensions.dashboard.row_actions import history_obstacle
from wampha.extensions.interface import Host
from wampha.limits import KIB
from wampha.messages.headers import Unwanted
from wampha.messages.model import Call, Error, Event, InvalidPayload, Published, Result, Subscribed
from wampha.messages.payload import Family, Payload, Transcoder
from wampha.messages.serializers import JsonSerializer
from wampha.messages.writing import JsonWriter
from wampha.names.uri import EXACT
from wampha.routing.meta.history_events import GET_EVENTS
from wampha.routing.replies import CALL, PUBLISH, SUBSCRIBE
from wampha.transport.http.local_client import NoReply, Reply

_WATCHES_MAX: Final = 32  # on one node
_SAMPLE_MAX: Final = 50  # events per response; further ones are only counted
_SAMPLE_BYTES_MAX: Final = 256 * KIB  # payload per response
WATCH_IDLE_S: Final = 30.0  # a watch ends if its page does not ask for this long
_STATUS: Final = {NotAuthorized.uri: HTTPStatus.FORBIDDEN, Unavailable.uri: HTTPStatus.SERVICE_UNAVAILABLE}
_NO_WATCH: Final = text(
    "This watch has ended, because the page was inactive or offline. Start it again.", HTTPStatus.GONE
)


class _StoredEvent(msgspec.Struct):
    """An event in the result of `wamp.subscription.get_events`. Its payload stays JSON, so that numbers stay exact."""

    timestamp: str
    topic: str
    details: dict[str, Any]
    args: msgspec.Raw = msgspec.Raw(b"[]")
    kwargs: msgspec.Raw = msgspec.Raw(b"{}")


class Watch(OperatorSession):
    """An operator's subscription for the dashboard's live view of a topic.

    Between two calls of `take`, it keeps only the first events, up to a limit, and counts the rest as skipped.
    """

    def __init__(self, host: Host, request: HttpRequest) -> None:
        super().__init__(host, request)
        self.queue: Final[list[Event]] = []  # the router appends events here, then calls `flush`
        self.asked_at = host.clock.now()
        self._topic: Final = request.query.get("topic", "")
        self._match: Final = request.query.get("match") or EXACT
        self._sample: list[dict[str, Any]] = []
        self._bytes = 0
        self._skipped = 0

    @property
    def group(self) -> Any:
        return self

    def frame(self, event: Event) -> Event:
        """Return the event unserialized, because most events of a busy topic are never shown."""
        return event

    def send(self, message: Any) -> None:
        if isinstance(message, Event):  # a retained event
            self.queue.append(message)
            self.flush()
        else:
            super().send(message)

    def flush(self) -> None:
        self._skipped += len(self.queue)
        for event in self.queue:
            if len(self._sample) >= _SAMPLE_MAX or self._bytes >= _SAMPLE_BYTES_MAX:
                break
            self._skipped -= 1
            self._bytes += min(len(event.payload.data), PAYLOAD_SHOWN_MAX)
            self._sample.append(self._describe(event))
        self.queue.clear()

    def _describe(self, event: Event) -> dict[str, Any]:
        return {
            "at_ms": self._host.clock.wall_ms(),
            "topic": event.details.get("topic", self._topic),
            "publisher": event.details.get("publisher_authid"),
            "retained": event.details.get("retained") is True,
            **payload_json(event.payload),
        }

    def read_history(self, subscription: int, callback: Callable[[dict[str, Any]], None]) -> None:
        """Call `callback` with the subscription's latest stored events, in the format of `_history_json`."""
        if obstacle := history_obstacle(self._host.router, self.operator, self._realm, self._match, self._topic):
            callback({"note": obstacle})
            return
        arguments = b'[%d,%d],{"reverse":true}' % (subscription, _SAMPLE_MAX)
        call = Call(2, {}, GET_EVENTS, Payload(Family.JSON, 2, arguments))  # the result has the call's format
        self.ask(call, lambda reply: callback(_history_json(reply)))

    def recall(self, unwanted: Unwanted) -> int:
        """Drop all events that the dashboard has not fetched yet, and return their number.

        The router calls this when the operator's role has lost a permission. The filter `unwanted` is ignored.
        """
        self.flush()
        count = len(self._sample)
        self._sample = []
        self._skipped += count
        return count

    def take(self) -> dict[str, Any]:
        """Return the events kept since the last call and the number of skipped ones, and reset both."""
        taken = {"events": self._sample, "skipped": self._skipped}
        self._sample = []
        self._bytes = 0
        self._skipped = 0
        self.asked_at = self._host.clock.now()
        return taken


class Live:
    """The HTTP routes with which operators watch events, publish and call.

    Each watched topic, publication and call gets its own WAMP session.
    """

    def __init__(self, host: Host) -> None:
        self._watches: dict[str, Watch] = {}  # by number
        self._host: Final = host
        self._serializer: Final = JsonSerializer(
            limits=host.limits, counters=host.counters, writer=JsonWriter(Transcoder())
        )
        self._numbers: Final = itertools.count(1)

    def routes(self) -> Routes:
        watch = Action(self._watch, ("realm",), options=("topic", "match"), flags=("stored",))
        publish = Action(self._publish, ("realm", "topic"), flags=("retain",), has_body=True)
        return {
            "/watch": {"POST": watch},
            "/events": {"GET": self._events},
            "/unwatch": {"POST": Action(self._unwatch, ("watch",))},
            "/publish": {"POST": publish},
            "/call": {"POST": Action(self._call, ("realm", "procedure"), has_body=True)},
        }

    def _publish(self, request: HttpRequest, respond: Respond) -> None:
        options = {"acknowledge": True, **({"retain": True} if request.flag("retain") else {})}
        self._ask_once(request, respond, [PUBLISH, 1, options, request.query["topic"]])

    def _call(self, request: HttpRequest, respond: Respond) -> None:
        self._ask_once(request, respond, [CALL, 1, {}, request.query["procedure"]])

    def _ask_once(self, request: HttpRequest, respond: Respond, head: list[Any]) -> None:
        message = self._message(request, head)
        if isinstance(message, HttpResponse):
            respond(message)
            return
        session = OperatorSession(self._host, request)

        def on_reply(reply: Reply) -> None:
            session.finish()
            respond(_response(reply, is_call=head[0] == CALL))

        session.ask(message, on_reply)

    def _message(self, request: HttpRequest, head: list[Any]) -> Any:
        """Build a WAMP message from `head`, its leading elements, and the arguments in the HTTP request's body.

        Return an HttpResponse with an error instead if the request is invalid, or the operator has no role.
        """
        operator = request.operator
        if operator is None or operator.role is None:
            return text("This needs a WAMP role. Give the operator a `role` in monitoring.auth.", HTTPStatus.FORBIDDEN)
        try:
            payload = msgspec.json.decode(request.body or b"[]", type=list[msgspec.Raw])
            message = self._serializer.parse(msgspec.json.encode([*head, *payload]))  # applies a client's limits
        except (ValueError, RecursionError, ProtocolViolation) as error:
            return text(f"The request is invalid: {error}. The body must be [args] or [args, kwargs].", 400)
        return text(str(message.error), HTTPStatus.BAD_REQUEST) if isinstance(message, InvalidPayload) else message

    # ---- watching

    def _watch(self, request: HttpRequest, respond: Respond) -> None:
        stored = request.flag("stored")
        options = {"match": request.query.get("match") or EXACT, "get_retained": stored}
        message = self._message(request, [SUBSCRIBE, 1, options, request.query.get("topic", "")])
        if isinstance(message, HttpResponse):
            respond(message)
            return
        if len(self._watches) >= _WATCHES_MAX:  # an ended watch stays only to report why it ended
            self._watches = {number: watch for number, watch in self._watches.items() if not watch.ended}
        if len(self._watches) >= _WATCHES_MAX:
            respond(text(f"This node already has {_WATCHES_MAX} watches. Stop one, or use another node.", 429))
            return
        number = str(next(self._numbers))
        watch = self._watches[number] = Watch(self._host, request)
        self._expire(number)

        def on_reply(reply: Reply) -> None:
            if not isinstance(reply, Subscribed):
                self._end(number)
                respond(_response(reply))
            elif stored:
                watch.read_history(reply.subscription, lambda found: respond(json({"watch": number, **found})))
            else:
                respond(json({"watch": number}))

        watch.ask(message, on_reply)

    def _expire(self, number: str) -> None:
        if watch := self._watches.get(number):
            left_s = watch.asked_at + WATCH_IDLE_S - self._host.clock.now()
            if left_s > 0:
                self._host.clock.call_later(left_s, self._expire, number)
            else:
                self._end(number)

    def _own(self, request: HttpRequest) -> Watch | None:
        watch = self._watches.get(request.query.get("watch", ""))
        return watch if watch is not None and watch.operator == request.operator else None

    def _events(self, request: HttpRequest, respond: Respond) -> None:
        watch = self._own(request)
        if watch is None:
            respond(_NO_WATCH)
        elif watch.ended:
            respond(text(*watch.ended))
        else:
            respond(json(watch.take()))

    def _unwatch(self, request: HttpRequest, respond: Respond) -> None:
        if self._own(request):
            self._end(request.query["watch"])
        respond(text("The watch has ended."))

    def _end(self, number: str) -> None:
        if watch := self._watches.pop(number, None):
            watch.finish()


def _response(reply: Reply, *, is_call: bool = False) -> HttpResponse:
    """Convert the router's reply to an HTTP response.

    A WAMP ERROR gets an HTTP error status. With `is_call` it gets status 200 instead, as it may be the callee's answer.
    """
    if isinstance(reply, Published):
        return json({"publication": reply.publication})
    if isinstance(reply, Result):
        return json(payload_json(reply.payload))
    if isinstance(reply, Error):
        if is_call:
            return json({"error": reply.error, **payload_json(reply.payload)})
        return text(_error_text(reply), _STATUS.get(reply.error, HTTPStatus.BAD_REQUEST))
    assert isinstance(reply, NoReply), "SUBSCRIBED is handled elsewhere"
    return text(*reply)


def _error_text(error: Error) -> str:
    """Return the text of an ERROR from the router: its first argument, or else its `message` detail or its URI."""
    return str(next(iter(error.payload.args()), None) or error.details.get("message") or error.error)


def _history_json(reply: Reply) -> dict[str, Any]:
    """Convert the reply to `wamp.subscription.get_events` to `{"history": [...]}`, with the oldest event first.

    If the call failed, return `{"note": ...}` with the reason.
    """
    if not isinstance(reply, Result):
        return {"note": _error_text(reply) if isinstance(reply, Error) else "The event history did not arrive."}
    args = msgspec.json.decode(reply.payload.as_list(), type=list[msgspec.Raw])[0]
    found = msgspec.json.decode(args, type=list[_StoredEvent | list[_StoredEvent]])
    events: list[_StoredEvent] = []
    for each in found:
        events += each if isinstance(each, list) else [each]  # Crossbar.io's format has all events in one list
    return {"history": [_stored_json(event) for event in reversed(events)]}


def _stored_json(event: _StoredEvent) -> dict[str, Any]:
    details = event.details
    payload = payload_json(Payload(Family.JSON, 2, b"%b,%b" % (event.args, event.kwargs)))
    if "unreadable" in details:
        payload = {"bytes": None, "note": f"The payload cannot be shown as JSON: {details['unreadable']}"}
    return {"at": event.timestamp, "topic": event.topic, "publisher": details.get("publisher_authid"), **payload}
