"""The base of all that the client sets up again in each session, and the application's handles for it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, Protocol

from wampha_client._host import Host
from wampha_client._scope import Outcome, Scope, run
from wampha_client._values import CANCELED, UNAVAILABLE, Event, WampError, failure

if TYPE_CHECKING:  # the layer for Autobahn must load without `websockets`
    from wampha_client._link import Link

# A router cancels the open calls of a session just before it ends that session. A procedure may belong to this
# client's previous session, or to another backend that will stop.
_TEMPORARY: Final = (UNAVAILABLE, CANCELED, "wamp.error.authorization_failed", "wamp.error.procedure_already_exists")


class Subscription(Protocol):
    """A subscription to events or to presence."""

    def ready(self) -> Awaitable[None]:
        """Wait until it is in effect. Raises WampError if the router refuses it, or after the client's `timeout_s`."""

    def unsubscribe(self) -> None: ...


class EventSubscription(Subscription, Protocol):
    """The result of `subscribe`."""

    def earlier(self, count: int = 50) -> Awaitable[list[Event]]:
        """Scroll back in an ordered history: return up to `count` events that precede all that you have, oldest first.

        The list is empty at the history's start. After `on_missed`, it starts again before the next event.
        """


class Presence(Subscription, Protocol):
    """The result of `presence`."""

    @property
    def users(self) -> tuple[str, ...]:
        """The authids of the topic's subscribers, sorted."""


class Registration(Protocol):
    """The result of `register`."""

    def ready(self) -> Awaitable[None]:
        """Wait until it is in effect. Raises WampError if the router refuses it, or after the client's `timeout_s`."""

    def unregister(self) -> None: ...


class Attachment(Scope):
    """A subscription or registration. Its scope ends when it is removed or refused."""

    def __init__(self, host: Host, uri: str, handler: Callable[..., object]) -> None:
        if not isinstance(uri, str) or not callable(handler):
            raise TypeError("Pass the URI as a string, and then the handler as a function.")
        super().__init__(host.loop)
        self.uri: Final = uri
        self._host: Final = host
        self._handler: Final = handler
        self._undo: Callable[[], object] | None = None  # removes it from the current session
        self._live: Outcome[None] = Outcome()
        self._link: Link | None = None
        self._is_revoked = False  # since the start of `_set_up`
        self._on_refused: Callable[[WampError], object] | None = None  # gets a final refusal in place of `on_error`
        self.is_removed = False  # by the application

    @property
    def purpose(self) -> object:
        """A key that stays equal if the application's code makes this attachment again."""
        return type(self), self.uri, getattr(self._handler, "__code__", type(self._handler))

    def renew(self) -> None:
        """Return to the first state, for another run of the client."""
        self.ended = Outcome()
        self._live = Outcome()
        self._undo = None

    def prepare(self, link: Link) -> None:
        """Send the requests that must precede `_set_up`."""

    async def _set_up(self, link: Link) -> None:
        """Set it up. The first request goes out before any `await`, so that it precedes the application's next one."""
        raise NotImplementedError

    def attach(self, link: Link, *, is_retry: bool = False) -> None:
        """Set it up in this session, and try again after temporary errors."""
        if self.error or link.error:
            return
        if is_retry:
            self.prepare(link)
        self._link = link
        self._is_revoked = False
        outcome = run(self._set_up(link))
        outcome.when_done(lambda: self._attached(link, outcome.error, is_retry=is_retry))

    def _attached(self, link: Link, error: BaseException | None, *, is_retry: bool) -> None:
        if self.error or link.error:
            return
        if error is None and not self._is_revoked:
            self._live.settle()
            return
        self._detach()
        if error is None or self._is_revoked:
            self.attach(link, is_retry=True)
            return
        if isinstance(error, WampError):
            error = failure(error.uri, f"{self.uri}: {error.message}")
        if isinstance(error, WampError) and error.uri in _TEMPORARY:
            link.sleep(self._host.heartbeat_s / 2).when_done(lambda: self.attach(link, is_retry=True))
        else:
            self.end(error)
        if self.error and self._on_refused and isinstance(error, WampError):
            self._host.notify(self._on_refused, error)
        elif self.error or not is_retry:
            self._host.report(error)

    def _revoked(self) -> None:
        """Ask for it again, now or after a running `_set_up`. The router refuses it, or it continues."""
        self._is_revoked = True
        if self._link is not None and self._live.is_done and not self.error:
            self._detach()
            self.lost()
            self.prepare(self._link)
            self.attach(self._link)

    def _refresh(self) -> None:
        """Set it up again in the current session, if any. The router keeps it meanwhile, so presence stays."""
        if self._link is not None and self._live.is_done and (undo := self._undo):
            self.lost()
            self.attach(self._link, is_retry=True)
            undo()

    def is_live_on(self, link: Link) -> bool:
        return self._live.is_done and self._link is link

    def lost(self) -> None:
        self._undo = None
        if self._live.is_done:
            self._live = Outcome()

    def ready(self) -> Awaitable[None]:
        host = self._host
        outcome = self.guard(self._live, host.timeout_s, lambda: host.timed_out(f"Setting up {self.uri}"))
        return self.loop.future(outcome)

    def _remove(self) -> None:
        self.is_removed = True
        self._detach()
        self.end(failure(CANCELED, f"{self.uri} was removed."))

    def _detach(self) -> None:
        undo = self._undo
        self._undo = None
        if undo is not None:
            undo()
