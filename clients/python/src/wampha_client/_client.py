"""The client, apart from its framework."""

from __future__ import annotations

import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Self
from urllib.parse import urlsplit

from wampha_client._attachment import Attachment, Presence, Registration, Subscription
from wampha_client._feed import Feed
from wampha_client._host import LOG, Host, log_error
from wampha_client._link import Link, Lost
from wampha_client._login import EXPIRED, VIOLATION, Credentials, TokenFunction
from wampha_client._presence import Roster
from wampha_client._procedure import Procedure
from wampha_client._requests import Request, Requests
from wampha_client._scope import Interrupted, Outcome, Scope, attempt
from wampha_client._values import (
    CANCELED,
    Call,
    Cursor,
    Event,
    Invoke,
    Match,
    PresenceChange,
    Session,
    State,
    WampError,
    failure,
)
from wampha_client._wamp import Login

_RETRY_MIN_S: Final = 0.1
_ROUND_MAX_S: Final = 2.0  # the pauses of one round through all URLs, on average; calls wait 10 s for a backend
_TOKEN_RETRY_MAX_S: Final = 10.0
_STABLE_S: Final = 5.0  # a session that lasts this long resets the backoff


class BaseClient:
    """A connection to a Wampha cluster that outlasts its nodes. Use it only in the thread of its event loop."""

    def __init__(
        self,
        urls: Sequence[str],
        *,
        realm: str,
        token: TokenFunction | None = None,
        ticket: str | None = None,
        authid: str | None = None,
        on_error: Callable[[BaseException], object] = log_error,
        timeout_s: float = 30,
        heartbeat_s: float = 2,
        tls: Any = None,
    ) -> None:
        """Create a client, which connects after `start` or in `async with`.

        `token` returns a current token, and `ticket` is a fixed password. Without both, the client is anonymous.
        `on_error` gets the errors that belong to no request. `timeout_s` limits each request, including its wait for a
        connection. The client leaves a node that is silent for three times `heartbeat_s`. `tls` replaces the default
        for `wss` URLs: an `ssl.SSLContext` on asyncio, or a function from the host name to TLS options on Twisted.
        """
        if isinstance(urls, str) or not urls:
            raise TypeError("`urls` must be a list with at least one URL.")
        if not realm or not isinstance(realm, str):
            raise TypeError("`realm` must be the name of a realm.")
        if not (timeout_s > 0 and heartbeat_s > 0):
            raise ValueError("`timeout_s` and `heartbeat_s` must be positive numbers.")
        self._attachments: Final[dict[Attachment, None]] = {}  # oldest first
        self._listeners: Final[dict[object, Callable[[State], object]]] = {}  # a unique key -> listener
        self._urls: Final = [_websocket_url(url) for url in urls]
        self._realm: Final = realm
        self._tls: Final = tls
        self._host: Final = Host(timeout_s, heartbeat_s, on_error)
        self._credentials: Final = Credentials(self._host, token=token, ticket=ticket, authid=authid)
        self._requests: Final = Requests(self._host)
        self._scope: Final = Scope()
        self._finished: Final[Outcome[None]] = Outcome()
        self._connected: Outcome[Session] = Outcome()
        self._state: State = "connecting"
        self._session: Session | None = None
        self._link: Link | None = None
        self._former = ""  # for HELLO: the router ends that session before it opens the next one
        self._is_started = False
        self._is_attached = False  # the current session has got the attachments

    def _connect(self, link: Link, url: str, login: Login) -> Any:
        """Open a socket for the link. Return a Future or Deferred."""
        raise NotImplementedError

    def _check_loop(self) -> None:
        """Raise RuntimeError if a request from here would never be answered."""

    def __repr__(self) -> str:
        return f"<Client {self._state} realm={self._realm!r}>"

    @property
    def state(self) -> State:
        return self._state

    @property
    def session(self) -> Session | None:
        """The latest session. It stays while the client reconnects."""
        return self._session

    @property
    def error(self) -> BaseException | None:
        """The reason why the client is not connected. In the state `closed`, this is the router's refusal, if any."""
        return self._host.problem

    def on_state(self, listener: Callable[[State], object]) -> Callable[[], object]:
        """Call the listener after each change of `state`. Return a function that removes the listener."""
        self._listeners[key := object()] = listener
        return lambda: self._listeners.pop(key, None)

    def start(self) -> None:
        """Start to connect."""
        if self._scope.error:
            raise RuntimeError("This client is closed. Create a new one.")
        self._check_loop()
        if not self._is_started:
            self._is_started = True
            running = attempt(self._run)
            running.when_failed(lambda error: None if isinstance(error, Interrupted) else self._host.report(error))
            running.when_done(self._finish)

    async def __aenter__(self) -> Self:
        self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def ready(self) -> Awaitable[Session]:
        """Wait until the client is connected. Raises WampError if it is closed, or after `timeout_s`."""
        outcome = self._scope.guard(self._connected, self._host.timeout_s, lambda: self._host.timed_out("Connecting"))
        future: Awaitable[Session] = outcome.as_future()
        return future

    def call(
        self,
        procedure: str,
        *args: Any,
        kwargs: Mapping[str, Any] | None = None,
        repeatable: bool = False,
        timeout_s: float | None = None,
    ) -> Awaitable[Any]:
        """Call a procedure, at most once unless it is `repeatable`. Return its value, or a `Result` of several."""
        return self._request(Request.call(procedure, args, kwargs, repeatable=repeatable), timeout_s)

    def publish(
        self,
        topic: str,
        *args: Any,
        kwargs: Mapping[str, Any] | None = None,
        retain: bool = False,
        key: str | None = None,
        timeout_s: float | None = None,
    ) -> Awaitable[int]:
        """Publish an event at most once, after this client's earlier events. Return its publication id.

        An ordered history stores only this publisher's first event with a `key` on a topic. The default is random.
        """
        return self._request(Request.publication(topic, args, kwargs, retain=retain, key=key), timeout_s)

    def subscribe(
        self,
        topic: str,
        on_event: Callable[[Event], object],
        *,
        match: Match = "exact",
        on_missed: Callable[[], object] | None = None,
        cursor: Cursor | None = None,
        rewind: int = 0,
    ) -> Subscription:
        """Call `on_event` for each event, once and in order, or `on_missed` in place of events that may be lost.

        Start after a saved `cursor`, or else now, with up to `rewind` earlier events of an ordered history.
        """
        feed = Feed(self._host, topic, on_event, match=match, on_missed=on_missed, cursor=cursor, rewind=rewind)
        self._add(feed)
        return feed

    def presence(
        self, topic: str, on_change: Callable[[tuple[str, ...], PresenceChange], object] = lambda *_: None
    ) -> Presence:
        """Call `on_change` with the users who subscribe to a topic: once at the start, and after each change."""
        self._add(roster := Roster(self._host, topic, on_change))
        return roster

    def register(
        self,
        procedure: str,
        handler: Callable[[Call], object],
        *,
        match: Match = "exact",
        invoke: Invoke = "single",
        replace: bool = False,
    ) -> Registration:
        """Answer the calls of a procedure with the handler's result.

        Any `invoke` but `single` shares the procedure. `replace` takes it from its current callees, after each login.
        """
        if any(isinstance(each, Procedure) and each.uri == procedure for each in self._attachments):
            raise ValueError(f"This client has already registered {procedure}. Unregister it first.")
        options = {"match": match, "invoke": invoke, "force_reregister": bool(replace) or None}
        self._add(registered := Procedure(self._host, procedure, handler, options))
        return registered

    def close(self) -> Awaitable[None]:
        """Leave the router for good, and fail the unanswered requests. No handler starts afterwards."""
        self._stop()
        if not self._is_started:
            self._finish()
        future: Awaitable[None] = self._finished.as_future()
        return future

    def closed(self) -> Awaitable[None]:
        """Wait until the client is closed. Raises WampError if the router has refused or ended its login for good."""
        outcome: Outcome[None] = Outcome()
        self._finished.when_done(lambda: outcome.settle(error=self.error))
        future: Awaitable[None] = outcome.as_future()
        return future

    def _request(self, request: Request, timeout_s: float | None) -> Awaitable[Any]:
        self._check_loop()
        future: Awaitable[Any] = self._requests.add(request, timeout_s)
        return future

    def _add(self, attachment: Attachment) -> None:
        if self._is_started:
            self._check_loop()
        self._attachments[attachment] = None
        attachment.ended.when_done(lambda: self._attachments.pop(attachment))
        if self._scope.error:
            attachment.end(self._scope.error)
        elif self._link is not None and self._is_attached:
            _attach_all([attachment], self._link)

    async def _run(self) -> None:
        """Connect to one node after the other, until the client is closed."""
        attempts = failures = 0
        while not self._scope.error:
            started, pause_max_s = time.monotonic(), _ROUND_MAX_S / len(self._urls)
            try:
                link = await self._open(self._urls[attempts % len(self._urls)])
            except Exception as error:
                if self._scope.error:
                    return
                self._host.problem, pause_max_s = error, _TOKEN_RETRY_MAX_S
                self._host.report(error)
            else:
                await self._serve(link)
                if link.reason.uri == EXPIRED:
                    pause_max_s = _TOKEN_RETRY_MAX_S
                if link.joined.value and time.monotonic() - started > _STABLE_S:
                    failures = 0
            with suppress(WampError):
                await self._scope.sleep(min(_RETRY_MIN_S * 2 ** (failures / 2), pause_max_s) * (0.5 + random.random()))
            attempts, failures = attempts + 1, min(failures + 1, 20)

    async def _open(self, url: str) -> Link:
        ticket = await self._credentials.prepare(self._scope)
        login = Login(self._realm, self._credentials.authid, ticket, self._former)
        if self._scope.error:
            raise self._scope.error
        link = self._link = Link(url, self._host.heartbeat_s)
        link.joined.when_done(lambda: None if link.error or self._scope.error else self._joined(link))
        try:
            link.open(self._connect(link, url, login))
        except Exception:
            link.drop("Cannot connect.")
            raise
        return link

    async def _serve(self, link: Link) -> None:
        """Wait for the end of the connection, and prepare for the next one."""
        with suppress(Lost):
            await link.ended
        self._is_attached = False
        if link.joined.value is not None:
            self._former = link.former
        if self._connected.is_done:
            self._connected = Outcome()
        for attachment in self._attachments:
            attachment.lost()
        self._requests.lost(link)
        if self._scope.error:
            return
        if self._credentials.is_final(link.reason, had_session=link.joined.value is not None):
            self._stop(link.reason)
            return
        self._host.problem = link.reason
        LOG.info("Connecting again after %s", link.reason)
        if link.reason.uri in (EXPIRED, VIOLATION):
            self._host.report(link.reason)
        if self._session and not self._scope.error:
            self._set_state("reconnecting")

    def _joined(self, link: Link) -> None:
        self._session, self._host.problem, self._is_attached = link.joined.value, None, True
        _attach_all(list(self._attachments), link)
        self._requests.joined(link)
        self._host.notify(self._credentials.keep_alive, link)
        self._keep_asking(link)
        if not self._scope.error:
            self._set_state("connected")
            self._connected.settle(self._session)

    def _keep_asking(self, link: Link) -> None:
        """Make the node show a sign of life at each heartbeat. An error is an answer too."""
        asked: Outcome[dict[str, Any]] | None = None

        def answered(answer: Outcome[dict[str, Any]], feeds: list[Feed]) -> None:
            for feed in feeds if answer.value else ():
                feed.advance(link, answer.value)

        def ask() -> None:
            nonlocal asked
            if asked is None or asked.is_done:
                feeds = [each for each in self._attachments if isinstance(each, Feed) and each.cursor]
                # With a topic, the call succeeds even in a realm without ordered histories.
                answer = asked = link.position(None if feeds else "wampha.heartbeat")
                answer.when_done(lambda: answered(answer, feeds))

        link.on_heartbeat = ask

    def _stop(self, refusal: WampError | None = None) -> None:
        if self._scope.error:
            return
        reason = refusal or failure(CANCELED, "The client is closed.")
        self._host.problem = refusal
        self._requests.close(reason)
        self._scope.end(reason)
        for attachment in list(self._attachments):
            attachment.end(reason)
        self._set_state("closed")
        if refusal:
            self._host.report(refusal)
        if self._link is not None:
            self._link.leave()

    def _finish(self) -> None:
        """Release everything. Called when `_run` has ended, also if asyncio has canceled it."""
        self._stop()
        if self._link is not None:
            self._link.drop("The client is closed.")
        self._requests.fail_all()
        self._finished.settle()

    def _set_state(self, state: State) -> None:
        if state != self._state:
            self._state = state
            for listener in list(self._listeners.values()):
                if state == self._state:  # an earlier listener may have closed the client
                    self._host.notify(listener, state)


def _attach_all(attachments: list[Attachment], link: Link) -> None:
    """Attach in two passes, so that the router can confirm all subscriptions together."""
    for attachment in attachments:
        attachment.prepare(link)
    for attachment in attachments:
        attachment.attach(link)


def _websocket_url(text: str) -> str:
    parts = urlsplit(text.strip())
    scheme = parts.scheme.replace("http", "ws")
    if scheme not in ("ws", "wss") or not parts.hostname or parts.port == 0:
        raise ValueError(f"{text!r} is no WebSocket URL. Write it like ws://127.0.0.1:8080/ws.")
    return parts._replace(scheme=scheme).geturl()
