"""Send batches of stored events without waiting for each, and follow the answers (protocol rules 640, 644)."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from wampha.extensions.uplinks.child.marks import Mark
from wampha.names.uplinks import SEQUENCE
from wampha_client.relay import Failure, Message, Publication, RelaySession

BATCHES_MAX: Final = 16  # under way at once: 1 MiB
_LATE_S: Final = 1.0  # a later answer shows that the batches queue up before a narrow line


class Batch(NamedTuple):
    """Events, and the mark that follows them in the same WebSocket message."""

    events: list[Message]
    publications: list[Publication]  # one for each event, and then the mark's
    mark: Mark


class Refusal(Exception):
    """The receiving site's first error in a sequence. It has all earlier events, and should refuse all later ones."""

    def __init__(self, error: BaseException, batch: Batch, index: int, *, was_passed: bool) -> None:
        super().__init__(error)
        self.error: Final = error
        self.batch: Final = batch
        self.index: Final = index  # in the batch's publications
        self.was_passed: Final = was_passed  # the site has taken the batch's mark, as Crossbar.io does


class _Sent(NamedTuple):
    batch: Batch
    answers: list[asyncio.Future[Failure]]
    at: float


class Window:
    """The unanswered batches of one route. Their number grows while the answers are quick, and halves otherwise."""

    def __init__(self, target: RelaySession, name: str, on_stored: Callable[[Batch], None]) -> None:
        self._sent: Final = deque[_Sent]()
        self._target: Final = target
        self._name: Final = name
        self._on_stored: Final = on_stored
        self._size = 1
        self._number = 0  # of the next publication in its sequence
        self._has_sent: Final = asyncio.Event()
        self._has_answer: Final = asyncio.Event()

    async def send(self, batch: Batch) -> None:
        """Wait for room, and for the rate limit of the receiving site. Then send the whole batch."""
        await self._until_at_most(self._size - 1)
        await self._target.allowance(len(batch.publications))
        if not self._sent:  # a planned move to another node may have ended the former sequence
            self._number = 0
        for publication in batch.publications:
            publication.options[SEQUENCE] = (self._name, self._number)
            self._number += 1
        self._sent.append(_Sent(batch, self._target.publish_together(batch.publications), time.monotonic()))
        self._has_sent.set()

    async def drain(self) -> None:
        """Wait until the receiving site has stored all batches."""
        await self._until_at_most(0)

    async def _until_at_most(self, count: int) -> None:
        while len(self._sent) > count:
            self._has_answer.clear()
            await self._has_answer.wait()

    async def follow_answers(self) -> None:
        """Run until the first error. Raises Refusal."""
        while True:
            while not self._sent:
                self._has_sent.clear()
                await self._has_sent.wait()
            sent = self._sent[0]
            for index, answer in enumerate(sent.answers):
                if (error := await answer) is not None:
                    raise Refusal(error, sent.batch, index, was_passed=await sent.answers[-1] is None)
            self._sent.popleft()
            self._resize(time.monotonic() - sent.at)
            self._on_stored(sent.batch)
            self._has_answer.set()

    def _resize(self, answer_s: float) -> None:
        if answer_s > _LATE_S:
            self._size = max(self._size // 2, 1)
        else:
            self._size = min(self._size + 1, BATCHES_MAX)
