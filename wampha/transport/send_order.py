"""Restore the order of messages that a long-poll client sends in concurrent HTTP requests.

Autobahn|JS sends without waiting for responses, and a browser uses up to six connections, so messages overtake each
other. WAMP requests are numbered (basic profile, "IDs"), so an early one can wait briefly for its predecessors. A
client that skips ids pays that delay once per gap. Random ids, which early libraries used, are not reordered.

A browser also silently repeats a request when a reused connection closes without a response. The same message with the
same id is therefore a duplicate, except for the parts of a progressive call.
"""

from __future__ import annotations

import re
from typing import Any, Final, Protocol

from wampha.transport.backpressure import Reactor

_NUMBERED: Final = re.compile(rb"\s*\[\s*(16|32|34|48|49|64|66)\s*,\s*([0-9]{1,16})\s*,")  # type and request id
_CANCEL: Final = b"49"  # has the id of its CALL
_HELLO: Final = re.compile(rb"\s*\[\s*1\s*,")
_GOODBYE: Final = re.compile(rb"\s*\[\s*6\s*,")
_PROGRESS: Final = re.compile(rb'"progress"\s*:\s*true')
_AHEAD_MAX: Final = 100  # an id further ahead comes from a client that does not number sequentially
_OPTIONS_BYTES: Final = 1000  # `progress` is searched for in this many bytes at the start of a message
WAIT_S: Final = 1.0  # wait for a missing request, which may need a new connection first
LAST_S: Final = 0.1  # GOODBYE has no id, so it waits this long for earlier messages


class OrderedReceiver(Protocol):
    def handle_request(self, request: Any) -> None:
        """Route an HTTP request's WAMP message. `SendOrder` calls this after sorting requests by WAMP request id."""

    def skip_duplicate(self, request: Any) -> None:
        """Answer an HTTP request with success, but don't route its WAMP message: that message has arrived before."""


class SendOrder:
    """Reorders one long-poll client's JSON messages by request id.

    A message waits about 1 s for each gap in the ids before it. Messages that carry no request id of the client, such
    as YIELD, pass at once. Only GOODBYE waits 0.1 s, so that earlier messages can arrive.
    """

    def __init__(self, reactor: Reactor, receiver: OrderedReceiver) -> None:
        self._reactor: Final = reactor
        self._receiver: Final = receiver
        self._known: Final[dict[int, int]] = {}  # request id -> hash, for the latest messages
        self._next = 1
        self._early: Final[list[tuple[int, int, bool, Any]]] = []  # id, arrival number, new_id, request
        self._arrived = 0
        self._timer: Any = None

    def add(self, message: bytes, request: Any) -> None:
        """Pass the HTTP `request` with this WAMP `message` to the receiver, in request id order. Skip a duplicate."""
        numbered = _NUMBERED.match(message)
        if numbered is not None:
            number = int(numbered[2])
            new_id = numbered[1] != _CANCEL
            if new_id and self._is_duplicate(number, message):
                self._receiver.skip_duplicate(request)
            else:
                self._add_numbered(number, new_id, request)
        elif _GOODBYE.match(message):
            self._reactor.callLater(LAST_S, self._deliver_goodbye, request)
        else:
            if _HELLO.match(message):
                self._next = 1
                self._known.clear()
            self._receiver.handle_request(request)

    def _is_duplicate(self, number: int, message: bytes) -> bool:
        """Record the message. Return True if it repeats one of the last 100 and is not part of a progressive call."""
        if _PROGRESS.search(message, 0, _OPTIONS_BYTES):
            return False
        previous = self._known.get(number)
        self._known[number] = hash(message)
        if len(self._known) > _AHEAD_MAX:
            del self._known[next(iter(self._known))]
        return previous == self._known.get(number)

    def _add_numbered(self, number: int, new_id: bool, request: Any) -> None:
        ahead = number - self._next + (not new_id)
        if not 0 < ahead <= _AHEAD_MAX:
            self._deliver(number, new_id, request)
            self._deliver_ready()
            return
        self._arrived += 1
        self._early.append((number, self._arrived, new_id, request))
        self._early.sort(key=lambda each: each[:2])
        if self._timer is None:
            self._timer = self._reactor.callLater(WAIT_S, self._skip_gap)

    def _deliver(self, number: int, new_id: bool, request: Any) -> None:
        if new_id and number >= self._next:
            self._next = number + 1
        self._receiver.handle_request(request)

    def _deliver_ready(self) -> None:
        """Deliver the buffered requests for which all lower request ids have arrived."""
        while self._early and self._early[0][0] - self._next + (not self._early[0][2]) <= 0:
            number, _, new_id, request = self._early.pop(0)
            self._deliver(number, new_id, request)
        if not self._early and self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _skip_gap(self) -> None:
        """Stop waiting for the first gap in the request ids, and deliver the requests up to the next gap."""
        self._timer = None
        if self._early:
            number, _, new_id, _ = self._early[0]
            self._next = max(self._next, number + (not new_id))
            self._deliver_ready()
        if self._early and self._timer is None:
            self._timer = self._reactor.callLater(WAIT_S, self._skip_gap)

    def _deliver_goodbye(self, request: Any) -> None:
        self.stop()
        self._receiver.handle_request(request)

    def stop(self) -> None:
        """Deliver all buffered requests, regardless of gaps."""
        while self._early:
            number, _, new_id, request = self._early.pop(0)
            self._deliver(number, new_id, request)
        self._deliver_ready()
