"""The base of all that passes messages from one site to the other."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final

from wampha.extensions.uplinks.child.end import UNAVAILABLE, End, pauses
from wampha.extensions.uplinks.child.json_bytes import for_target
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.status import Status
from wampha_client import WampError
from wampha_client.relay import Failure, Lost, Message, RelaySession

# A repeat of an event would get these errors again.
_FINAL_ERRORS: Final = ("wamp.error.payload_size_exceeded", "wamp.error.invalid_argument", "wamp.error.invalid_uri")
_STABLE_S: Final = 30.0  # a pump that has run this long resets the backoff
_RETRY_S: Final = 0.5
_RETRY_LONGEST_S: Final = 8.0


def is_final(error: BaseException) -> bool:
    """Return True if no operator can make the receiving site take the event that it has refused with this error."""
    return isinstance(error, WampError) and error.uri in _FINAL_ERRORS


async def send_values(route: Route, target: RelaySession, events: list[Message]) -> None:
    """Publish retained values, and wait for the answers. Skip one that the site can never take. Raise other errors."""
    answers = asyncio.Queue[Failure]()
    publications = list(filter(None, map(route.value, events)))
    for publication in publications:
        target.publish(for_target(target, publication), answers.put_nowait)
    for _ in publications:
        error = await answers.get()
        if error is not None and not is_final(error):
            raise error


async def race(*work: Coroutine[Any, Any, object]) -> None:
    """Run coroutines until the first one ends. Then cancel the others, and raise its error, if any."""
    tasks = [asyncio.create_task(each) for each in work]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in tasks:
        if not task.cancelled():
            task.result()


class Way:
    """The traffic of one route. `source` is the site that publishes or serves it."""

    def __init__(self, route: Route, source: End, target: End, status: Status) -> None:
        self.route: Final = route
        self.source: Final = source
        self.target: Final = target
        self.status: Final = status

    @property
    def far(self) -> End:
        """The connection to the other site."""
        return self.target if self.route.is_export else self.source

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.route.name}>"

    async def pump(self, source: RelaySession, target: RelaySession) -> None:
        """Pass messages on. It is canceled when a session ends, and runs again after a pause if it ends by itself."""
        raise NotImplementedError

    async def finish(self) -> None:
        """Send nothing new, and wait for the answers to all that was sent. Called before a planned stop."""

    async def run(self) -> None:
        retries = pauses(_RETRY_S, _RETRY_LONGEST_S)
        while True:
            source = await self.source.session()
            target = await self.target.session()
            started = time.monotonic()
            try:
                with suppress(Lost):
                    await race(self.pump(source, target), source.ended(), target.ended())
            except WampError as error:
                self.report(error)
            if time.monotonic() - started > _STABLE_S:
                retries = pauses(_RETRY_S, _RETRY_LONGEST_S)
            if source.is_open and target.is_open:
                await asyncio.sleep(next(retries))

    def report(self, error: WampError | None, part: str = "") -> None:
        """Show a router's refusal as the problem of this route, or of one part of its work. None clears it."""
        subject = f"{part} of {self.route.name}" if part else self.route.name
        is_temporary = error is not None and error.uri == UNAVAILABLE
        message = None if error is None else str(error)
        self.status.report("down", subject, message if is_temporary else None)
        self.status.report("refused", subject, None if is_temporary else message)
