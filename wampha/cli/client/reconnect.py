"""Keep a long-running command connected: reconnect with exponential backoff."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs
from twisted.internet import task

from wampha.cli.client.failover import connect_and_run
from wampha.cli.client.session import Session
from wampha.cli.client.target import Target
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.values import print_note

FIRST_DELAY_S: Final = 0.2
LONGEST_DELAY_S: Final = 15.0
_GROWTH: Final = 2.0


class Backoff:
    """Exponential backoff with jitter, so that clients do not all reconnect at once."""

    def __init__(self) -> None:
        self._next_s = FIRST_DELAY_S

    def next_s(self) -> float:
        """Return a random 50 to 100 % of the current delay in seconds, then double the delay, up to 15 s."""
        pause = self._next_s
        self._next_s = min(self._next_s * _GROWTH, LONGEST_DELAY_S)
        return pause * (1 + random.random()) / 2

    def reset(self) -> None:
        self._next_s = FIRST_DELAY_S


@attrs.define(eq=False, repr=False)
class ReconnectingSession:
    """Keeps a session open, and calls `set_up` on each new session to subscribe or register."""

    _reactor: Any
    _target: Target
    _set_up: Callable[[Session], Awaitable[None]]  # may raise SessionLost or CommandFailed
    _reconnect: bool = attrs.field(default=True, kw_only=True)
    _backoff: Backoff = attrs.field(init=False, factory=Backoff)
    _session: Session | None = attrs.field(init=False, default=None)
    _ending: bool = attrs.field(init=False, default=False)

    async def run(self) -> None:
        """Stay connected until `end` is called or this task is cancelled.

        Raises CommandFailed if the first connection fails, or if the router denies login or permission on a reconnect.
        If the `reconnect` option is off, any lost connection raises it too.
        """
        await self._connect()
        while True:
            assert self._session is not None
            try:
                reason = await self._session.until_ended()
            finally:
                await self._session.leave(self._reactor)
            if self._ending:
                return
            if not self._reconnect:
                raise CommandFailed(Exit.UNREACHABLE, f"connection lost: {reason}")
            print_note(f"connection lost: {reason}")
            await self._retry()

    def end(self) -> None:
        """Leave the session without reconnecting, so that `run` returns."""
        self._ending = True
        if self._session is not None:
            self._session.goodbye()

    async def _connect(self) -> None:
        async def set_up(session: Session) -> None:
            self._session = session
            await self._set_up(session)

        await connect_and_run(self._reactor, self._target, set_up)

    async def _retry(self) -> None:
        """Retry until connected, starting each attempt at the next URL. Give up if login or permission is denied."""
        while True:
            await task.deferLater(self._reactor, self._backoff.next_s())
            self._target = self._target.rotated(1)
            try:
                await self._connect()
            except CommandFailed as failed:
                # Retry other errors: the old registration remains until the router notices the lost session.
                if failed.status is Exit.REFUSED:
                    raise
                print_note(f"not connected: {failed.message}")
            else:
                self._backoff.reset()
                print_note("connected again")
                return
