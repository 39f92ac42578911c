"""The exchange between an uplink's process and its successor, through their site's router (protocol rule 636)."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

from wampha.extensions.uplinks.child.end import CANCELED, UNAVAILABLE, End
from wampha.extensions.uplinks.child.way import race
from wampha_client import WampError
from wampha_client.relay import Lost, Message, Publication, RelaySession, pack, unpack

_ANSWER_S: Final = 8.0
_CLAIM: Final = "wampha.session.claim"
_EXACT: Final = {"match": "exact"}


class Request(NamedTuple):
    """A successor's request that its predecessor stops."""

    age_s: float  # it holds the plain events of this time
    is_prepared: bool  # it has its testaments at both sites


class Handover:
    """Both parts of the exchange. The active process holds a session key, which a new one then finds taken."""

    def __init__(self, here: End, prefix: str) -> None:
        self.is_active: Final = asyncio.Event()  # this process has taken the key
        self._here: Final = here
        self._key: Final = f"{prefix}active"
        self._requests: Final = f"{prefix}handover"
        self._answers: Final = f"{prefix}handed_over"

    async def has_predecessor(self) -> bool:
        while True:
            session = await self._here.session()
            try:
                await session.ask(_CLAIM, self._key, if_free=True)
            except WampError as error:
                if error.uri == CANCELED:
                    continue
                return error.uri == UNAVAILABLE
            except Lost:
                continue
            return False

    async def ask(self, request: Request) -> set[int] | None:
        """Make the predecessor stop. Return the ids of its latest events, or None if it does not answer."""
        answers = asyncio.Queue[Message]()
        with suppress(TimeoutError, WampError, Lost):
            async with asyncio.timeout(_ANSWER_S):
                session = await self._here.session()
                await session.subscribe(self._answers, _EXACT, answers.put_nowait)
                session.publish(Publication(self._requests, {}, pack(*request)), lambda _: None)
                answer = await answers.get()
                return set(unpack(answer.payload)[0][0])
        return None

    async def asked(self) -> Request:
        """Wait for a successor's request."""
        requests: list[Message] = []
        while not requests:
            session = await self._here.session()
            try:
                await race(self._listen(session, requests), session.ended())
            except (WampError, Lost):
                await asyncio.sleep(1)
        return Request(*unpack(requests[0].payload)[0])

    async def _listen(self, session: RelaySession, requests: list[Message]) -> None:
        arrived = asyncio.Queue[Message]()
        await session.subscribe(self._requests, _EXACT, arrived.put_nowait)
        await session.ask(_CLAIM, self._key)
        self.is_active.set()
        requests.append(await arrived.get())

    async def answer(self, handled: list[int]) -> None:
        """Send the successor the publication ids of the latest plain events."""
        if (session := self._here.current) is not None:
            await session.publish_together([Publication(self._answers, {}, pack(handled))])[0]
