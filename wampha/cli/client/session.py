"""A WAMP client session on top of Autobahn's transports.

Autobahn's own session class maps payloads to Python arguments, so it cannot distinguish a null result from an empty
one. `Session` passes the WAMP messages on unchanged.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final

import txaio

txaio.use_twisted()  # type: ignore[no-untyped-call]  # must precede the import of Autobahn's serializers

from autobahn.wamp import message as _message  # noqa: E402 - txaio comes first
from autobahn.wamp import role as _role  # noqa: E402
from twisted.internet import defer, task  # noqa: E402

from wampha.cli.client.authentication import Login, LoginError  # noqa: E402
from wampha.cli.client.target import Target, Url  # noqa: E402
from wampha.cli.escapes import one_line  # noqa: E402
from wampha.cli.exit_status import CommandFailed, Exit  # noqa: E402
from wampha.cli.values import format_payload  # noqa: E402
from wampha.names.uri import PROBE_ID  # noqa: E402

wamp: Any = _message  # untyped in Autobahn
role: Any = _role
GOODBYE_S: Final = 2.0  # timeout for the router's reply to GOODBYE
REPLY_S: Final = 20.0  # timeout for other replies, unless --connect-timeout is longer; a node's own are shorter
PROBE_S: Final = 8.0  # between checks of the router during a call; with REPLY_S, shorter than the WebSocket heartbeat

_PERMISSION_ERRORS: Final = ("wamp.error.not_authorized", "wamp.error.authorization_failed")
_TIMEOUT_ERRORS: Final = ("wamp.error.timeout",)
# After an ABORT with one of these reasons, another node or a later attempt may succeed.
TEMPORARY_REASONS: Final = ("wamp.error.unavailable", "wamp.close.system_shutdown", "wamp.error.system_shutdown")


class SessionLost(Exception):
    """The connection failed or closed. The message says why."""


class NoReply(CommandFailed):
    """The router did not answer a request in time."""


class JoinRefused(Exception):
    """The session could not join: the router sent ABORT, or the client rejected its challenge or signature."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(one_line(f"{reason}: {message}" if message else reason))
        self.reason: Final = reason


