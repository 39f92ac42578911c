"""Keep the messages that have met a full queue, and publish them once it has room (protocol rule 179).

Before MQTT 5.0, only a close makes a client repeat a message. But a client that is closed each time gets no commands.
"""

from __future__ import annotations

from bisect import insort
from typing import Final, Protocol

import msgspec

from wampha.errors import RetryLater
from wampha.limits import KIB, MIB
from wampha.messages.model import Publish
from wampha.mqtt.wamp_side import WampSide
from wampha.mqtt.wire.packets import Refused
from wampha.routing.runtime.work import Steps, Task

_DELAYED_BYTES_MAX: Final = 1 * MIB  # of one connection; the last message may exceed this
_MESSAGE_BYTES: Final = 1 * KIB  # counted beside each payload
_RETRY_S: Final = 2.0
_PROBES: Final = 20  # in a row must get through before messages go together; one at a time might never catch up


class Receipt(msgspec.Struct, eq=False, gc=False):
    """A PUBACK, PUBREC or PUBCOMP that waits for the router or for earlier ones."""

    kind: int
    id: int
    reason: int | None = None  # None until the router has answered
    request: Publish | None = None  # as long as that
    is_delayed: bool = False  # its message has had to wait for room, so later receipts pass it


class Sender(Protocol):
    def send_again(self, request: Publish, receipt: Receipt) -> None:
        """Pass a message to the router, or raise RetryLater without any effect."""


class Owner(Protocol):
    """The session of a publisher."""

    def expects_messages(self) -> bool: ...

    def close(self, refused: Refused) -> None: ...


class _Message(msgspec.Struct, eq=False, gc=False):
    request: Publish
    receipt: Receipt

    @property
    def size(self) -> int:
        return len(self.request.payload.data) + _MESSAGE_BYTES


class DelayedMessages:
    """A connection's unacknowledged messages that wait for room, and the later ones on their topics.

    The topics take turns to send their oldest message as a *probe*. Once that gets through, the topic's others follow.
    The first of those are probes too, because a small message could overtake a larger one in an almost full queue.
    """

    def __init__(self, sender: Sender, owner: Owner, wamp: WampSide, refused: Refused) -> None:
        self.by_uri: Final[dict[str, list[_Message]]] = {}  # topic -> its messages, oldest first
        self.packet_ids: Final[set[int]] = set()  # of the messages without a final answer
        self._sender: Final = sender
        self._owner: Final = owner
        self._wamp: Final = wamp
        self._refused = refused  # the latest cause
        self._size = 0
        self._probe: _Message | None = None  # while the router has not answered
        self._open_uri = ""  # the topic whose probe got through, until the next refusal
        self._passed_probes = 0  # since the last refusal
        self._is_planned = False  # a timer or task will continue

    def add(self, request: Publish, receipt: Receipt, refused: Refused | None = None) -> None:
        """Keep a refused message, or one behind it. Close the connection if there are too many."""
        receipt.is_delayed = True
        self.packet_ids.add(receipt.id)
        if refused is not None:
            self._refused = refused
            self._passed_probes = 0
            self._open_uri = ""
        if self._probe is not None and self._probe.receipt is receipt:
            self._probe = None
        if self._size >= _DELAYED_BYTES_MAX:
            self._owner.close(self._refused)
            return
        self._insert(_Message(request, receipt))
        self._plan(_RETRY_S)

    def _insert(self, message: _Message) -> None:
        self._size += message.size
        insort(self.by_uri.setdefault(message.request.topic, []), message, key=lambda each: each.request.request)

    def has_original(self, request: Publish, packet_id: int) -> bool:
        """Return True if this message repeats a delayed one. Some libraries do that without a new connection."""
        messages = self._on_topic(request.topic)
        return any(each.receipt.id == packet_id and each.request.payload == request.payload for each in messages)

    def has_earlier(self, request: Publish) -> bool:
        """Return True if an earlier message on this one's topic is still delayed."""
        messages = self._on_topic(request.topic)
        return bool(messages) and messages[0].request.request < request.request

    def _on_topic(self, uri: str) -> list[_Message]:
        messages = self.by_uri.get(uri, [])
        if self._probe is not None and self._probe.request.topic == uri:
            return [self._probe, *messages]
        return messages

    def on_answered(self, receipt: Receipt) -> None:
        """Continue after a probe. Call this for each delayed message's final answer."""
        self.packet_ids.discard(receipt.id)
        if self._probe is not None and self._probe.receipt is receipt:
            self._open_uri = self._probe.request.topic
            self._probe = None
            self._passed_probes += 1
            self._plan(0)

    def clear(self) -> None:
        """Forget all messages. The client still has them, because none is acknowledged."""
        self.by_uri.clear()
        self._probe = None
        self._open_uri = ""

    def _plan(self, delay_s: float) -> None:
        if not self._is_planned and self._probe is None:
            self._is_planned = True
            self._wamp.host.clock.call_later(delay_s, self._await_turn)

    def _await_turn(self) -> None:
        self._wamp.host.work.run(DelayedMessages, Task(self._send_all(), failed=self._wamp.guest.failed))

    def _send_all(self) -> Steps:
        """Send messages until a probe waits for its answer, or one is refused."""
        refused = self._refused
        while self.by_uri and self._probe is None and self._refused is refused:
            if not (self._wamp.guest.is_valid and self._owner.expects_messages()):
                self._owner.close(refused)  # a client that only publishes may prefer an error to a wait
                return
            try:
                self._send_next()
            except RetryLater as later:
                self._wamp.after(later, self._await_turn)
                return
            yield None
        self._is_planned = False
        if self.by_uri:
            self._plan(_RETRY_S)

    def _send_next(self) -> None:
        uri = self._open_uri or next(iter(self.by_uri))
        if not self.by_uri[uri]:
            del self.by_uri[uri]
            self._open_uri = ""
            return
        message = self.by_uri[uri].pop(0)
        self._size -= message.size
        if not self._open_uri or self._passed_probes < _PROBES:
            self._probe = message
        try:
            self._sender.send_again(message.request, message.receipt)
        except RetryLater:
            self._probe = None
            self._insert(message)
            raise
        if uri in self.by_uri:  # another topic sends the next probe
            self.by_uri[uri] = self.by_uri.pop(uri)
