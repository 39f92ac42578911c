"""Calls. One registration stands for a whole pattern. A call is sent at most once, and always gets an answer."""

from __future__ import annotations

import asyncio
import functools
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from wampha.extensions.uplinks.child.end import UNAVAILABLE, End, pauses
from wampha.extensions.uplinks.child.route import RESERVED, Route, normal_payload, options_of, unwrapped
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.way import Way, race
from wampha_client import WampError
from wampha_client.relay import Answer, IncomingCall, Lost, RelaySession, pack

CALL_BYTES_MAX: Final = 16 << 20  # of one route's unanswered calls, and of its answers that wait for the line
CALL_WAIT_S: Final = 10.0  # calls wait this long after the line has broken, as with `limits.call_wait_s`
_MESSAGE_BYTES: Final = 256  # added to each payload
_CONFIRMED_BYTES: Final = 256 << 10  # of answers between two round trips
_QUIET_S: Final = 10.0  # an earlier session may keep the registration this long without a report
_CANCELED: Final = "wamp.error.canceled"
_TOO_LARGE: Final = "wamp.error.payload_size_exceeded"
_TAKEN: Final = "wamp.error.procedure_already_exists"


class Procedures(Way):
    """The calls of one route. They come from `target`, and go to a callee at `source`."""

    def __init__(self, route: Route, source: End, target: End, status: Status) -> None:
        super().__init__(route, source, target, status)
        self._waiting: Final = deque[_Call]()  # for a session at the callee's site
        self._has_waiting: Final = asyncio.Event()
        self._is_idle: Final = asyncio.Event()
        self._is_idle.set()
        self._call_bytes = 0
        self._answer_bytes = 0  # that the caller's router has not confirmed
        self._has_many_answers: Final = asyncio.Event()
        self._is_finishing = False
        self._unregister: Callable[[], object] = lambda: None

    async def run(self) -> None:
        """Stay registered while the callee's site is away, so that callers learn the true cause."""
        await race(self._stay_registered(), self._release_waiting())

    async def finish(self) -> None:
        """Unregister, and wait for the running calls."""
        self.stop_registering()
        self._unregister()
        if (session := self.target.current) is not None:
            with suppress(Lost):
                await session.ping()
        await self._is_idle.wait()

    def stop_registering(self) -> None:
        self._is_finishing = True

    # ---- the registration

    async def _stay_registered(self) -> None:
        while True:
            session = await self.target.session()
            self._answer_bytes = 0
            with suppress(Lost):
                await race(self._register(session), self._confirm_answers(session), session.ended())

    async def _register(self, session: RelaySession) -> None:
        while not self._is_finishing:
            revoked = asyncio.Event()
            await self._register_once(session, revoked)
            try:
                await revoked.wait()
            finally:
                self._unregister()
        await session.ended()

    async def _register_once(self, session: RelaySession, revoked: asyncio.Event) -> None:
        match = "wildcard" if self.route.match == "exact" else self.route.match  # or it would block a local callee
        options = {"match": match, "x_relay": True}
        retries = pauses(0.1, 2.0)
        quiet_until = time.monotonic() + _QUIET_S
        while not self._is_finishing:
            try:
                handle = await session.register(self.route.alias, options, self._accept, revoked.set)
            except WampError as error:
                if error.uri != _TAKEN or time.monotonic() > quiet_until:
                    self.report(error)
                await asyncio.sleep(next(retries))
            else:
                self._unregister = functools.cache(handle.remove)  # only the first call has an effect
                self.report(None)
                return

    # ---- calls

    def _accept(self, incoming: IncomingCall) -> None:
        message = incoming.message
        options = self.route.onward(message.details, "caller")
        procedure = self.route.procedure(message.uri)
        if options is None or procedure.startswith(RESERVED):
            self.fail(incoming, "wamp.error.no_such_procedure", f"No site has a callee for {procedure}.")
            return
        if self._call_bytes > CALL_BYTES_MAX or self._answer_bytes > CALL_BYTES_MAX:
            self.fail(incoming, UNAVAILABLE, "The line to the callee's site is full. The call has not run.")
            return
        call = _Call(self, incoming, procedure, options)
        self._call_bytes += call.size
        self._is_idle.clear()
        session = self.source.current
        if session is None or self._waiting:
            self._waiting.append(call)
            self._has_waiting.set()
        else:
            call.send(session)

    async def _release_waiting(self) -> None:
        while True:
            await self._has_waiting.wait()
            await asyncio.sleep(0)  # a session that has just ended must first set `down_since`
            with suppress(TimeoutError):
                async with asyncio.timeout(self.source.down_since + CALL_WAIT_S - time.monotonic()):
                    await self.source.session()
            self._has_waiting.clear()
            while self._waiting:
                self._waiting.popleft().send(self.source.current)

    def on_end(self, call: _Call) -> None:
        self._call_bytes -= call.size
        if not self._call_bytes:
            self._is_idle.set()

    def fail(self, incoming: IncomingCall, error: str, text: str, **keywords: str) -> None:
        self.status.counts["calls_failed"] += 1
        incoming.answer(Answer(error, {}, pack(text, **keywords)))

    # ---- answers

    def pass_answer(self, incoming: IncomingCall, answer: Answer) -> bool:
        """Send a callee's answer to the caller. Return False if the caller got an error in its place."""
        if self._answer_bytes > CALL_BYTES_MAX:
            self.fail(incoming, _CANCELED, "The line is too slow for the results. The call has run.", outcome="unknown")
            return False
        payload = unwrapped(answer.details, answer.payload)
        if not incoming.answer(Answer(answer.error, options_of(answer.details), payload)):
            self.fail(incoming, _TOO_LARGE, "The result is too large for the caller's site. The call has run.")
            return False
        self._answer_bytes += len(payload) + _MESSAGE_BYTES
        if self._answer_bytes > _CONFIRMED_BYTES:
            self._has_many_answers.set()
        return True

    async def _confirm_answers(self, session: RelaySession) -> None:
        while True:
            await self._has_many_answers.wait()
            self._has_many_answers.clear()
            size = self._answer_bytes
            await session.ping()
            self._answer_bytes -= size


