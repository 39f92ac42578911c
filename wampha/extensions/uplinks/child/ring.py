"""Find a ring of uplinks, in which events would reach a site twice (protocol rule 637).

Each uplink sends its *probe* to the site that it dials. The uplinks of that site pass on the probe of a newer uplink,
and replace that of an older one with their own. So in a ring, only the newest uplink gets its own probe back.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import suppress
from typing import Final

from wampha.extensions.uplinks.child.end import End, pauses
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.way import race
from wampha.names.uplinks import RING_PROBES
from wampha_client import WampError
from wampha_client.relay import Lost, Message, Publication, pack, unpack

PROBE_S: Final = 10.0
_HOPS: Final = 32  # ends a probe that has entered a ring from outside
_REFUSAL: Final = "it closes a ring of sites, so events would arrive twice. It passes no events. Remove one uplink"


class RingWatch:
    """One uplink's part in the search for a ring."""

    def __init__(self, here: End, there: End, status: Status, prefix: str) -> None:
        self.is_in_ring: Final = asyncio.Event()
        self.is_in_tree: Final = asyncio.Event()
        self.is_in_tree.set()
        self._here: Final = here
        self._there: Final = there
        self._status: Final = status
        self._topic: Final = f"{prefix}ring"
        self._probe: Final = [time.time_ns(), secrets.randbits(62)]  # the sites that dial this one cannot guess it
        self._expiry: asyncio.TimerHandle | None = None

    async def run(self) -> None:
        await race(self._listen(), self._keep_probing())

    async def _listen(self) -> None:
        retries = pauses()
        while True:
            session = await self._here.session()
            try:
                with suppress(Lost):
                    await session.subscribe(RING_PROBES, {"match": "wildcard"}, self._on_probe)
                    self._status.report("refused", "search for rings", None)
                    await session.ended()
            except WampError as error:
                self._status.report("refused", "search for rings", str(error))
                await asyncio.sleep(next(retries))

    async def _keep_probing(self) -> None:
        while True:
            session = await self._there.session()
            self._send(self._probe, _HOPS)
            await race(asyncio.sleep(PROBE_S), session.ended())

    def _send(self, probe: list[int], hops: int) -> None:
        if (session := self._there.current) is not None:  # Crossbar.io may refuse it, and passes none on anyway
            session.publish(Publication(self._topic, {}, pack(probe, hops)), lambda _: None)

    def _on_probe(self, event: Message) -> None:
        match unpack(event.payload)[0]:
            case [probe, _] if probe == self._probe:
                self._on_ring()
            case [[int(), int()] as probe, _] if probe < self._probe:
                self._send(self._probe, _HOPS)
            case [[int(), int()] as probe, int(hops)] if 0 < hops <= _HOPS:
                self._send(probe, hops - 1)

    def _on_ring(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
        self._expiry = asyncio.get_running_loop().call_later(3 * PROBE_S, self._on_tree)
        self.is_in_tree.clear()
        self.is_in_ring.set()
        self._status.report("refused", "ring", _REFUSAL)

    def _on_tree(self) -> None:
        self.is_in_ring.clear()
        self.is_in_tree.set()
        self._status.report("refused", "ring", None)