class ErrorReply(Exception):
    def __init__(self, uri: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        super().__init__(one_line(f"{uri}: {format_payload(args, kwargs)}" if args or kwargs else uri))
        self.uri: Final = uri

    def as_failure(self) -> CommandFailed:
        if self.uri in _PERMISSION_ERRORS:
            return CommandFailed(Exit.REFUSED, str(self))
        return CommandFailed(Exit.TIMEOUT if self.uri in _TIMEOUT_ERRORS else Exit.FAILED, str(self))


def _roles() -> dict[str, Any]:
    return {
        "publisher": role.RolePublisherFeatures(publisher_exclusion=True),
        "subscriber": role.RoleSubscriberFeatures(pattern_based_subscription=True, publisher_identification=True),
        "caller": role.RoleCallerFeatures(progressive_call_results=True, call_canceling=True, call_timeout=True),
        "callee": role.RoleCalleeFeatures(
            progressive_call_results=True,
            call_canceling=True,
            pattern_based_registration=True,
            shared_registration=True,
            caller_identification=True,
        ),
    }


class Session:
    """A command's WAMP session with a router. It sends HELLO once connected.

    `joined` fires on WELCOME, or fails with SessionLost or JoinRefused.
    """

    _authid = _session_id = None  # Autobahn's transports read these for their trace logs

    def __init__(self, target: Target, url: Url, clock: Any) -> None:
        self.url: Final = url
        self.joined: Final[defer.Deferred[Any]] = defer.Deferred()  # fires with WELCOME
        self.on_event: Callable[[Any], None] | None = None
        self.on_invocation: Callable[[Any], None] | None = None
        self.on_interrupt: Callable[[Any], None] | None = None
        self._target: Final = target
        self._clock: Final = clock
        self._reply_s: Final = max(REPLY_S, target.connect_timeout_s)
        self._timeouts: Final[dict[int, Any]] = {}  # request id -> timer that fails the request
        self._login: Final = Login(target.credentials)
        self._ids: Final = count(1)
        self._pending: Final[dict[int, defer.Deferred[Any]]] = {}  # request id -> Deferred for the reply
        self._progress: Final[dict[int, Callable[[Any], None]]] = {}  # CALL's request id -> progress handler
        self._transport: Any = None
        self.opened = False  # the WebSocket or RawSocket handshake completed, even if the connection has closed since
        self._ended = False
        self._end_waiters: Final[list[defer.Deferred[str]]] = []
        self._end_reason: str | None = None  # the first known reason for the session's end
        self._handlers: Final[dict[type, Callable[[Any], None]]] = {
            wamp.Welcome: self._welcome,
            wamp.Challenge: self._challenge,
            wamp.Abort: self._abort,
            wamp.Goodbye: self._goodbye,
            wamp.Error: self._error,
            wamp.Result: self._result,
            wamp.Event: lambda event: self.on_event and self.on_event(event),
            wamp.Invocation: lambda invocation: self.on_invocation and self.on_invocation(invocation),
            wamp.Interrupt: lambda interrupt: self.on_interrupt and self.on_interrupt(interrupt),
            **dict.fromkeys(
                (wamp.Published, wamp.Subscribed, wamp.Unsubscribed, wamp.Registered, wamp.Unregistered), self._reply
            ),
        }

    def __repr__(self) -> str:
        if self._ended:
            state = "closed"
        elif self.id:
            state = "joined"
        else:
            state = "joining"
        return f"<Session {self.id} {state}, {len(self._pending)} pending>"

    # ---- called by Autobahn's transports

    def onOpen(self, transport: Any) -> None:  # noqa: N802 - Autobahn's name
        self._transport = transport
        self.opened = True
        transport.send(wamp.Hello(self._target.realm, _roles(), **self._login.offer()))

    def onMessage(self, message: Any) -> None:  # noqa: N802 - Autobahn's name
        """Pass a message from the router to its handler.

        If the handler raises CommandFailed, fail all pending requests and `until_ended` with it, and leave the session.
        """
        self.extend_timeouts()
        handler = self._handlers.get(type(message))
        if handler is not None:
            try:
                handler(message)
            except CommandFailed as failed:
                self._fail(failed)

    def extend_timeouts(self) -> None:
        """Restart the timeouts of pending requests. Called when the router sends something other than a heartbeat."""
        for timer in self._timeouts.values():
            timer.reset(self._reply_s)

    def onClose(self, was_clean: bool) -> None:  # noqa: N802 - Autobahn's name
        """Do nothing: the transport calls `lost` next, with the reason."""

    def lost(self, reason: str) -> None:
        """Fail pending requests with SessionLost and fire `until_ended`. Called when the connection has closed."""
        self._transport = None
        self._end_reason = self._end_reason or one_line(reason)
        pending = list(self._pending.values())
        lost = SessionLost(self._end_reason)
        self._pending.clear()
        for each in (*pending, self.joined):
            if not each.called:
                each.errback(lost)
        self._ended = True
        for listener in self._end_waiters:
            if not listener.called:
                listener.callback(self._end_reason)
        self._end_waiters.clear()

    def _fail(self, failed: CommandFailed) -> None:
        pending = [*self._pending.values(), *self._end_waiters]
        self._pending.clear()
        for each in pending:
            if not each.called:
                each.errback(failed)
        self.goodbye()

    # ---- called by commands

    @property
    def id(self) -> int:
        """Return the session id, or 0 before the session has joined."""
        return self._session_id or 0

    def send(self, message: Any) -> None:
        """Send a message. Raises SessionLost, or CommandFailed if the message is too large or not serializable."""
        if self._transport is None or not self._transport.isOpen():
            raise SessionLost(self._end_reason or "the connection is closed")
        try:
            self._transport.send(message)
        except Exception as error:
            raise CommandFailed(Exit.FAILED, f"cannot send the message: {error}") from None

    def request(self, kind: Any, *args: Any, **options: Any) -> defer.Deferred[Any]:
        """Send a message of class `kind` with a new request id. Return a Deferred for the reply.

        The Deferred fails with ErrorReply on an ERROR, with NoReply if the router stays silent, or with SessionLost. If
        sending fails, raise at once like `send`.
        """
        request_id = next(self._ids)
        reply: defer.Deferred[Any] = defer.Deferred(lambda _: self._forget(request_id))
        self._pending[request_id] = reply
        try:
            self.send(kind(request_id, *args, **options))
        except Exception:
            del self._pending[request_id]
            raise
        self._timeouts[request_id] = self._clock.callLater(self._reply_s, self._time_out, request_id)
        return reply.addBoth(self._cancel_timeout, request_id)

    def _time_out(self, request_id: int) -> None:
        del self._timeouts[request_id]
        message = f"{self.url} did not answer within {self._reply_s:g} s (a longer --connect-timeout extends this)"
        self._pending.pop(request_id).errback(NoReply(Exit.TIMEOUT, message))

    def _cancel_timeout(self, result: Any, request_id: int) -> Any:
        if (timer := self._timeouts.pop(request_id, None)) is not None:
            timer.cancel()
        return result

    async def probe(self) -> None:
        """Wait until the router answers a request without effect. The session must have no subscriptions.

        Raises NoReply or SessionLost. A ping would not do: some routers lack RawSocket pings, and a proxy may answer.
        """
        with suppress(ErrorReply):
            await self.request(wamp.Unsubscribe, PROBE_ID)

    async def while_responsive(self, pending: defer.Deferred[Any]) -> Any:
        """Await `pending` without a time limit, but cancel it and raise CommandFailed if the router stops answering."""
        silence: list[NoReply] = []

        async def watch() -> None:
            try:
                while True:
                    await task.deferLater(self._clock, PROBE_S)
                    await self.probe()
            except NoReply as failed:
                silence.append(failed)
                pending.cancel()
            except (defer.CancelledError, SessionLost, CommandFailed):
                pass  # `pending` has ended, or fails with the same error

        watching = defer.Deferred.fromCoroutine(watch())
        try:
            return await pending
        except defer.CancelledError:
            if silence:  # not NoReply, which would repeat the call at the next URL
                raise CommandFailed(Exit.TIMEOUT, f"{silence[0].message}; the call may have taken effect") from None
            raise
        finally:
            if not silence:
                watching.cancel()

    def publish(self, topic: str, args: Sequence[Any], kwargs: Mapping[str, Any], **options: Any) -> None:
        """Publish without waiting for an acknowledgement."""
        self.send(wamp.Publish(next(self._ids), topic, args=list(args), kwargs=dict(kwargs), **options))

    def call(
        self,
        procedure: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        on_progress: Callable[[Any], None] | None = None,
    ) -> defer.Deferred[Any]:
        """Call a procedure. The Deferred fires with the RESULT or fails with the error. Cancelling it sends CANCEL."""
        request_id = next(self._ids)
        reply: defer.Deferred[Any] = defer.Deferred(lambda _: self._cancel(request_id))
        self._pending[request_id] = reply
        if on_progress:
            self._progress[request_id] = on_progress
        progressive = True if on_progress else None
        self.send(wamp.Call(request_id, procedure, args=list(args), kwargs=dict(kwargs), receive_progress=progressive))
        return reply

    def _forget(self, request_id: int) -> None:
        self._pending.pop(request_id, None)
        self._progress.pop(request_id, None)

    def _cancel(self, request_id: int) -> None:
        self._forget(request_id)
        if self._transport is not None:
            self._transport.send(wamp.Cancel(request_id, mode=wamp.Cancel.KILLNOWAIT))

    def goodbye(self) -> None:
        """Send GOODBYE without waiting for the reply. If the session has not joined yet, close the connection."""
        if self._transport is None or self._end_reason is not None:
            return
        self._end_reason = "left"
        if self._session_id is None:
            self._transport.close()
        else:
            self._transport.send(wamp.Goodbye())

    async def leave(self, reactor: Any) -> None:
        """Send GOODBYE and wait until the connection closes. Abort it if that takes more than 2 s."""
        if self._transport is None:
            return
        self.goodbye()
        timer = reactor.callLater(GOODBYE_S, self.abandon)
        await self.until_ended()
        if timer.active():
            timer.cancel()

    def until_ended(self) -> defer.Deferred[str]:
        """Return a Deferred that fires with the reason when the connection closes.

        It fails instead if a message handler, such as `on_event`, raises CommandFailed first.
        """
        pending: defer.Deferred[str] = defer.Deferred()
        if self._ended:
            pending.callback(self._end_reason or "")
        else:
            self._end_waiters.append(pending)
        return pending

    def abandon(self) -> None:
        """Abort the connection without sending GOODBYE."""
        if self._transport is not None:
            self._transport.abort()

    # ---- messages

    def _welcome(self, welcome: Any) -> None:
        try:
            self._login.check(welcome.authextra)
        except LoginError as error:
            self._abort_login(error)
            return
        self._session_id = welcome.session
        self._authid = welcome.authid
        self.joined.callback(welcome)

    def _challenge(self, challenge: Any) -> None:
        try:
            signature, extra = self._login.answer(challenge.method, challenge.extra or {})
        except LoginError as error:
            self._abort_login(error)
        else:
            self.send(wamp.Authenticate(signature, extra))

    def _abort_login(self, error: LoginError) -> None:
        self._transport.send(wamp.Abort("wamp.error.cannot_authenticate", str(error)))
        self._transport.close()
        self.joined.errback(JoinRefused("wamp.error.cannot_authenticate", str(error)))

    def _abort(self, abort: Any) -> None:
        self._end_reason = str(JoinRefused(abort.reason, abort.message or ""))
        if not self.joined.called:
            self.joined.errback(JoinRefused(abort.reason, abort.message or ""))
        self._transport.close()

    def _goodbye(self, goodbye: Any) -> None:
        if self._end_reason is None:
            self._end_reason = f"the router ended the session: {JoinRefused(goodbye.reason, goodbye.message or '')}"
            self._transport.send(wamp.Goodbye(wamp.Goodbye.DEFAULT_REASON))
        self._transport.close()

    def _error(self, error: Any) -> None:
        self._progress.pop(error.request, None)
        pending = self._pending.pop(error.request, None)
        if pending is not None:
            pending.errback(ErrorReply(error.error, error.args or [], error.kwargs or {}))

    def _result(self, result: Any) -> None:
        if result.progress:
            if listener := self._progress.get(result.request):
                listener(result)
            return
        self._progress.pop(result.request, None)
        self._reply(result)

    def _reply(self, message: Any) -> None:
        pending = self._pending.pop(message.request, None)
        if pending is not None:
            pending.callback(message)
