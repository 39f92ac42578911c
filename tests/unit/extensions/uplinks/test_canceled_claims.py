"""A claim that the end of its session cancels says nothing about the key."""

from __future__ import annotations

import asyncio
from typing import Any, Final, cast

from tests.unit.extensions.uplinks.fake_sessions import FakeSession, settle
from wampha.extensions.uplinks.child.end import CANCELED, UNAVAILABLE, End, FarEnd
from wampha.extensions.uplinks.child.handover import Handover
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.way import race
from wampha_client import WampError
from wampha_client.relay import RelayClient


class Refusing(FakeSession):
    """A session that answers each call with the next of its errors. It also acts as its client."""

    def __init__(self, *errors: str) -> None:
        super().__init__()
        self.errors: Final = list(errors)

    async def ask(self, procedure: str, *args: Any, **kwargs: Any) -> None:
        raise WampError(self.errors.pop(0))

    async def subscribe(self, *args: Any, **kwargs: Any) -> Any:
        pass

    async def ended(self) -> None:
        await asyncio.Event().wait()

    def drop(self, reason: str) -> None:
        pass

    async def close(self) -> None:
        pass


def test_a_new_process_asks_again_for_its_predecessor() -> None:
    handover = Handover(cast(End, Refusing(CANCELED, UNAVAILABLE)), "uplink.")
    assert asyncio.run(handover.has_predecessor())


def test_a_session_at_the_other_site_stays_unused() -> None:
    session = Refusing(CANCELED)
    end = FarEnd("events", lambda: cast(RelayClient, session), Status(lambda _: None), key="uplink.events")
    end.may_claim.set()
    asyncio.run(race(end.run(), settle()))
    assert (session.errors, end.current) == ([], None)
