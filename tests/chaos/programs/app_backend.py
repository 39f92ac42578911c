"""An ordinary Autobahn|Python backend with an authenticator, a short call, a nested call and an endless stream.

    python app_backend.py POLICY HOST:PORT...

It registers `app.stream` last.
"""

from __future__ import annotations

import sys
from typing import Any, Final

from autobahn.twisted.component import Component, run
from autobahn.twisted.util import sleep
from autobahn.wamp.types import CallDetails, RegisterOptions

SHORT_S: Final = 0.05
NESTED_S: Final = 0.5  # before the inner call, so that outer calls are running at each step of a drain


async def short() -> None:
    await sleep(SHORT_S)


async def stream(details: CallDetails) -> None:
    while True:
        details.progress("news")
        await sleep(0.5)


async def register(session: Any, joined: Any) -> None:
    async def login(*_: object) -> str:
        await short()
        return str(joined.authrole)

    async def nested() -> None:
        await sleep(NESTED_S)
        await session.call("app.short")

    for handler in (login, short, nested, stream):
        options = RegisterOptions(invoke=sys.argv[1], details=handler is stream)
        await session.register(handler, f"app.{handler.__name__}", options)


if __name__ == "__main__":
    transports = [{"url": f"ws://{place}/ws", "max_retries": -1, "max_retry_delay": 1} for place in sys.argv[2:]]
    component = Component(transports=transports, realm="realm1")
    component.on_join(register)
    run([component], log_level=None)
