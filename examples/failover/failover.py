"""A WAMP client that fails over between Wampha's nodes. It works with Autobahn|Python, on Twisted and on asyncio.

Copy this file into your application. Wampha's docs/guide/failover.md explains it.
"""

from __future__ import annotations

import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

import txaio
from autobahn.exception import Disconnected
from autobahn.wamp import ApplicationError, PublishOptions, SubscribeOptions, TransportLost
from autobahn.wamp.protocol import ApplicationSession

CHECK_S = 2.0  # ask the node for its position this often
TIMEOUT_S = 5.0  # leave a node that takes longer to answer
LOST = (TransportLost, Disconnected)
TEMPORARY = ("wamp.error.unavailable", "wamp.error.authorization_failed")  # another node or attempt may succeed


class Cursor(NamedTuple):
    """A place in an ordered history."""

    position: int
    epoch: Any


class Event(NamedTuple):
    """An event of a followed topic."""

    topic: str
    args: list[Any]
    kwargs: dict[str, Any]
    cursor: Cursor


class Client:
    """Subscriptions, publications and calls that outlast the sessions of a `Component`."""

    def __init__(self, component: Any) -> None:
        self._feeds: list[_Feed] = []
        self._requests: dict[Any, _Request] = {}  # future -> unanswered publication or call, oldest first
        self._session: Any = None
        component.on("join", self._joined)
        component.on("leave", self._left)

    def follow(
        self,
        topic: str,
        on_event: Callable[[Event], Any],
        on_missed: Callable[[], Any],
        match: str = "exact",
        cursor: Cursor | None = None,
    ) -> Any:
        """Call `on_event` once for each event of an ordered history, in order, or `on_missed` for events that are gone.

        Start after a saved `cursor`, or else now. The returned future completes once the topic is live.
        """
        feed = _Feed(topic, match, on_event, on_missed, txaio.create_future(), *cursor or ())
        self._feeds.append(feed)
        if self._session:
            txaio.as_future(self._attach, feed, self._session)
        return feed.started

    def publish(self, topic: str, *args: Any) -> Any:
        """Store an event once, after this client's earlier events, and return its `Publication`. This needs a login."""
        options = PublishOptions(acknowledge=True, exclude_me=False, transaction_hash=secrets.token_hex(16))
        return self._request(lambda session: session.publish(topic, *args, options=options), repeatable=True)

    def call(self, procedure: str, *args: Any) -> Any:
        """Call a procedure at most once. If the connection breaks before the answer, fail with wamp.error.canceled."""
        return self._request(lambda session: session.call(procedure, *args), repeatable=False)

    def call_repeatable(self, procedure: str, *args: Any) -> Any:
        """Call a procedure that is safe to run twice. If the connection breaks, call it again at the next node."""
        return self._request(lambda session: session.call(procedure, *args), repeatable=True)

    def _request(self, send: Callable[[Any], Awaitable[Any]], *, repeatable: bool) -> Any:
        future = txaio.create_future()
        self._requests[future] = _Request(send, repeatable)
        if self._session:
            txaio.as_future(self._send, future, self._session)
        return future

    def _joined(self, session: Any, details: Any) -> None:
        self._session = session
        for feed in list(self._feeds):
            txaio.as_future(self._attach, feed, session)
        for future in list(self._requests):
            txaio.as_future(self._send, future, session)
        txaio.as_future(self._watch, session)

    def _left(self, session: Any, details: Any) -> None:
        self._session = None
        ApplicationSession.onDisconnect(session)  # fail all pending requests, which a Component leaves pending forever

    async def _send(self, future: Any, session: Any) -> None:
        request = self._requests[future]
        try:
            settle, outcome = txaio.resolve, txaio.is_called(future) or await request.send(session)
        except LOST:
            if request.repeatable:
                return
            message = "The connection was lost. The call may have run."
            settle, outcome = txaio.reject, ApplicationError("wamp.error.canceled", message)
        except Exception as error:
            settle, outcome = txaio.reject, error
        del self._requests[future]
        if not txaio.is_called(future):  # the application may have canceled it
            settle(future, outcome)

    async def _attach(self, feed: _Feed, session: Any) -> None:
        try:
            await feed.attach(session)
        except LOST:
            pass
        except ApplicationError as error:
            if error.error in TEMPORARY:
                session.disconnect()
                return
            self._feeds.remove(feed)
            if txaio.is_called(feed.started):
                session.leave()  # end the component, so that the topic does not just fall silent
                raise
            txaio.reject(feed.started, error)

    async def _watch(self, session: Any) -> None:
        """Keep asking, because a client does not notice that a machine has lost power. An error is an answer too."""
        while session is self._session:
            timer = txaio.call_later(TIMEOUT_S, session.disconnect)
            with suppress(ApplicationError, *LOST):
                now = await session.call("wampha.history.position")
                for feed in self._feeds:
                    feed.advance(session, now["position"], now["epoch"])
            with suppress(ValueError):  # Twisted's error for a timer that has fired
                timer.cancel()
            await txaio.sleep(CHECK_S)


class _Request(NamedTuple):
    send: Callable[[Any], Awaitable[Any]]
    repeatable: bool


@dataclass(eq=False)
class _Feed:
    """A followed topic, and the place in its history up to which the application has all events."""

    topic: str
    match: str
    on_event: Callable[[Event], Any]
    on_missed: Callable[[], Any]
    started: Any  # a future
    position: int | None = None
    epoch: Any = None
    live: Any = None  # the session in which this feed has caught up

    async def attach(self, session: Any) -> None:
        """Subscribe and hold the live events. Deliver the stored ones, page by page, and then the held ones."""
        held: deque[dict[str, Any]] = deque()

        def on_live(*args: Any, _details: Any, **kwargs: Any) -> None:
            event = {"publication": _details.publication, "topic": _details.topic, "args": args, "kwargs": kwargs}
            (self._deliver if self.live is session else held.append)(event)

        options = SubscribeOptions(match=self.match, details_arg="_details")
        subscription = await session.subscribe(on_live, self.topic, options)
        while await self._read_page(session, subscription.id):
            held.clear()  # the next pages include these events
        while held:
            self._deliver(held.popleft())
        self.live = session
        if not txaio.is_called(self.started):
            txaio.resolve(self.started, None)

    async def _read_page(self, session: Any, subscription: int) -> bool:
        """Return True if another page must follow."""
        try:
            page = await session.call("wampha.history.resume", subscription, self.position, self.epoch)
        except ApplicationError as error:
            if error.error not in TEMPORARY:
                raise
            await txaio.sleep(CHECK_S)
            return True
        starts = page["missed"] or self.position is None
        if page["missed"]:
            txaio.as_future(self.on_missed)
        for event in page["events"]:
            self._deliver(event)
        self.position, self.epoch = page["position"], page["epoch"]
        return page["more"] or starts

    def advance(self, session: Any, position: int, epoch: Any) -> None:
        """The node sends its position after all earlier events. So a quiet topic keeps up with the history."""
        if self.live is session and self.epoch == epoch:
            self.position = max(self.position, position)

    def _deliver(self, event: dict[str, Any]) -> None:
        if event["publication"] > self.position:
            self.position = event["publication"]
            args, kwargs = list(event.get("args") or ()), event.get("kwargs") or {}
            # as_future accepts coroutines, and an exception there cannot interrupt the catch-up.
            txaio.as_future(self.on_event, Event(event["topic"], args, kwargs, Cursor(self.position, self.epoch)))
