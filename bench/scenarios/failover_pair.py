"""The traffic of two clients in a trial of `failover.py`."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from typing import Final

from bench.scenarios.failover_clients import CALL, PLAIN, STORED, Client, Library
from bench.scenarios.failover_tally import Message, Tally

EVERY_S: Final = 0.1  # each client sends one message of each kind, and repeats a failed one, after this time
PATIENCE_S: Final = 30.0  # for the first messages and the last ones
HUNG_S: Final = 2.0  # the wait for older requests after the last ones have ended, if the library may hang
_PROBE: Final = -1  # the number of a message that is not counted
_names: Final = (f"client{number}" for number in itertools.count())


class Pair:
    """The two clients of one library in one trial, and their messages."""

    def __init__(
        self, library: Library, addresses: Sequence[str], kinds: Sequence[str] = (PLAIN, CALL, STORED)
    ) -> None:
        """One client starts at the first address, and the other at the last."""
        self.tallies: Final = {kind: Tally() for kind in kinds}
        self.failed_at = 0.0
        self._clients: Final = [library(next(_names), order, self._arrived) for order in (addresses, addresses[::-1])]
        self._catches_up: Final = self._clients[0].catches_up
        self._may_hang: Final = self._clients[0].may_hang
        self._sending: Final[list[asyncio.Task[None]]] = []

    async def open(self) -> None:
        """Connect, and wait until the clients can call each other."""
        async with asyncio.timeout(PATIENCE_S):
            for client in self._clients:
                await client.open()
            for sender, receiver in itertools.permutations(self._clients):
                await self._send(sender, receiver, CALL, _PROBE, Message(0))

    async def talk(self) -> None:
        """Send on schedule until canceled, without waiting for answers."""
        due = time.monotonic()
        for sender, receiver in itertools.cycle(itertools.permutations(self._clients)):
            for kind, tally in self.tallies.items():
                message = Message(time.monotonic())
                number = len(tally.messages)
                tally.messages.append(message)
                self._sending.append(asyncio.create_task(self._send(sender, receiver, kind, number, message)))
            due += EVERY_S / len(self._clients)
            await asyncio.sleep(due - time.monotonic())

    async def close(self) -> None:
        """Wait for the last messages, and disconnect. A request without success by then counts as unanswered."""
        await self._end_requests()
        deadline = time.monotonic() + PATIENCE_S
        while self._catches_up and self.tallies[STORED].lost() and time.monotonic() < deadline:
            await asyncio.sleep(EVERY_S)
        await asyncio.sleep(0.5)  # for events on their way
        for client in self._clients:
            await asyncio.wait_for(client.close(), PATIENCE_S)

    async def _end_requests(self) -> None:
        """Wait for the pending requests, and cancel those that do not end in time."""
        patience_s = PATIENCE_S
        if self._may_hang:  # the full wait would double the benchmark's duration
            last_of_each_client = self._sending[-len(self._clients) * len(self.tallies) :]
            await asyncio.wait(last_of_each_client, timeout=PATIENCE_S)
            patience_s = HUNG_S
        ended, pending = await asyncio.wait(self._sending, timeout=patience_s)
        for task in pending:
            task.cancel()
        for task in ended:
            task.result()  # raises an error that no failover explains

    async def _send(self, sender: Client, receiver: Client, kind: str, number: int, message: Message) -> None:
        """Send a plain event once. Repeat a call or a stored event until it succeeds."""
        while True:
            try:
                await sender.send(kind, receiver.name, number)
                break
            except sender.errors:
                message.has_failed = True
            if kind == PLAIN:
                return
            await asyncio.sleep(EVERY_S)
        if kind == CALL:
            message.arrivals.append(time.monotonic())

    def _arrived(self, kind: str, number: int) -> None:
        self.tallies[kind].messages[number].arrivals.append(time.monotonic())
