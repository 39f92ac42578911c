"""Keep the line's state on a retained topic at both sites (protocol rule 635)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from wampha.extensions.uplinks.child.end import End, FarEnd, pauses
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.topics import Topics
from wampha.extensions.uplinks.child.way import race
from wampha_client import WampError
from wampha_client.relay import Lost, Publication, RelaySession, pack

UP: Final = "up"
DOWN: Final = "down"
_SUBSCRIBE_S: Final = 5.0  # a refused pattern delays UP by this time
_RETAIN: Final = {"retain": True}


class _Copy:
    """The state's topic at one site. A testament sets it to DOWN when the session ends."""

    def __init__(self, end: End, topic: str, status: Status) -> None:
        self.has_testament: Final = asyncio.Event()
        self._end: Final = end
        self._topic: Final = topic
        self._status: Final = status
        self._state: str | None = None  # None while another process of this uplink is responsible
        self._has_changed: Final = asyncio.Event()

    def set(self, state: str | None) -> None:
        if state != self._state:
            self._state = state
            self._has_changed.set()

    async def run(self) -> None:
        subject = f"state topic ({self._end.name})"
        retries = pauses()
        while True:
            session = await self._end.session()
            try:
                with suppress(Lost):
                    await race(self._keep_current(session, subject), session.ended())
            except WampError as error:
                self._status.report("refused", subject, f"cannot keep {self._topic}: {error}")
                await self.withdraw_testament()  # or each attempt would add a testament
                await asyncio.sleep(next(retries))

    async def _keep_current(self, session: RelaySession, subject: str) -> None:
        await session.ask("wamp.session.add_testament", self._topic, [DOWN], {}, publish_options=_RETAIN)
        self.has_testament.set()
        try:
            while True:
                self._has_changed.clear()
                if self._state is not None:
                    await self._publish(session, self._state)
                self._status.report("refused", subject, None)
                await self._has_changed.wait()
        finally:
            self.has_testament.clear()

    async def _publish(self, session: RelaySession, state: str) -> None:
        (answer,) = session.publish_together([Publication(self._topic, _RETAIN, pack(state))])
        if error := await answer:
            raise error

    async def publish_down(self) -> None:
        if (session := self._end.current) is not None:
            with suppress(WampError, Lost):
                await self._publish(session, DOWN)

    async def withdraw_testament(self) -> None:
        if (session := self._end.current) is not None:
            with suppress(WampError, Lost):
                await session.ask("wamp.session.flush_testaments")


class LineState:
    """The state of the connections that carry plain events. Without those, it is that of another kind of traffic."""

    def __init__(self, *, control: End, here: End, there: FarEnd, status: Status, prefix: str) -> None:
        self.has_been_up: Final = asyncio.Event()
        self._here: Final = here
        self._there: Final = there
        self._local: Final = _Copy(control, f"{prefix}state", status)
        self._far: Final = _Copy(there, f"{prefix}state", status)

    async def run(self) -> None:
        """Keep a testament at both sites."""
        await race(self._local.run(), self._far.run())

    @property
    def is_prepared(self) -> bool:
        """True if both sites would learn of this process's death."""
        return self._local.has_testament.is_set() and self._far.has_testament.is_set()

    async def prepared(self) -> None:
        await self._local.has_testament.wait()
        await self._far.has_testament.wait()

    async def announce(self, ways: Sequence[Topics]) -> None:
        """Publish each change of the state. UP follows the subscriptions of `ways`, so that later events cross."""
        try:
            if not (self._here.current and self._there.current):
                self._set(DOWN)
            while True:
                here = await self._here.session()
                there = await self._there.session()
                await race(self._announce_up(ways), here.ended(), there.ended())
                self._set(DOWN)
        finally:
            self._set(None)

    async def _announce_up(self, ways: Sequence[Topics]) -> None:
        await self._there.has_key.wait()  # the testament of an earlier session comes before that
        with suppress(TimeoutError):
            async with asyncio.timeout(_SUBSCRIBE_S):
                for way in ways:
                    await way.is_subscribed.wait()
        self._set(UP)
        self.has_been_up.set()
        await asyncio.Event().wait()

    def _set(self, state: str | None) -> None:
        self._local.set(state)
        self._far.set(state)

    async def hand_over(self, *, is_successor_prepared: bool) -> None:
        """Withdraw the testaments, which could arrive after a successor's UP."""
        if not is_successor_prepared:
            await asyncio.gather(self._local.publish_down(), self._far.publish_down())
        await asyncio.gather(self._local.withdraw_testament(), self._far.withdraw_testament())
