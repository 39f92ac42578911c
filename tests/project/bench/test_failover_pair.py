"""A trial of the failover benchmark ends although a client's requests do not, and counts them."""

from __future__ import annotations

import asyncio

import pytest

from bench.scenarios import failover_pair
from bench.scenarios.failover_clients import CALL, Client
from bench.scenarios.failover_pair import Pair


class ScriptedClient(Client):
    """A client whose first call never ends, and whose other calls take a moment."""

    errors = (TimeoutError,)
    catches_up = False

    async def open(self) -> None:
        """Need no connection."""

    async def send(self, kind: str, receiver: str, number: int) -> None:
        if number == 0:
            await self.first_call()
        await asyncio.sleep(0.1)

    async def first_call(self) -> None:
        await asyncio.Event().wait()

    async def close(self) -> None:
        """Need no connection."""


async def _three_calls(library: type[Client]) -> Pair:
    pair = Pair(library, ["one", "two"], [CALL])
    talk = asyncio.create_task(pair.talk())
    while len(pair.tallies[CALL].messages) < 3:
        await asyncio.sleep(0.01)
    talk.cancel()
    await asyncio.wait_for(pair.close(), 20)
    return pair


@pytest.mark.parametrize(("may_hang", "patience_s"), [(True, 600), (False, 1)])
def test_a_hanging_call_counts_as_unanswered_and_a_slow_one_does_not(
    monkeypatch: pytest.MonkeyPatch, *, may_hang: bool, patience_s: float
) -> None:
    monkeypatch.setattr(ScriptedClient, "may_hang", may_hang)
    monkeypatch.setattr(failover_pair, "PATIENCE_S", patience_s)
    monkeypatch.setattr(failover_pair, "HUNG_S", 0.01)
    calls = asyncio.run(_three_calls(ScriptedClient)).tallies[CALL]
    assert not calls.messages[0].arrivals
    assert (calls.lost(), calls.to_retry()) == (1, 1)


def test_an_error_that_no_failover_explains_fails_the_trial() -> None:
    class BrokenClient(ScriptedClient):
        async def first_call(self) -> None:
            raise ValueError("a bug")

    with pytest.raises(ValueError, match="a bug"):
        asyncio.run(_three_calls(BrokenClient))
