"""A connection to one site, which never gives up, and reports why it has no session."""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.reports import Kind
from wampha_client import WampError
from wampha_client.relay import Lost, RelayClient, RelaySession

UNAVAILABLE: Final = "wamp.error.unavailable"
CANCELED: Final = "wamp.error.canceled"  # a router cancels a session's calls just before it ends that session
_REPLACED: Final = "wampha.close.replaced"
_STATES: Final[tuple[Kind, ...]] = ("down", "refused")
_LOOK_S: Final = 1.0  # between two looks at the reason why there is no session
_TWIN_RETRY_S: Final = 10.0
_TWIN: Final = "another site logs in with the same name. Give each site its own `authid`"
_BAD_CERTIFICATE: Final = ("CERTIFICATE", "UNKNOWN_CA")  # in OpenSSL's messages


def pauses(first_s: float = 2.0, longest_s: float = 30.0) -> Iterator[float]:
    """Yield the pauses of an exponential backoff. They vary, so that many sites do not retry together."""
    pause_s = first_s
    while True:
        yield pause_s * random.uniform(0.75, 1.0)
        pause_s = min(2 * pause_s, longest_s)


class End:
    """A series of sessions at one site."""

    def __init__(self, name: str, connect: Callable[[], RelayClient], status: Status) -> None:
        self.name: Final = name
        self.down_since = time.monotonic()
        self.cut_at = self.down_since  # from then until the present session, messages may have been lost
        self._first_loss_at = math.inf
        self._connect: Final = connect
        self._status: Final = status
        self._session: RelaySession | None = None
        self._offered: Final = asyncio.Event()
        self._pauses = pauses()

    def __repr__(self) -> str:
        return f"<End {self.name}>"

    @property
    def current(self) -> RelaySession | None:
        """The open session, if there is one."""
        session = self._session
        return session if session is not None and session.is_open else None

    async def session(self) -> RelaySession:
        """Wait for an open session, however long that takes."""
        while (session := self.current) is None:
            self._offered.clear()
            await self._offered.wait()
        return session

    async def run(self) -> None:
        """Keep a session until this is canceled, and then leave."""
        while True:
            try:
                await self._run_client()
            except WampError as refusal:
                self._report("refused", f"the router has refused the login: {refusal}")
            except OSError as error:
                self._report("refused", f"cannot read the TLS files: {error}")
            await asyncio.sleep(next(self._pauses))

    async def _run_client(self) -> None:
        client = self._connect()
        try:
            while True:
                session = await self._next_session(client)
                self._pauses = pauses()
                self._report("down", None)
                await self._serve(session)
        finally:
            await client.close()

    async def _next_session(self, client: RelayClient) -> RelaySession:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(_LOOK_S):
                    return await client.session()
            if isinstance(error := client.error, WampError):
                is_refused = any(each in error.message for each in _BAD_CERTIFICATE)
                self._report("refused" if is_refused else "down", error.message)
            elif error is not None:
                self._report("down", str(error))

    async def _serve(self, session: RelaySession) -> None:
        self._offer(session)
        await session.ended()
        self.down_since = time.monotonic()

    def note_loss(self, sent_at: float) -> None:
        """Note a message that the end of a session has lost. The outage began no later than that."""
        self._first_loss_at = min(self._first_loss_at, sent_at)

    def _offer(self, session: RelaySession) -> None:
        if session is not self._session:
            self.cut_at = min(self._first_loss_at, self.down_since)
            self._first_loss_at = math.inf
        self._session = session
        self._offered.set()

    def _report(self, kind: Kind, message: str | None) -> None:
        """Replace the connection's problem."""
        for each in _STATES:
            self._status.report(each, self.name, message if each == kind else None)


class FarEnd(End):
    """A series of sessions at the other site. Each claims a key, and so ends the session of a dead process."""

    def __init__(self, name: str, connect: Callable[[], RelayClient], status: Status, *, key: str) -> None:
        super().__init__(name, connect, status)
        self.may_claim: Final = asyncio.Event()  # a predecessor no longer needs its session
        self.has_key: Final = asyncio.Event()
        self._key: Final = key
        self._has_twin = False  # another site has taken the key

    async def _serve(self, session: RelaySession) -> None:
        claiming = asyncio.create_task(self._claim_and_offer(session))
        try:
            reason = await session.ended()
        finally:
            claiming.cancel()
            self.has_key.clear()
            self._status.on_line(self.name, False)
        if session is self._session:
            self.down_since = time.monotonic()
        self._has_twin |= reason.uri == _REPLACED

    async def _claim_and_offer(self, session: RelaySession) -> None:
        with suppress(Lost):
            await self._wait_for_role(session)
            if not self.may_claim.is_set():
                self._offer(session)
                await self.may_claim.wait()
            while not await self._claim(session):
                await asyncio.sleep(_TWIN_RETRY_S if self._has_twin else _LOOK_S)
            self._has_twin = False
            self.has_key.set()
            self._report("refused", None)
            self._offer(session)

    async def _wait_for_role(self, session: RelaySession) -> None:
        """Wait until the session's role has `relay`, and end the session if it loses that.

        The router would otherwise drop `forward_for` in silence, and with it the protection against loops.
        """
        options = {"match": "exact", "x_relay": True}
        on_revoked = partial(session.drop, "The role has lost its permissions.")
        for pause_s in pauses(1.0, 8.0):
            try:
                await session.subscribe(self._key, options, lambda _: None, on_revoked)
            except WampError as error:
                kind: Kind = "down" if error.uri == UNAVAILABLE else "refused"
                self._report(kind, f"the other site does not accept this login as an uplink: {error}")
                await asyncio.sleep(pause_s)
            else:
                self._report("refused", None)
                return

    async def _claim(self, session: RelaySession) -> bool:
        """Return False if the session must wait. The newer of two sites with one login wins, and keeps the key."""
        keywords = {"if_free": True} if self._has_twin else {}
        try:
            await session.ask("wampha.session.claim", self._key, **keywords)
        except WampError as error:
            if error.uri == CANCELED:
                return False
            if error.uri != UNAVAILABLE:  # Crossbar.io has no keys
                return True
            if self._has_twin:
                self._report("refused", _TWIN)
            else:
                self._report("down", error.message)
            return False
        return True

    def _offer(self, session: RelaySession) -> None:
        super()._offer(session)
        self._status.on_line(self.name, True)
