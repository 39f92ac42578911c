"""The backend of `package.py`, on Autobahn|Python. Its default is to send compressed batches without `acknowledge`."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import sys
import time
import uuid
from typing import Any, Final

from autobahn.asyncio.wamp import ApplicationRunner, ApplicationSession
from autobahn.wamp.exception import ApplicationError
from autobahn.wamp.types import PublishOptions, RegisterOptions

_TOPIC: Final = "device.all.news"


class Backend(ApplicationSession):
    def onConnect(self) -> None:  # noqa: N802 - Autobahn's name
        self.join("app", ["ticket"], self.config.extra["name"])

    def onChallenge(self, _: Any) -> str:  # noqa: N802 - Autobahn's name
        return str(self.config.extra["password"])

    async def onJoin(self, _: Any) -> None:  # noqa: N802 - Autobahn's name
        assert self.transport.websocket_protocol_in_use.endswith(".batched")
        assert self.transport.websocket_extensions_in_use
        await self.subscribe(lambda *_: time.sleep(0.2), "device.toaster.state")
        handlers = {"api.read.act": self.act, "work.report": self.act, "api.read.parts": parts, "api.order": order}
        for name, handler in handlers.items():
            await self.register(handler, name, RegisterOptions(invoke="roundrobin", concurrency=20, details=True))
        print("ready")

    def act(self, /, *args: Any, **_: Any) -> Any:
        action, size = args[-2:]
        print("ran")
        if action == "result":
            return "x" * size
        if action == "crash":
            os._exit(1)
        if action == "error":
            raise ApplicationError("app.error", "x" * size)
        if action == "event":
            self.publish(_TOPIC, "x" * size)
        elif action == "names":
            self.publish(_TOPIC, 1, options=PublishOptions(eligible_authid=[str(uuid.uuid4()) for _ in range(size)]))
        elif action == "meta":  # Autobahn|Python sends no custom options
            self.publish(_TOPIC, 1, options=PublishOptions(transaction_hash="x" * size))
        elif action == "slow":
            for _ in range(size):
                self.publish(f"slow.{uuid.uuid4()}")
        return 1


def parts(count: int, size: int, details: Any) -> None:
    print("ran")
    for _ in range(count):
        details.progress("x" * size)


async def order(**_: Any) -> int:
    await asyncio.sleep(0.5)
    return 1


async def main(plan: dict[str, Any]) -> None:
    runner = ApplicationRunner(plan["url"], "app", extra=plan, ssl=ssl.create_default_context())
    while True:
        _, protocol = await runner.run(Backend, start_loop=False)
        await protocol.is_closed
        print("lost")
        await asyncio.sleep(1)


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