class _Call:
    """One call, from its arrival to its last answer."""

    def __init__(self, way: Procedures, incoming: IncomingCall, procedure: str, options: dict[str, Any]) -> None:
        self.size: Final = len(incoming.message.payload) + _MESSAGE_BYTES
        self._way: Final = way
        self._incoming: Final = incoming
        self._procedure: Final = procedure
        self._options: Final = options
        self._cancel: Callable[[], object] | None = None  # set while the callee's site has the call

    def send(self, session: RelaySession | None) -> None:
        if self._incoming.is_interrupted:
            self._incoming.answer(Answer(_CANCELED, {}, pack()))
            self._way.on_end(self)
        elif session is None:
            self._on_end(WampError(UNAVAILABLE, "The line to the callee's site is down. The call has not run."))
        else:
            self._way.status.counts["calls"] += 1
            payload = normal_payload(self._incoming.message)
            self._cancel = session.call(self._procedure, self._options, payload, self._on_answer, self._on_end)
            self._incoming.when_interrupted(self._on_interrupt)

    def _on_answer(self, answer: Answer) -> None:
        has_passed = self._way.pass_answer(self._incoming, answer)
        if not has_passed and answer.details.get("progress") and self._cancel is not None:
            self._cancel()

    def _on_end(self, error: BaseException | None) -> None:
        self._cancel = None
        self._incoming.forget(self._on_interrupt)  # the cycle would keep the payload until a garbage collection
        if isinstance(error, WampError):
            self._way.fail(self._incoming, error.uri, error.message)
        elif error is not None:
            self._way.fail(self._incoming, _CANCELED, "The line broke. The call may have run.", outcome="unknown")
        self._way.on_end(self)

    def _on_interrupt(self) -> None:
        if self._cancel is not None:
            self._cancel()
            self._incoming.answer(Answer(_CANCELED, {}, pack()))
