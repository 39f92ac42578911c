"""The clients and observations of one case."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any, Final

from tests.chaos.proxy import Line, Weather
from tests.endurance.bugs.application import Application
from tests.endurance.bugs.program import Program
from tests.endurance.sharing.careless import PASSED
from tests.endurance.sharing.checklist import CARELESS_USER, WAMP_PORT
from tests.endurance.sharing.client import Failed, Session, spawn

_ORDERS_PER_S: Final = 9  # each takes half a second, so each backend usually has one to lose
_USER_BYTES_PER_S: Final = 20e6 / 8


class Incident:
    """One careless request beside ordinary calls. A case lasts for at least `seconds`, so that a loop can show."""

    def __init__(self, application: Application, seconds: float) -> None:
        self.application: Final = application
        self.seconds: Final = seconds
        self.orders: Final[Counter[str]] = Counter()  # `PASSED` or an error -> ordinary calls
        self.longest_order_s = 0.0
        self.outcomes: Final[Counter[str]] = Counter()  # the same for the careless requests
        self.figures: Final[Counter[str]] = Counter()  # name -> value
        self.cleanup: Final = contextlib.AsyncExitStack()
        self._earlier_lines: Final = application.backend_lines

    @property
    def backend_lines(self) -> Counter[str]:
        return self.application.backend_lines - self._earlier_lines

    async def run(self, act: Callable[[Incident], Awaitable[None]]) -> None:
        orders: list[asyncio.Task[None]] = []

        async def keep_ordering() -> None:
            for session in itertools.cycle(self.application.ordinary_users):
                orders.append(spawn(self._order(session)))
                await asyncio.sleep(1 / _ORDERS_PER_S)

        async with self.cleanup:
            self.cleanup.callback(spawn(keep_ordering()).cancel)
            await asyncio.sleep(1)
            await asyncio.gather(act(self), asyncio.sleep(self.seconds))
        await self.application.recover()
        await asyncio.gather(*orders)

    async def _order(self, session: Session) -> None:
        began = time.monotonic()
        try:
            await session.call("api.order")
            self.orders[PASSED] += 1
        except Failed as error:
            self.orders[str(error)] += 1
        self.longest_order_s = max(self.longest_order_s, time.monotonic() - began)

    async def start_user(self, how: str, *args: Any, **plan: Any) -> Program:
        """Start the careless user's program, behind a `line` of 20 Mbit/s."""
        cluster = self.application.cluster
        self.line = Line(WAMP_PORT, cluster.addresses["a"])
        self.line.weather = Weather(bytes_per_s=_USER_BYTES_PER_S)
        await self.line.open()
        self.cleanup.push_async_callback(self.line.close)
        plan = {"how": how, "args": args, "count": 1, "options": {}, "topics": [], **plan}
        url = f"wss://127.0.0.1:{self.line.port}/ws"
        user = Program(self.application.library.user, cluster.folder, url=url, name=CARELESS_USER, **plan)
        self.cleanup.push_async_callback(self._stop_user, user)
        return user

    async def _stop_user(self, user: Program) -> None:
        await user.stop()
        self.outcomes.update(user.outcomes)
        self.figures["the user's lost sessions"] = user.lines["lost"] + user.lines["exit"]
