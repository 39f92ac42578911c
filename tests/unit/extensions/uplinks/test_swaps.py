"""A retained value that both sites change at once ends the same at both (protocol rule 644)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, cast

import pytest

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, SENDER, FakeSession, brought_by, settle
from wampha.extensions.uplinks.child import swaps
from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.way import race
from wampha_client.relay import Handle, Message, pack

IMPORT: Final = Route("import", "log.*", None, SENDER)
TOPIC: Final = "log.a"


class Site(FakeSession):
    """The source of a route. Its retained value has come from the other site."""

    def __init__(self, route: Route, value: str) -> None:
        super().__init__()
        self._event: Final = Message(TOPIC, {"retained": True, **brought_by(route)}, pack(value), 3)

    async def subscribe(self, uri: str, options: dict[str, Any], on_event: Callable[[Message], object]) -> Handle:
        on_event(self._event)
        return Handle(1, lambda: None)


@pytest.mark.parametrize(("theirs", "repairs"), [("on", {TOPIC: pack("on")}), ("off", {})])
def test_the_value_at_the_other_site_replaces_a_different_one(
    monkeypatch: pytest.MonkeyPatch, theirs: str, repairs: dict[str, bytes]
) -> None:
    monkeypatch.setattr(swaps, "_SETTLE_S", 0)
    here = Site(ROUTE, "off")
    there = Site(IMPORT, theirs)
    watch = swaps.Swaps(cast(End, here), cast(End, there))
    watch.note(ROUTE, Message(TOPIC, {}, pack(theirs), 1), TOPIC)
    watch.note(IMPORT, Message(TOPIC, {}, pack("off"), 2), TOPIC)
    asyncio.run(race(watch.run(), settle()))
    assert (here.retained, there.retained) == (repairs, {})
